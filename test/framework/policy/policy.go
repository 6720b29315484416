// Package policy contains the steps that the tests and the benchmark of network policy share.
package policy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// Network is the attachable dual-stack network of all services.
const Network = "shared"

// waitTimeout limits every wait for the cluster.
const waitTimeout = 10 * time.Minute

// Prepare creates Network, and waits until the cluster accepts the policy labels.
func Prepare(ctx context.Context, l *lab.Lab) error {
	create := network.CreateRequest{Name: Network, Driver: "overlay", Attachable: true, EnableIPv6: new(true),
		IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("10.60.0.0/20")}}}}
	if err := l.Call(ctx, http.MethodPost, "/networks/create", create, nil); err != nil {
		return err
	}
	probe := Service("probe", 0, map[string]string{labels.AllowFrom: labels.AllowNone})
	err := lab.WaitFor(ctx, waitTimeout, "the nodes to agree on a version", func(ctx context.Context) error {
		return l.Call(ctx, http.MethodPost, "/services/create", probe, nil)
	})
	if err != nil {
		return err
	}
	return l.Call(ctx, http.MethodDelete, "/services/"+probe.Name, nil, nil)
}

// Service defines a service of the sample image on Network.
func Service(name string, replicas uint64, set map[string]string, options ...lab.Option) swarm.ServiceSpec {
	spec := lab.Service(name, replicas, append(options, lab.Attached(Network))...)
	spec.Labels = map[string]string{labels.Ready: "started"}
	maps.Copy(spec.Labels, set)
	return spec
}

// SetLabels replaces the policy labels of a service.
func SetLabels(ctx context.Context, l *lab.Lab, service string, set map[string]string) error {
	_, err := web.Change(ctx, l, service, func(s *swarm.ServiceSpec) {
		for _, label := range []string{labels.AllowFrom, labels.AllowTo, labels.AllowMode} {
			delete(s.Labels, label)
		}
		maps.Copy(s.Labels, set)
	})
	return err
}

// Namespace returns the path of a running task's network namespace.
func Namespace(t swarm.Task) string { return fmt.Sprintf("/proc/%d/ns/net", lab.Pid(t)) }

// Addrs returns the addresses of a task on Network.
func Addrs(t swarm.Task) (addrs []netip.Addr) {
	for _, a := range t.NetworksAttachments {
		for _, p := range a.Addresses {
			if a.Network.Spec.Name == Network {
				addrs = append(addrs, p.Addr())
			}
		}
	}
	return addrs
}

// FirstRequests runs n new tasks of a temporary service. Each task requests the URL once as soon as its process starts,
// without a retry. FirstRequests returns how many requests succeeded.
func FirstRequests(ctx context.Context, l *lab.Lab, name string, n int, set map[string]string, url string) (
	succeeded int, err error,
) {
	spec := Service(name, uint64(n), set)
	spec.TaskTemplate.ContainerSpec.Args = []string{"get", url}
	spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	if err := l.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.Call(ctx, http.MethodDelete, "/services/"+name, nil, nil)) }()
	err = lab.WaitFor(ctx, waitTimeout, "the tasks of "+name+" to exit", func(ctx context.Context) error {
		tasks, err := lab.List[swarm.Task](ctx, l, "/tasks", map[string][]string{"service": {name}})
		failed := 0
		succeeded = 0
		for _, t := range tasks {
			switch status := t.Status; {
			case status.State == swarm.TaskStateComplete:
				succeeded++
			case status.State == swarm.TaskStateFailed && status.ContainerStatus != nil &&
				status.ContainerStatus.ExitCode == 1:
				failed++
			}
		}
		if err == nil && succeeded+failed != n {
			return fmt.Errorf("%d of %d tasks have sent their request", succeeded+failed, n)
		}
		return err
	})
	return succeeded, err
}
