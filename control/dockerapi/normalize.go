package dockerapi

import (
	"cmp"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
)

// normalizeSpec fills in defaults that the spec leaves out (mode, protocols, actions), so that later code does not
// need to know them. It refuses only a spec of a shape that later code could not read.
func normalizeSpec(s *swarm.ServiceSpec) error {
	if len(modesOf(s.Mode)) > 1 {
		return api.Errorf(api.Invalid, "must specify only one service mode")
	}
	if err := checkRuntime(&s.TaskTemplate); err != nil {
		return err
	}
	normalizeMode(&s.Mode)
	s.TaskTemplate.Runtime = swarm.RuntimeContainer
	if p := s.TaskTemplate.RestartPolicy; p != nil {
		p.Condition = cmp.Or(p.Condition, swarm.RestartPolicyConditionAny)
	}
	normalizeUpdate(s.UpdateConfig)
	normalizeUpdate(s.RollbackConfig)
	normalizeEndpoint(s.EndpointSpec)
	return normalizeFileRefs(s.TaskTemplate.ContainerSpec)
}

func checkRuntime(t *swarm.TaskSpec) error {
	switch t.Runtime {
	case "", swarm.RuntimeContainer:
	case swarm.RuntimeNetworkAttachment:
		return api.Errorf(api.Internal, "invalid task spec: spec type %q not supported", t.Runtime)
	case swarm.RuntimePlugin:
		return api.Errorf(api.Unimplemented, "plugin services are not supported by this version")
	default:
		return api.Errorf(api.Invalid, "unsupported runtime type: %q", t.Runtime)
	}
	if t.ContainerSpec == nil || t.PluginSpec != nil || t.NetworkAttachmentSpec != nil {
		return api.Errorf(api.Invalid, "mismatched Runtime and *Spec fields")
	}
	return nil
}

func normalizeMode(m *swarm.ServiceMode) {
	if len(modesOf(*m)) == 0 {
		m.Replicated = &swarm.ReplicatedService{}
	}
	if m.Replicated != nil {
		one := uint64(1)
		m.Replicated.Replicas = cmp.Or(m.Replicated.Replicas, &one)
	}
	if m.ReplicatedJob != nil {
		normalizeJob(m.ReplicatedJob)
	}
}

func normalizeUpdate(c *swarm.UpdateConfig) {
	if c != nil {
		c.FailureAction = cmp.Or(c.FailureAction, swarm.UpdateFailureActionPause)
		c.Order = cmp.Or(c.Order, swarm.UpdateOrderStopFirst)
	}
}

func normalizeEndpoint(e *swarm.EndpointSpec) {
	if e == nil {
		return
	}
	e.Mode = swarm.ResolutionMode(strings.ToLower(string(e.Mode)))
	e.Mode = cmp.Or(e.Mode, swarm.ResolutionModeVIP)
	for i := range e.Ports {
		p := &e.Ports[i]
		p.Protocol = network.IPProtocol(strings.ToLower(string(p.Protocol)))
		*p = api.WithPortDefaults(*p)
	}
}

// ignoreNewer drops the fields of a spec that do not exist in the client's API version, because the client cannot
// have meant them.
func ignoreNewer(s *swarm.ServiceSpec, v wire.Version) {
	older := func(minor int) bool { return v.Less(wire.Version{Major: 1, Minor: minor}) }
	t := &s.TaskTemplate
	if older(40) && t.Placement != nil {
		t.Placement.MaxReplicas = 0
	}
	if older(41) {
		s.Mode.ReplicatedJob, s.Mode.GlobalJob = nil, nil
		if t.Resources != nil && t.Resources.Limits != nil {
			t.Resources.Limits.Pids = 0
		}
	}
	if t.ContainerSpec != nil {
		ignoreNewerContainer(t.ContainerSpec, older)
	}
}

func ignoreNewerContainer(c *swarm.ContainerSpec, older func(int) bool) {
	if older(40) {
		c.Sysctls = nil
	}
	if older(41) {
		c.CapabilityAdd, c.CapabilityDrop, c.Ulimits = nil, nil, nil
	}
	if older(44) {
		if c.Privileges != nil {
			c.Privileges.Seccomp, c.Privileges.AppArmor, c.Privileges.NoNewPrivileges = nil, nil, false
		}
		if c.Healthcheck != nil {
			c.Healthcheck.StartInterval = 0
		}
	}
	if older(46) {
		c.OomScoreAdj = 0
		for _, m := range c.Mounts {
			if m.TmpfsOptions != nil {
				m.TmpfsOptions.Options = nil
			}
		}
	}
}

// ignoreNewerInit does the same for the request that creates a cluster.
func ignoreNewerInit(req *swarm.InitRequest, v wire.Version) {
	if v.Less(wire.Version{Major: 1, Minor: 39}) {
		req.DefaultAddrPool, req.SubnetSize = nil, 0
	}
	if v.Less(wire.Version{Major: 1, Minor: 40}) {
		req.DataPathPort = 0
	}
}

// insertDefaults sets the defaults where the spec has no value, for inspect, which shows them on request. It works on a
// copy, because the spec shares its pointers with the store.
func insertDefaults(s *swarm.ServiceSpec) {
	*s = copySpec(*s)
	t := &s.TaskTemplate
	if c := t.ContainerSpec; c != nil {
		grace := api.DefaultStopGrace
		c.StopGracePeriod = cmp.Or(c.StopGracePeriod, &grace)
		c.DNSConfig = cmp.Or(c.DNSConfig, &swarm.DNSConfig{})
	}
	t.Resources = cmp.Or(t.Resources, &swarm.ResourceRequirements{})
	delay, attempts := api.DefaultRestartDelay, uint64(0)
	t.RestartPolicy = cmp.Or(t.RestartPolicy,
		&swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, MaxAttempts: &attempts})
	t.RestartPolicy.Delay = cmp.Or(t.RestartPolicy.Delay, &delay)
	t.Placement = cmp.Or(t.Placement, &swarm.Placement{})
	if s.Mode.ReplicatedJob == nil && s.Mode.GlobalJob == nil { // a job may not have them
		update, rollback := api.WithUpdateDefaults(s.UpdateConfig), api.WithUpdateDefaults(s.RollbackConfig)
		s.UpdateConfig, s.RollbackConfig = &update, &rollback
	}
	s.EndpointSpec = cmp.Or(s.EndpointSpec, &swarm.EndpointSpec{Mode: swarm.ResolutionModeVIP})
	s.Labels = nonNil(s.Labels)
}
