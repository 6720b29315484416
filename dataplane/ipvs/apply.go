package ipvs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moby/ipvs"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// sysctls are the settings of a namespace that balances. Conntrack tracks the packets of IPVS, which masquerading
// needs. A client that reuses a source port may keep its server. Flows whose server is gone are balanced anew with
// their next packet. A reply keeps the route that was selected by its incoming link.
var sysctls = map[string]string{
	"net/ipv4/vs/conntrack":                 "1",
	"net/ipv4/vs/conn_reuse_mode":           "0",
	"net/ipv4/vs/expire_nodest_conn":        "1",
	"net/ipv4/vs/expire_quiescent_template": "1",
	"net/ipv4/vs/snat_reroute":              "0",
}

// timeouts let an idle TCP connection live as long as connection tracking does, which is five days, also when the
// server has closed its half. IPVS's defaults would silently cut it after 15 and 2 minutes. When the client has closed
// its half, IPVS forgets the connection after 60 s of silence, and has no setting for this.
var timeouts = ipvs.Config{TimeoutTCP: openTimeout, TimeoutTCPFin: openTimeout, TimeoutUDP: 5 * time.Minute}

const openTimeout = 5 * 24 * time.Hour

// apply makes the kernel equal to the canonical desired state. It first adds services and backends, then changes the
// table that leads packets to them, then removes services and backends.
func (k *kernel) apply(ctx context.Context, desired lb.Desired) (changed int, err error) {
	if err := k.prepare(desired); err != nil {
		return 0, err
	}
	st, err := k.read(ctx, desired)
	if err != nil {
		return 0, err
	}
	for _, v := range st.orphans {
		lb.ReportDrift(ctx, fmt.Sprintf("remove ipvs service %v port %d mark %d, which Shoal did not create",
			v.Address, v.Port, v.FWMark))
		if err := k.vs.DelService(v); err != nil {
			return changed, fmt.Errorf("remove an ipvs service that Shoal did not create: %w", err)
		}
		changed++
	}
	want := desiredFrontends(desired, st.fronts)
	ops := lb.Plan(desired, st.balance)
	lb.ReportDrift(ctx, ops...)
	late := len(ops)
	for i, op := range ops {
		if op.Kind == lb.RemoveBackend || op.Kind == lb.RemoveService {
			late = min(late, i)
		}
	}
	n, err := k.run(ctx, ops[:late], st.fronts, want)
	if changed += n; err != nil {
		return changed, err
	}
	if damaged := !st.intact && (st.exists || len(desired.Services) > 0); damaged || !want.equal(st.fronts) ||
		!slices.Equal(desired.MasqueradeFrom, st.balance.MasqueradeFrom) {
		if damaged {
			lb.ReportDrift(ctx, "repair table "+Table+", which was modified externally")
		}
		if err := k.writeTable(ctx, want, desired.MasqueradeFrom); err != nil {
			return changed, fmt.Errorf("write the packet marking rules for ipvs: %w", err)
		}
		if len(ops) == 0 {
			changed++
		}
	}
	n, err = k.run(ctx, ops[late:], st.fronts, want)
	if changed += n; err != nil {
		return changed, err
	}
	return changed, k.forget(desired, ops)
}

// prepare sets what the namespace needs before it balances its first packet.
func (k *kernel) prepare(desired lb.Desired) error {
	if len(desired.Services) == 0 {
		return nil
	}
	for key, value := range sysctls {
		if _, err := netfilter.Sysctl(k.namespace, key, value); err != nil {
			return err
		}
	}
	return k.setTimeouts()
}

func (k *kernel) setTimeouts() error {
	have, err := k.vs.GetConfig()
	if err != nil {
		return fmt.Errorf("read ipvs timeouts: %w", err)
	}
	if *have == timeouts {
		return nil
	}
	want := timeouts
	if err := k.vs.SetConfig(&want); err != nil {
		return fmt.Errorf("set ipvs timeouts: %w", err)
	}
	return nil
}

// run executes operations until one fails, and returns how many succeeded. It identifies a service by the mark that
// the service gets (want) or, if it is removed, by the one that it had.
func (k *kernel) run(ctx context.Context, ops []lb.Op, had, want frontends) (done int, err error) {
	for i, op := range ops {
		if err := ctx.Err(); err != nil {
			return i, err
		}
		mark, ok := want.marks[op.Service.Addr]
		if !ok {
			mark = had.marks[op.Service.Addr]
		}
		if err := k.do(op, toService(op.Service, mark)); err != nil {
			return i, fmt.Errorf("%s: %w", op, err)
		}
	}
	return len(ops), nil
}

func (k *kernel) do(op lb.Op, v *ipvs.Service) error {
	switch op.Kind {
	case lb.SetMasquerade:
		return nil // writeTable does this
	case lb.AddService:
		return k.vs.NewService(v)
	case lb.SetService:
		return k.vs.UpdateService(v)
	case lb.RemoveService:
		return k.vs.DelService(v)
	case lb.AddBackend:
		return k.vs.NewDestination(v, toDestination(op.Backend))
	case lb.SetBackend:
		return k.vs.UpdateDestination(v, toDestination(op.Backend))
	case lb.RemoveBackend:
		return k.vs.DelDestination(v, toDestination(op.Backend))
	}
	return errors.New("unknown operation")
}

// forget cuts the flows that ops made stale. IPVS itself would forget them at their next packet, but it would drop
// that packet while conntrack still tracks the flow.
func (k *kernel) forget(desired lb.Desired, ops []lb.Op) error {
	stale, changed := lb.Stale(desired, ops)
	if len(changed) == 0 {
		return nil
	}
	_, err := netfilter.DeleteFlows(k.namespace, func(flow netfilter.Flow) bool {
		return stale(lb.Flow{Protocol: lb.ProtocolOf(flow.Protocol), Dest: flow.Dest, Server: flow.Server})
	})
	return err
}
