package dispatch

import (
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/control/store"
)

// common holds the objects that all nodes get: the cluster and its nodes. A stream does not remember each of them, but
// only how far it has read their changes.
type common struct {
	forms map[api.Key]*form
	// all creates them in order. It is nil after a change, until somebody asks.
	all []change
	// newest is the end of a list that nothing else leads to but the streams, so what all have read is forgotten.
	newest *commonChange
}

type commonChange struct {
	change
	next *commonChange
}

func newCommon() *common { return &common{forms: map[api.Key]*form{}, newest: &commonChange{}} }

// note takes an object from the view, and reports whether it has changed for nodes.
func (c *common) note(view *store.View, k api.Key) bool {
	before, next := c.forms[k], remove(k)
	if o := view.Object(k); o != nil {
		if o = k.Kind.Info().ForNodes(o); before != nil && sameForNodes(before.object, o) {
			return false
		}
		c.forms[k] = newForm(o)
		if next = update(c.forms[k]); before == nil {
			next = create(c.forms[k])
		}
	} else if delete(c.forms, k); before == nil {
		return false
	}
	c.newest.next = &commonChange{change: next}
	c.newest, c.all = c.newest.next, nil
	return true
}

// noteAll takes all objects from the view.
func (c *common) noteAll(view *store.View) {
	for k := range c.forms {
		c.note(view, k)
	}
	for _, kind := range api.Kinds {
		if kind.SentTo == api.AllNodes {
			for _, o := range view.Objects(kind.Kind) {
				c.note(view, api.KeyOf(o))
			}
		}
	}
}

// since returns what a node lacks that has read up to a change, nil for none at all. It has only the newest form of
// each object. The list belongs to the caller.
func (c *common) since(read *commonChange) (changes []change) {
	if read == nil {
		if c.all == nil {
			for _, k := range slices.SortedFunc(maps.Keys(c.forms), compareKeys) {
				c.all = append(c.all, create(c.forms[k]))
			}
		}
		return slices.Clone(c.all)
	}
	written := map[api.Key]int{} // where in changes
	for at := read.next; at != nil; at = at.next {
		k := api.KeyOf(at.Object)
		if i, has := written[k]; has && at.Action == api.ActionUpdate {
			changes[i].Object, changes[i].form = at.Object, at.form
			continue
		}
		written[k] = len(changes)
		changes = append(changes, at.change)
	}
	return changes
}
