package resolver

import (
	"fmt"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"shoal/dns/zone"
)

// TestParts: the parts of a change have the same effect as the whole.
func TestParts(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var now zone.Model
		for n := range rapid.IntRange(0, 4).Draw(t, "networks") {
			net := zone.Network{ID: fmt.Sprint("n", n), Name: "net"}
			for s := range rapid.IntRange(0, 3*partServices).Draw(t, "services") {
				net.Services = append(net.Services, &zone.Service{Name: fmt.Sprint("s", s)})
			}
			now.Networks = append(now.Networks, net)
		}
		z := zone.Build(
			zone.Model{Networks: []zone.Network{
				{ID: "n0", Name: "net", Services: []*zone.Service{{Name: "old"}}}, {ID: "n9"}}})
		var all []zone.Change
		for _, part := range split(zone.Diff(z.Model(), now)) {
			if len(part) == 0 {
				t.Fatal("an empty part")
			}
			for _, c := range part {
				if len(c.Set) > partServices {
					t.Fatalf("%d services in a part", len(c.Set))
				}
			}
			all = append(all, part...)
		}
		if got, want := z.With(all).Model(), zone.Build(now).Model(); !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v\nwant %v", got, want)
		}
	})
}
