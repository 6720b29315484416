package store

import (
	"fmt"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// CheckLimits returns an error if the operations ask for more than the limits allow, for one object or for all
// together. Proposers call it before they propose. The state machine does not check limits, since managers of another
// version may have others. What a stored object has beyond a newer limit does not count, see validate.Limits.
func CheckLimits(v *View, ops []api.Op) error {
	return checkGrowth(v, nil, ops, validate.Limits)
}

// CheckRestore is CheckLimits for operations that bring back objects of the saved state. A swarm has accepted each of
// them once, so it checks only the totals, and only those that are within the limits in the saved state. It
// also checks the rules of tunnel nodes, which could otherwise stop a restore between two transactions.
func CheckRestore(v, saved *View, ops []api.Op) error {
	return checkGrowth(v, saved, ops, func(next, old api.Object) error { return checkTunnelRules(v.txn, old, next) })
}

func checkGrowth(v, saved *View, ops []api.Op, check func(next, old api.Object) error) error {
	more := growth{objects: map[api.Kind]int64{}}
	for _, op := range ops {
		if op.Object == nil || op.Action != api.ActionCreate && op.Action != api.ActionUpdate {
			continue
		}
		old := first(v.txn, op.Object.ObjectKind(), byID, op.Object.ObjectID())
		if old != nil && asksTheSame(old, op.Object) {
			continue // planners and nodes write most often
		}
		if err := check(op.Object, old); err != nil {
			return err
		}
		more.add(v, old, op.Object)
	}
	return more.check(v, saved)
}

// asksTheSame reports whether two versions of one object have equal specifications.
func asksTheSame(old, next api.Object) bool {
	before, _ := old.ObjectSpec()
	after, _ := next.ObjectSpec()
	return sameSpec(before, after)
}

// growth is how many more objects of each kind, tasks of services, and bytes of secrets and configs the operations ask
// for in total.
type growth struct {
	objects          map[api.Kind]int64
	tasks, fileBytes int64
}

func (g *growth) add(v *View, old, next api.Object) {
	if old == nil {
		g.objects[next.ObjectKind()]++
	}
	if next, ok := next.(*api.Service); ok {
		before, _ := old.(*api.Service)
		nodes := len(v.Nodes())
		g.tasks += tasksOf(next, nodes) - tasksOf(before, nodes)
	}
	g.fileBytes += fileBytes(next) - fileBytes(old)
}

// check checks only the totals that grow. A total that is already beyond its limit may stay or shrink. One that was
// beyond its limit in the saved state, which may be nil, may grow.
func (g growth) check(v, saved *View) error {
	for _, t := range g.totals() {
		if t.more <= 0 || saved != nil && t.limit.Check(t.what, t.of(saved)) != nil {
			continue
		}
		if err := t.limit.Check(t.what, t.of(v)+t.more); err != nil {
			return err
		}
	}
	return nil
}

// total is a number of the whole cluster that has a limit.
type total struct {
	limit *api.Limit
	what  string
	more  int64
	of    func(*View) int64
}

func (g growth) totals() (all []total) {
	for _, kind := range api.Kinds {
		if kind.Limit != nil {
			all = append(all, total{kind.Limit, fmt.Sprintf("the number of %ss", kind.Kind), g.objects[kind.Kind],
				func(v *View) int64 { return int64(len(v.Objects(kind.Kind))) }})
		}
	}
	return append(all,
		total{&api.LimitFileBytes, "the total size of all secrets and configs", g.fileBytes, allFileBytes},
		total{&api.LimitTasks, "the number of tasks of all services", g.tasks, allTasks})
}

func allFileBytes(v *View) (sum int64) {
	for _, kind := range []api.Kind{api.KindSecret, api.KindConfig} {
		for _, o := range v.Objects(kind) {
			sum += fileBytes(o)
		}
	}
	return sum
}

func allTasks(v *View) (sum int64) {
	nodes := len(v.Nodes())
	for _, s := range v.Services() {
		sum += tasksOf(s, nodes)
	}
	return sum
}

// fileBytes returns the size of a secret or config, 0 for anything else and for nil.
func fileBytes(o api.Object) int64 {
	if f, ok := o.(api.FileObject); ok {
		return int64(len(f.Content().Data))
	}
	return 0
}

// tasksOf returns how many tasks a service asks for; s may be nil.
func tasksOf(s *api.Service, nodes int) int64 {
	switch {
	case s == nil:
		return 0
	case s.PerNode():
		return int64(nodes)
	}
	return int64(min(s.MostReplicas(), uint64(api.LimitReplicas.Most)))
}
