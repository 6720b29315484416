package containers

import "testing"

func TestGeneratedNameIsUnused(t *testing.T) {
	w := newWorld(t)
	w.create(w.request("slow_bream15"))
	candidates := []string{"slow_bream15", "calm_cod7"}
	name := w.store.unusedName(func() (next string) {
		next, candidates = candidates[0], candidates[1:]
		return next
	})
	if name != "calm_cod7" {
		t.Errorf("the generated name is %s", name)
	}
}
