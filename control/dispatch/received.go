package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"shoal/control/api"
)

// received is what a node has got in its sessions, so that the next one need not bring it again. The objects are the
// same values that the node works with.
type received struct {
	objects map[api.Key]summed
	totals  [buckets]uint64
	nodes   int
}

type summed struct {
	object api.Object
	sum    uint64
}

// complete notes an assignment, and returns it with the objects that the leader has left out.
func (r *received) complete(a api.Assignment) api.Assignment {
	if r.objects == nil {
		r.objects = map[api.Key]summed{}
	}
	if a.Full {
		var kept [buckets]bool
		for _, b := range a.Kept {
			kept[b] = true
		}
		for k := range r.objects {
			if !kept[bucketOf(k)] {
				r.forget(k)
			}
		}
	}
	for i, op := range a.Ops {
		k := api.KeyOf(op.Object)
		if r.forget(k); op.Action == api.ActionDelete {
			continue
		}
		o := summed{op.Object, 1} // a leader of an earlier version gives no sum: the next one sends it again
		if i < len(a.Sums) {
			o.sum = a.Sums[i]
		}
		r.objects[k] = o
		r.totals[bucketOf(k)] += o.sum
		if k.Kind == api.KindNode {
			r.nodes++
		}
	}
	if len(a.Kept) > 0 {
		a.Ops = make([]api.Op, 0, len(r.objects))
		for _, k := range slices.SortedFunc(maps.Keys(r.objects), compareKeys) {
			a.Ops = append(a.Ops, api.Create(r.objects[k].object))
		}
	}
	a.Sums, a.Kept = nil, nil
	return a
}

func (r *received) forget(k api.Key) {
	if o, has := r.objects[k]; has {
		delete(r.objects, k)
		r.totals[bucketOf(k)] -= o.sum
		if k.Kind == api.KindNode {
			r.nodes--
		}
	}
}

// compareKeys orders keys by kind, as in api.Kinds, and by id.
func compareKeys(a, b api.Key) int {
	if a.Kind == b.Kind {
		return strings.Compare(a.ID, b.ID)
	}
	return cmp.Compare(a.Kind.Order(), b.Kind.Order())
}
