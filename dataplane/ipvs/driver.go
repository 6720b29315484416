// Package ipvs implements the lb.Driver "ipvs", which load balances with the kernel's IP Virtual Server.
//
// A single-port frontend becomes an IPVS service with the same address, protocol and port. An all-ports frontend
// becomes an IPVS service that matches a packet mark, which the nftables table "inet shoal_ipvs" sets. That table also
// masquerades where requested, replies to pings of frontends, and rejects packets that IPVS does not handle, so that a
// connection to a removed backend is reset instead of hanging.
//
// IPVS applies DNAT to the backend's address. Replies return through the load balancing namespace, because it is either
// the client's own namespace or has masqueraded the client. A draining backend has weight 0, so it keeps its
// established connections and receives no new connections.
//
// IPVS recognizes replies by their addresses and ports alone. If a task has reached itself through a virtual IP, and
// reuses the source port for its own address while IPVS remembers that flow, it therefore receives no reply.
//
// The driver owns all IPVS services in a namespace, and removes any service that it did not create.
package ipvs

import (
	"context"
	"fmt"
	"sync"

	"github.com/moby/ipvs"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Driver is an lb.Driver on IPVS. Its methods may be called concurrently. Calls for the same namespace are
// serialised.
type Driver struct {
	locks      netfilter.Locks
	mu         sync.Mutex
	algorithms map[lb.Algorithm]error // the results of Supports
}

// New returns a driver. Call Probe first to learn whether the kernel has IPVS.
func New() *Driver { return &Driver{algorithms: map[lb.Algorithm]error{}} }

// Name is "ipvs".
func (d *Driver) Name() string { return "ipvs" }

// Traits says that IPVS has a table of flows of its own.
func (d *Driver) Traits() lb.Traits { return lb.Traits{OwnsFlows: true, NoNotifications: true} }

// Tables returns IPVS's own table, and the chains that masquerade and that answer pings.
func (d *Driver) Tables() lb.Tables {
	own := [2]string{"ipvs", "ipvs"}
	return lb.Tables{OnePort: own, EveryPort: own, Masquerade: "inet " + Table + " masquerade",
		Ping: "inet " + Table + " ping"}
}

// Read returns what the namespace balances. A frontend of every port counts only if the table marks packets to it.
func (d *Driver) Read(ctx context.Context, namespace string) (lb.Desired, error) {
	defer d.locks.Lock(namespace)()
	k, err := open(namespace)
	if err != nil {
		return lb.Desired{}, err
	}
	defer k.close()
	st, err := k.read(ctx, lb.Desired{Namespace: namespace})
	return st.balance, err
}

// Apply makes the namespace balance d and returns how many objects changed. It
// stops at the first operation that the kernel refuses.
func (d *Driver) Apply(ctx context.Context, desired lb.Desired, _ ...lb.Option) (int, error) {
	desired, err := desired.Normalize()
	if err != nil {
		return 0, err
	}
	for _, s := range desired.Services {
		if err := d.Supports(s.Algorithm); err != nil {
			return 0, fmt.Errorf("load balance %s: %w", s.Frontend, err)
		}
	}
	defer d.locks.Lock(desired.Namespace)()
	k, err := open(desired.Namespace)
	if err != nil {
		return 0, err
	}
	defer k.close()
	changed, err := k.apply(ctx, desired)
	if err != nil {
		return changed, fmt.Errorf("configure load balancing in namespace %q: %w", desired.Namespace, err)
	}
	return changed, nil
}

// kernel has the connections to IPVS and the packet filter of one namespace.
type kernel struct {
	namespace string
	vs        *ipvs.Handle
	nf        *netfilter.Conn
}

func open(namespace string) (*kernel, error) {
	vs, err := ipvs.New(namespace)
	if err != nil {
		return nil, fmt.Errorf("open ipvs in namespace %q: %w", namespace, err)
	}
	nf, err := netfilter.Open(namespace)
	if err != nil {
		vs.Close()
		return nil, err
	}
	return &kernel{namespace: namespace, vs: vs, nf: nf}, nil
}

func (k *kernel) close() {
	k.vs.Close()
	k.nf.Close()
}
