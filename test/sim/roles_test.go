package sim

import "testing"

// TestOrdersRelyOnNoDepartingManager checks the bookkeeping that keeps the last manager from leaving by force.
func TestOrdersRelyOnNoDepartingManager(t *testing.T) {
	parallel(t)
	h := newCluster(t, Config{Managers: 1}).hosts[0]
	for _, name := range []string{"demote", "rm", "rm --force", "leave", "leave --force"} {
		o := &orders{managers: map[*Host]bool{}, dismissals: map[*Host]int{}, dismissed: map[*Host]int{}}
		dismissal, promotion := order{name: name, fits: isUp}, order{name: "promote"}
		o.take(h, dismissal)
		during := o.dismissed[h]
		o.done(h, promotion, nil, during)
		o.done(h, dismissal, nil, during)
		o.done(h, promotion, nil, during)
		if o.managers[h] {
			t.Errorf("a promotion counts although it began during %q", name)
		}
		o.done(h, promotion, nil, o.dismissed[h])
		if !o.managers[h] {
			t.Errorf("a promotion does not count although it began after %q", name)
		}
	}
}
