package soak

import "testing"

func TestOnlySteadyGrowthIsALeak(t *testing.T) {
	for name, c := range map[string]struct {
		values []int
		leaks  bool
	}{
		"steady growth":  {[]int{50, 55, 60, 65, 70, 75, 80, 85, 90}, true},
		"warming up":     {[]int{20, 40, 60, 70, 71, 70, 72, 71, 72}, false},
		"a peak":         {[]int{70, 70, 70, 70, 70, 70, 70, 70, 200}, false},
		"small numbers":  {[]int{1, 1, 1, 2, 2, 2, 3, 3, 3}, false},
		"too few values": {[]int{10, 20, 40, 80, 160, 320}, false},
	} {
		if err := levelsOff(c.values); (err != nil) != c.leaks {
			t.Errorf("%s: %v", name, err)
		}
	}
}
