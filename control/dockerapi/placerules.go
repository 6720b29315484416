package dockerapi

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/orchestrate"
	"shoal/control/store"
	"shoal/control/template"
)

// maxHostname is the longest host name of Linux, in bytes (gethostname(2)).
const maxHostname = 64

// nodeRules refuses what every node would refuse, task by task.
func nodeRules(r *validate.Violations, s *swarm.ServiceSpec) {
	c := s.TaskTemplate.ContainerSpec
	hostname, err := template.Shortest(s, c.Hostname)
	if err == nil && len(hostname) > maxHostname {
		r.Add("Hostname", c.Hostname, api.Errorf(api.Invalid, "ContainerSpec: the hostname %s is at least %d bytes "+
			"long, but Linux allows %d: choose a shorter hostname", c.Hostname, len(hostname), maxHostname))
	}
	r.Add("Dir", c.Dir, validate.WorkingDir(c.Dir))
	for _, variable := range c.Env {
		if strings.HasPrefix(variable, "=") {
			r.Add("Env", variable,
				api.Errorf(api.Invalid, "invalid environment variable: %s: the name is empty", variable))
		}
	}
	for _, name := range append(c.CapabilityAdd[:len(c.CapabilityAdd):len(c.CapabilityAdd)], c.CapabilityDrop...) {
		_, err := validate.CapabilityNames([]string{name})
		r.Add("Capabilities", name, err)
	}
	for _, u := range c.Ulimits {
		r.Add("Ulimits", u, validate.Ulimit(u.Name, u.Soft, u.Hard))
	}
	for _, m := range c.Mounts {
		r.Add("Mounts.Source", m, checkVolumeName(s, m))
	}
}

func checkVolumeName(s *swarm.ServiceSpec, m mount.Mount) error {
	name, err := template.Shortest(s, m.Source)
	if m.Type != mount.TypeVolume || name == "" || err != nil { // another rule refuses invalid templates
		return nil
	}
	driver := ""
	if m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil {
		driver = m.VolumeOptions.DriverConfig.Name
	}
	return validate.VolumeName(driver, name)
}

// hostRules refuses additions to /etc/hosts that mean nothing there, and host-gateway where tasks cannot reach their
// node. Each is a line of hosts(5): an address and its names.
func hostRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec) {
	for _, line := range spec.TaskTemplate.ContainerSpec.Hosts {
		r.Add("Hosts", line, checkHost(v, spec, line))
	}
}

func checkHost(v *store.View, spec *swarm.ServiceSpec, line string) error {
	addr, names, _ := strings.Cut(line, " ")
	if strings.TrimSpace(names) == "" {
		return api.Errorf(api.Invalid, "host entry %q has no name: use the form NAME:ADDRESS", line)
	}
	if addr == api.HostGateway {
		if reason := whyNoGateway(v, spec); reason != "" {
			return api.Errorf(api.Invalid, "host %s: the service's tasks cannot reach their node because %s: attach "+
				"the service to a non-internal network, or remove %s", strings.TrimSpace(names), reason, addr)
		}
		return nil
	}
	if _, err := netip.ParseAddr(addr); err != nil {
		return api.Errorf(api.Invalid,
			"invalid IP address in add-host: %q: use an IP address, or %s for the task's node", addr, api.HostGateway)
	}
	return nil
}

// whyNoGateway returns why the service's tasks will have no way to their node, "" if they will. As node/netsync does,
// it counts ports in host mode, which need that way too.
func whyNoGateway(v *store.View, spec *swarm.ServiceSpec) string {
	if nodeNetworkOf(spec) == api.NetworkNone {
		return "they have no network"
	}
	if e := spec.EndpointSpec; e != nil && slices.ContainsFunc(e.Ports, api.InHostMode) {
		return ""
	}
	for _, a := range spec.TaskTemplate.Networks {
		if n, err := networkOf(v, a.Target); err != nil || !n.Spec.Internal {
			return ""
		}
	}
	if len(spec.TaskTemplate.Networks) == 0 {
		return ""
	}
	return "all their networks are internal"
}

// checkDependencies refuses a service that would wait for itself, directly or through others. A service that does not
// exist is accepted: a stack creates its services one by one.
func checkDependencies(v *store.View, spec *swarm.ServiceSpec) error {
	s := &api.Service{}
	s.Spec = *spec
	if len(orchestrate.Dependencies(s)) == 0 {
		return nil
	}
	if loop := findLoop(withService{v, s}, s, []string{spec.Name}, map[string]bool{}); loop != nil {
		return api.Errorf(api.Invalid, "label %s: circular dependency: %s",
			labels.DependsOn, strings.Join(loop, " waits for "))
	}
	return nil
}

// withService is the view as it will be with a new or changed service.
type withService struct {
	*store.View
	added *api.Service
}

// ServiceByName is for orchestrate.Names.
func (v withService) ServiceByName(name string) *api.Service {
	if name == v.added.Spec.Name {
		return v.added
	}
	return v.View.ServiceByName(name)
}

// findLoop returns the way from the first service of path back to it, nil if there is none. s is the last of path; seen
// holds the names of the services that were looked at.
func findLoop(v orchestrate.Names, s *api.Service, path []string, seen map[string]bool) []string {
	for _, written := range orchestrate.Dependencies(s) {
		next := orchestrate.Dependency(v, s, written)
		if next == nil || seen[next.Spec.Name] {
			continue
		}
		seen[next.Spec.Name] = true
		way := append(path, next.Spec.Name)
		if next.Spec.Name == path[0] {
			return way
		}
		if loop := findLoop(v, next, way, seen); loop != nil {
			return loop
		}
	}
	return nil
}
