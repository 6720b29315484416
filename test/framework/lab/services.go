package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// API sends requests to a cluster. A Host sends them to its own daemon, a Lab to the first manager that answers.
type API interface {
	Call(ctx context.Context, method, path string, body, answer any) error
}

// Call sends a request to one manager after the other until one of them answers without an error. See Host.Call.
func (l *Lab) Call(ctx context.Context, method, path string, body, answer any) error {
	err := errors.New("shoald runs on no manager")
	for _, h := range l.Hosts() {
		if _, runs := l.DaemonPid(h); !h.Manager() || !runs {
			continue
		}
		if err = h.Call(ctx, method, path, body, answer); err == nil {
			return nil
		}
	}
	return err
}

// List returns the objects of a path, such as /tasks, that pass the filters.
func List[T any](ctx context.Context, api API, path string, filters map[string][]string) (list []T, err error) {
	encoded, err := json.Marshal(filters)
	if err != nil {
		return nil, fmt.Errorf("encode a filter: %w", err)
	}
	return list, api.Call(ctx, http.MethodGet, path+"?filters="+url.QueryEscape(string(encoded)), nil, &list)
}

// Option changes the definition of a service.
type Option func(*swarm.ServiceSpec)

// Published publishes port 80 of the tasks through the routing mesh.
func Published(port uint32, protocol network.IPProtocol) Option {
	return func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP, Ports: []swarm.PortConfig{{
			Protocol: protocol, TargetPort: 80, PublishedPort: port, PublishMode: swarm.PortConfigPublishModeIngress,
		}}}
	}
}

// On places all tasks on one host.
func On(host string) Option {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==" + host}}
	}
}

// Attached attaches the tasks to a network.
func Attached(network string, aliases ...string) Option {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = append(s.TaskTemplate.Networks,
			swarm.NetworkAttachmentConfig{Target: network, Aliases: aliases})
	}
}

// RoundRobin gives the service no virtual IP: its name stands for the tasks' addresses.
func RoundRobin(s *swarm.ServiceSpec) {
	s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}
}

// Global runs one task on every host.
func Global(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }

// Service defines a service of the sample image. Its tasks restart after a second.
func Service(name string, replicas uint64, options ...Option) swarm.ServiceSpec {
	grace, delay := 10*time.Second, time.Second
	spec := swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name},
		Mode:        swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &replicas}},
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Image: "shoal/whoami:latest", StopGracePeriod: &grace},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay},
		},
	}
	for _, change := range options {
		change(&spec)
	}
	return spec
}

// Running returns the tasks of a service, sorted by id. It is an error unless exactly n should run and all of them do.
func Running(ctx context.Context, api API, service string, n int) ([]swarm.Task, error) {
	tasks, err := List[swarm.Task](ctx, api, "/tasks",
		map[string][]string{"service": {service}, "desired-state": {"running"}})
	if err != nil {
		return nil, err
	}
	for _, t := range tasks {
		if t.Status.State != swarm.TaskStateRunning {
			return nil, fmt.Errorf("%s.%d is %s: %s", service, t.Slot, t.Status.State, t.Status.Err)
		}
	}
	if len(tasks) != n {
		return nil, fmt.Errorf("%s has %d tasks, not %d", service, len(tasks), n)
	}
	slices.SortFunc(tasks, func(a, b swarm.Task) int { return cmp.Compare(a.ID, b.ID) })
	return tasks, nil
}

// Pid returns the process id of a task's container, 0 if it has none.
func Pid(t swarm.Task) int {
	if t.Status.ContainerStatus == nil {
		return 0
	}
	return t.Status.ContainerStatus.PID
}

// VirtualIP returns the IPv4 address of a service on a network.
func VirtualIP(ctx context.Context, api API, service, net string) (netip.Addr, error) {
	var s swarm.Service
	if err := api.Call(ctx, http.MethodGet, "/services/"+service, nil, &s); err != nil {
		return netip.Addr{}, err
	}
	var n network.Inspect
	if err := api.Call(ctx, http.MethodGet, "/networks/"+net, nil, &n); err != nil {
		return netip.Addr{}, err
	}
	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == n.ID && v.Addr.Addr().Is4() {
			return v.Addr.Addr(), nil
		}
	}
	return netip.Addr{}, fmt.Errorf("%s has no virtual IP on %s", service, net)
}

// Hostnames returns the names of the nodes by their ids.
func Hostnames(ctx context.Context, api API) (map[string]string, error) {
	nodes, err := List[swarm.Node](ctx, api, "/nodes", nil)
	names := map[string]string{}
	for _, n := range nodes {
		names[n.ID] = n.Description.Hostname
	}
	return names, err
}

// Leader returns the host whose manager leads.
func (l *Lab) Leader(ctx context.Context) (Host, error) {
	nodes, err := List[swarm.Node](ctx, l, "/nodes", nil)
	if err != nil {
		return Host{}, err
	}
	for _, n := range nodes {
		if n.ManagerStatus != nil && n.ManagerStatus.Leader {
			return l.Host(n.Description.Hostname)
		}
	}
	return Host{}, errors.New("no manager leads")
}
