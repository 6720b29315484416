package dockerapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/ca"
)

// setting is an option that a client can request and that Shoal does not support. docs/reference/api-fields.md and
// testdata/fields.md list all of them, and TestFields checks both files against the responses of this package.
type setting struct {
	set bool
	why string // names the setting and the way out
}

// refuse returns an Unimplemented error for the first setting that is set.
func refuse(settings ...setting) error {
	for _, s := range settings {
		if s.set {
			return api.Errorf(api.Unimplemented, "%s", s.why)
		}
	}
	return nil
}

// unsupportedRules refuses what no node would do for a task.
func unsupportedRules(r *validate.Violations, t *swarm.TaskSpec) {
	privilegeRules(r, t.ContainerSpec.Privileges)
	var chosen []any
	for _, n := range t.Networks {
		r.Add("DriverOpts", []any{n.Target, n.DriverOpts}, refuse(setting{api.HasOtherOptions(n.DriverOpts),
			"driver options on a service's network attachment are not supported, except " + api.InterfaceNameOption +
				": remove the other options from driver-opt (driver_opts)"}))
		chosen = append(chosen, n.Target, n.DriverOpts[api.InterfaceNameOption])
	}
	_, err := api.InterfaceNames(t.Networks)
	r.Add("interface names", chosen, err)
	if isolation := t.ContainerSpec.Isolation; !isolation.IsDefault() {
		r.Add("Isolation", isolation, api.Errorf(api.Invalid,
			"invalid isolation '%s' on linux: remove --isolation (isolation)", isolation))
	}
	sysctlRules(r, t.ContainerSpec.Sysctls)
	if res := t.Resources; res != nil {
		r.Add("MemorySwappiness", res.MemorySwappiness, refuse(setting{
			res.MemorySwappiness != nil && *res.MemorySwappiness != -1, // -1 is "not set"
			"memory swappiness is not supported for services, because cgroup v2 has no such setting: set " +
				"vm.swappiness on the nodes"}))
	}
}

// taskSysctls are the sysctls, or what they begin with, that belong to a container's own namespaces (ipc_namespaces(7),
// network_namespaces(7)). runc starts no container with another one.
var taskSysctls = []string{
	"net.", "fs.mqueue.", "kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shmall",
	"kernel.shmmax", "kernel.shmmni", "kernel.shm_rmid_forced",
}

func sysctlRules(r *validate.Violations, sysctls map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(sysctls)) {
		dotted := strings.ReplaceAll(name, "/", ".")
		if !slices.ContainsFunc(taskSysctls, func(own string) bool {
			return dotted == own || strings.HasSuffix(own, ".") && strings.HasPrefix(dotted, own)
		}) {
			r.Add("Sysctls", []string{name, sysctls[name]}, api.Errorf(api.Invalid,
				"sysctl '%s' is not allowed because it affects the whole node: set it on the nodes instead", name))
		}
	}
}

// refusesCredentialSpecs is the answer to credential specs, and to configs that are to be used as one.
const refusesCredentialSpecs = "credential specs are only supported on Windows: remove --credential-spec " +
	"(credential_spec)"

func privilegeRules(r *validate.Violations, p *swarm.Privileges) {
	if p == nil {
		return
	}
	credentials, labels := p.CredentialSpec, p.SELinuxContext
	r.Add("CredentialSpec", credentials, refuse(setting{credentials != nil && *credentials != swarm.CredentialSpec{},
		refusesCredentialSpecs}))
	r.Add("SELinuxContext", labels, refuse(setting{
		labels != nil && labels.User+labels.Role+labels.Type+labels.Level != "",
		"SELinux labels are not supported by this version: remove SELinuxContext, or set SELinuxContext.Disable"}))
	if s := p.Seccomp; s != nil {
		r.Add("Seccomp", s, checkSeccomp(s))
	}
	if a := p.AppArmor; a != nil && a.Mode != "" && a.Mode != swarm.AppArmorModeDefault &&
		a.Mode != swarm.AppArmorModeDisabled {
		r.Add("AppArmor", a.Mode,
			api.Errorf(api.Invalid, "invalid AppArmor mode %q: use default or disabled", a.Mode))
	}
}

func checkSeccomp(s *swarm.SeccompOpts) error {
	switch s.Mode {
	case "", swarm.SeccompModeDefault, swarm.SeccompModeUnconfined, swarm.SeccompModeCustom:
	default:
		return api.Errorf(api.Invalid, "invalid seccomp mode %q: use default or unconfined", s.Mode)
	}
	return refuse(setting{s.Mode == swarm.SeccompModeCustom || len(s.Profile) > 0,
		"custom seccomp profiles for services are not supported by this version: use the mode default or unconfined"})
}

// swarmRules refuses invalid values, and settings of a swarm that Shoal does not have, unless they are the defaults.
func swarmRules(r *validate.Violations, s *swarm.Spec) {
	if s.Name != "default" {
		r.Add("Name", s.Name, api.Errorf(api.Invalid, `swarm spec must be named "default"`))
	}
	if expiry := s.CAConfig.NodeCertExpiry; expiry != 0 && expiry < ca.MinLifetime {
		r.Add("NodeCertExpiry", expiry, api.Errorf(api.Invalid, "minimum certificate expiry time is: %s",
			ca.MinLifetime))
	}
	if period := s.Dispatcher.HeartbeatPeriod; period < 0 {
		r.Add("HeartbeatPeriod", period,
			api.Errorf(api.Invalid, "heartbeat time period cannot be a negative duration"))
	}
	others := maps.Clone(s.Labels)
	for _, label := range labels.Names(labels.Swarm) {
		value, isSet := s.Labels[label]
		if err := labels.Check(labels.Swarm, label, value); isSet && err != nil {
			r.Add(label, value, api.Errorf(api.Invalid, "label %s: %w", label, err))
		}
		delete(others, label)
	}
	validate.ForeignLabelRules("swarm")(r, others)
	pace := []int{s.Raft.ElectionTick, s.Raft.HeartbeatTick}
	var usual swarm.Spec
	api.SetSwarmDefaults(&usual)
	r.Add("Ticks", pace, refuse(setting{pace[0] != 0 && pace[0] != usual.Raft.ElectionTick ||
		pace[1] != 0 && pace[1] != usual.Raft.HeartbeatTick,
		"Raft timing is not a swarm setting: remove ElectionTick and HeartbeatTick, and start managers with `shoald " +
			"run --raft-election-timeout`"}))
	r.Add("TaskDefaults", s.TaskDefaults, refuse(setting{s.TaskDefaults.LogDriver != nil,
		"a swarm-wide default log driver is not supported by this version: set the driver on each service " +
			"(--log-driver, logging)"}))
}

// networkOptions are the driver options that overlay networks have.
var networkOptions = []string{api.EncryptedOption, api.MTUOption, api.VNIOption}

// checkNetworkOptions refuses options that would have no effect.
func checkNetworkOptions(req network.CreateRequest) error {
	for _, name := range slices.Sorted(maps.Keys(req.Options)) {
		if !slices.Contains(networkOptions, name) {
			return api.Errorf(api.Unimplemented, "option %q of overlay networks is not supported by this version: "+
				"the supported options are %s", name, strings.Join(networkOptions, ", "))
		}
	}
	return refuse(setting{req.IPAM != nil && len(req.IPAM.Options) > 0,
		"options of the default IPAM driver are not supported: remove --ipam-opt"})
}
