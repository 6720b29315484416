package dockerapi

import (
	"context"
	"net/http"
	"reflect"
	"slices"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/store"
)

// checkedProposer refuses changes that the caller's role does not allow, and records all others. Every change of the
// API passes it.
type checkedProposer struct {
	next  Proposer
	store func() *store.Store
}

// Propose implements Proposer.
func (p checkedProposer) Propose(ctx context.Context, ops []api.Op) error {
	err := access.CallerOf(ctx).CheckOps(p.store().View(), ops)
	if err == nil {
		err = p.next.Propose(ctx, ops)
	}
	return access.Audit(ctx, ops, err)
}

// visible returns the entries of a list that the caller sees. Docker's form of each kind has the field ID.
func visible[T api.Object](r *http.Request, v *store.View, shown []any) []any {
	var none T
	caller := access.CallerOf(r.Context())
	return slices.DeleteFunc(shown, func(entry any) bool {
		id := reflect.Indirect(reflect.ValueOf(entry)).FieldByName("ID").String()
		return !caller.Sees(v, api.Key{Kind: none.ObjectKind(), ID: id})
	})
}
