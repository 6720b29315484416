// Package access decides what a user's role allows: which routes, which objects, and which fields and labels of those
// objects. Every rule is an allowlist. A route, field or label that is added later is denied to readers and deployers
// until it is listed here.
//
// The package never authenticates or enforces. node/apiauth authenticates the caller and applies the rules for routes.
// control/dockerapi applies the rules for lists and changes.
package access

import (
	"bytes"
	"context"
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/control/store"
)

// Root is the name of whoever uses the API socket.
const Root = "root"

// Caller is the sender of a request.
type Caller struct {
	// UserSpec has only a name and the role admin for a caller who is no user: root, or a client with a certificate of
	// the node's own authority.
	api.UserSpec
	// AdminPorts are the TCP ports of the API on the node that serves the request.
	AdminPorts []uint32
	// Record notes the changes that the caller has proposed, with the reason if they failed. It may be nil.
	Record func(ops []api.Op, err error)

	// allGrants stands for every stack and network that an admin could grant. Only DropRevokedGrants sets it.
	allGrants bool
}

// Admin returns a caller who is no user, and may do everything.
func Admin(name string) Caller {
	return Caller{UserSpec: api.UserSpec{Name: name, Role: api.RoleAdmin}}
}

type callerKey struct{}

// WithCaller returns the context for the caller's request.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the sender of a request. One that has not passed node/apiauth is the node's own, and so root's.
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	return Admin(Root)
}

// Audit writes the changes of a request to the audit log, and returns err, which is the result of proposing them.
func Audit(ctx context.Context, ops []api.Op, err error) error {
	if record := CallerOf(ctx).Record; record != nil {
		record(ops, err)
	}
	return err
}

// AuthorOf returns the author of the changes that are proposed with ctx: the sender of the request, or Shoal itself
// outside an API request.
func AuthorOf(ctx context.Context) store.Author {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return store.Author(c.Name)
	}
	return store.SystemAuthor
}

// UserByCertificate returns the user who has the certificate, which is DER; nil if there is none.
func UserByCertificate(v *store.View, der []byte) *api.User {
	return userWith(v, func(u *api.UserSpec) bool { return len(der) > 0 && bytes.Equal(u.Certificate, der) })
}

// UserByToken returns the user whose token has the digest, nil if there is none.
func UserByToken(v *store.View, digest string) *api.User {
	return userWith(v, func(u *api.UserSpec) bool {
		return digest != "" && subtle.ConstantTimeCompare([]byte(u.TokenDigest), []byte(digest)) == 1
	})
}

// UserBySession returns the user with a valid session whose token has the digest, nil if there is none.
func UserBySession(v *store.View, digest string, now time.Time) *api.User {
	for _, u := range store.All[*api.User](v) {
		if u.HasSession(digest, now) {
			return u
		}
	}
	return nil
}

func userWith(v *store.View, has func(*api.UserSpec) bool) *api.User {
	for _, u := range store.All[*api.User](v) {
		if has(&u.Spec) {
			return u
		}
	}
	return nil
}

// Sees reports whether lists and inspect show the object to the caller.
func (c Caller) Sees(v *store.View, k api.Key) bool {
	if c.Role != api.RoleDeployer {
		return c.Role == api.RoleAdmin || c.Role == api.RoleReader
	}
	switch o := v.Object(k).(type) {
	case *api.Node:
		return true // the docker CLI needs them to show where tasks run
	case *api.Network:
		return c.mayJoin(o)
	default:
		return c.owns(v, o)
	}
}

// SeesNodeMessages reports whether the caller may read what nodes report about themselves. The messages name host
// processes and the services of all stacks.
func (c Caller) SeesNodeMessages() bool { return c.Role == api.RoleAdmin || c.Role == api.RoleReader }

// SeesEvent reports whether the caller gets an event. A deployer gets those of the cluster's nodes and of its own
// stacks, and none of a node's own: their attributes are labels that anybody may choose.
func (c Caller) SeesEvent(m events.Message) bool {
	if c.Role != api.RoleDeployer {
		return c.Role == api.RoleAdmin || c.Role == api.RoleReader
	}
	return m.Scope == "swarm" && (m.Type == events.NodeEventType || c.hasStack(m.Actor.Attributes))
}

// owns reports whether the object is part of one of the caller's stacks. o may be nil.
func (c Caller) owns(v *store.View, o api.Object) bool {
	return c.isGranted(StackOf(v, o))
}

func (c Caller) isGranted(stack string) bool {
	return stack != "" && (c.allGrants || slices.Contains(c.Stacks, stack))
}

// StackOf returns the stack that the object is part of, "" for none. o may be nil.
func StackOf(v *store.View, o api.Object) string {
	switch o := o.(type) {
	case *api.Service:
		return o.Spec.Labels[api.LabelStack]
	case *api.Network:
		return o.Spec.Labels[api.LabelStack]
	case api.FileObject:
		return o.Content().Labels[api.LabelStack]
	case *api.Task:
		if s := v.Service(o.ServiceID); s != nil {
			return StackOf(v, s)
		}
	}
	return ""
}

func (c Caller) hasStack(labels map[string]string) bool {
	return c.isGranted(labels[api.LabelStack])
}

// mayJoin reports whether a deployer's services may be on the network.
func (c Caller) mayJoin(n *api.Network) bool {
	if n.Predefined {
		return n.Spec.Name == api.NetworkNone
	}
	return c.allGrants || c.hasStack(n.Spec.Labels) || slices.Contains(c.Networks, n.Spec.Name)
}

// refusef returns the error for something that only an admin may do. The format continues "user anna may not".
func (c Caller) refusef(format string, args ...any) error {
	return api.Errorf(api.Forbidden, "user %s may not "+format, append([]any{c.Name}, args...)...)
}

// NameOf returns an object's name for an error message, unless the caller may not see the object.
func (c Caller) NameOf(v *store.View, o api.Object, name string) string {
	if c.Sees(v, api.KeyOf(o)) {
		return name
	}
	return "(outside your stacks)"
}

// notOwn returns the error for an object outside the caller's stacks.
func (c Caller) notOwn(kind api.Kind, name string) error {
	return c.refusef("use %s %s: it does not belong to any of the user's stacks (%s): ask an admin",
		kind, name, strings.Join(c.Stacks, ", "))
}
