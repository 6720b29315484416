package access

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// What a deployer's service may choose. The other log drivers, and their options, make the node read its own files and
// call any address, with its own credentials. The other ulimits let a task displace the node's processes.
var (
	logDrivers = []string{"", "json-file", "local", "none"}
	logOptions = []string{
		"max-size", "max-file", "compress", "mode", "max-buffer-size", "tag", "labels", "labels-regex", "env",
		"env-regex",
	}
	ulimits = []string{
		"core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nofile", "nproc", "rss", "rttime",
		"sigpending", "stack",
	}
)

// checkService checks a service as it would be stored. The previous spec counts too, because the leader rolls back to
// it by itself. So a deployer cannot change a service to which an admin has given more, nor return to such a spec.
func (c Caller) checkService(v *store.View, s *api.Service, isNew bool) error {
	if err := c.checkStack(api.KindService, s.Spec.Annotations, isNew); err != nil {
		return err
	}
	if s.PreviousSpec != nil {
		if err := c.checkSpec(v, s.PreviousSpec); err != nil {
			return c.refusef("change service %s, which uses settings that require an admin (%w): the user may only "+
				"remove it", s.Spec.Name, err)
		}
	}
	return c.checkSpec(v, &s.Spec)
}

func (c Caller) checkSpec(v *store.View, spec *swarm.ServiceSpec) error {
	return cmp.Or(c.checkTemplate(v, spec), c.CheckHTTP(v, spec))
}

func (c Caller) hasHost(name string) bool {
	return slices.ContainsFunc(c.Hosts, func(pattern string) bool { return labels.MatchHostPattern(pattern, name) })
}

// checkTemplate checks what the tasks of a service get.
func (c Caller) checkTemplate(v *store.View, spec *swarm.ServiceSpec) error {
	what, t := "service "+spec.Name, &spec.TaskTemplate
	if t.ContainerSpec == nil {
		return c.needsAdmin(what, "a runtime other than container")
	}
	for _, m := range t.ContainerSpec.Mounts {
		if err := c.checkMount(v, spec.Name, m); err != nil {
			return err
		}
	}
	thing := cmp.Or(refusedLabel(spec.Labels, labels.Service), refusedLabel(t.ContainerSpec.Labels, noLabels),
		refusedValue(t.ContainerSpec), refusedLog(t.LogDriver), c.refusedPort(spec.EndpointSpec))
	if thing != "" {
		return c.needsAdmin(what, thing)
	}
	if err := c.checkReferences(v, t); err != nil {
		return err
	}
	return c.checkFields(what, spec)
}

// CheckHTTP returns an api.Forbidden error unless the caller may use the service's host names and secrets. Any name
// that resolves to the cluster would pass the ACME challenge, so only a grant proves ownership.
func (c Caller) CheckHTTP(v *store.View, spec *swarm.ServiceSpec) error {
	if c.Role != api.RoleDeployer || !labels.UsesProxy(spec.Labels) {
		return nil
	}
	// Errors about host names and secrets describe the objects of the service's stack.
	if err := c.checkStack(api.KindService, spec.Annotations, false); err != nil {
		return err
	}
	settings := labels.HTTPOf(spec.Labels)
	for _, name := range settings.Names() {
		if !c.hasHost(name) {
			return c.refusef("use the host name %s (granted: %s): ask an admin to grant it with netctl user update",
				name, cmp.Or(strings.Join(c.Hosts, ", "), "none"))
		}
		if err := c.checkWildcardOverlap(v, name); err != nil {
			return err
		}
	}
	if secret := v.TLSSecret(spec.Labels[api.LabelStack], settings.TLS); secret != nil && !c.owns(v, secret) {
		return c.notOwn(api.KindSecret, secret.ObjectName())
	}
	if secret := v.PasswordSecret(spec); secret != nil && !c.owns(v, secret) {
		return c.notOwn(api.KindSecret, secret.ObjectName())
	}
	return nil
}

// refusedValue names a value that only admins may give to a field that deployers may set, "" if there is none.
func refusedValue(c *swarm.ContainerSpec) string {
	if p := c.Privileges; p != nil {
		if p.Seccomp != nil && p.Seccomp.Mode != "" && p.Seccomp.Mode != swarm.SeccompModeDefault {
			return "the security option seccomp=" + string(p.Seccomp.Mode)
		}
		if p.AppArmor != nil && p.AppArmor.Mode != "" && p.AppArmor.Mode != swarm.AppArmorModeDefault {
			return "the security option apparmor=" + string(p.AppArmor.Mode)
		}
	}
	if c.OomScoreAdj < 0 {
		return "a negative --oom-score-adj (oom_score_adj)"
	}
	for _, u := range c.Ulimits {
		if !slices.Contains(ulimits, u.Name) {
			return "the ulimit " + u.Name
		}
	}
	return ""
}

// adminPorts are the usual ports of SSH and of the API. A service that asks for one gets it when the node's program
// restarts, and would lock the admins out.
var adminPorts = []uint32{22, 2376}

func (c Caller) refusedPort(e *swarm.EndpointSpec) string {
	if e == nil {
		return ""
	}
	for _, p := range e.Ports {
		if slices.Contains(adminPorts, p.PublishedPort) || slices.Contains(c.AdminPorts, p.PublishedPort) {
			return fmt.Sprintf("the published port %d, which is reserved for admin access to the nodes",
				p.PublishedPort)
		}
	}
	return ""
}

func refusedLog(d *swarm.Driver) string {
	if d == nil {
		return ""
	}
	if !slices.Contains(logDrivers, d.Name) {
		return "the log driver " + d.Name
	}
	if option := refusedKey(d.Options, logOptions); option != "" {
		return "the log option " + option
	}
	return ""
}

// checkReferences checks the networks, secrets and configs of a service.
func (c Caller) checkReferences(v *store.View, t *swarm.TaskSpec) error {
	for _, a := range t.Networks {
		n := cmp.Or(api.PredefinedNetwork(a.Target), v.Network(a.Target), v.NetworkByName(a.Target))
		if n == nil {
			continue // only a previous spec can name one that is gone, and no task starts there
		}
		if err := c.checkAttachment(n); err != nil {
			return err
		}
		if option := refusedKey(a.DriverOpts, []string{api.InterfaceNameOption}); option != "" {
			return c.needsAdmin("the attachment to network "+n.Spec.Name, "the option "+option)
		}
	}
	for _, ref := range api.FileRefs(t.ContainerSpec) {
		if !c.owns(v, v.Object(api.Key{Kind: ref.Kind, ID: ref.ID})) {
			return c.notOwn(ref.Kind, ref.Name)
		}
	}
	return nil
}

func (c Caller) checkAttachment(n *api.Network) error {
	switch {
	case api.IsLAN(&n.Network) && !c.allGrants && !slices.Contains(c.Networks, n.Spec.Name):
		// A task on the LAN can send from any address, so even a network of the user's own stack needs the grant.
		return c.refusef("use the %s network %s: ask an admin to grant it with netctl user update",
			n.Spec.DriverConfiguration.Name, n.Spec.Name)
	case c.mayJoin(n):
		return nil
	case n.Predefined:
		return c.refusef("use the network %s: publish ports instead, or ask an admin", n.Spec.Name)
	}
	return c.notOwn(api.KindNetwork, n.Spec.Name)
}

func (c Caller) checkMount(v *store.View, service string, m mount.Mount) error {
	what := "service " + service
	switch m.Type {
	case mount.TypeTmpfs:
		return nil
	case mount.TypeVolume:
	default:
		return c.refusef("configure %s with a %s mount of %s: use a volume or a config, or ask an admin",
			what, m.Type, m.Source)
	}
	if o := m.VolumeOptions; o != nil {
		if d := o.DriverConfig; d != nil && d.Name != "" && d.Name != api.LocalVolumeDriver {
			return c.needsAdmin(what, "the volume driver "+d.Name)
		}
		if label := refusedLabel(o.Labels, noLabels); label != "" {
			return c.needsAdmin("volume "+m.Source, label)
		}
	}
	if m.Source == "" { // anonymous
		return nil
	}
	return c.checkVolumeName(v, service, m.Source)
}

// checkVolumeName tells the owner of a volume by its name, since managers do not know the volumes of nodes. Of a
// template only the text before it is certain.
func (c Caller) checkVolumeName(v *store.View, service, source string) error {
	name := source
	if rest, found := strings.CutPrefix(source, "{{.Service.Name}}"); found {
		name = service + rest
	}
	begin, _, template := strings.Cut(name, "{{")
	begin = strings.TrimSpace(begin) // "{{-" removes the blanks before it
	stack, _, cut := strings.Cut(begin, "_")
	if !cut || !c.isGranted(stack) {
		return c.refusef("mount volume %s: the name must start with one of the user's stacks (%s) and an underscore",
			source, strings.Join(c.Stacks, ", "))
	}
	for _, s := range v.Services() { // an admin may have a stack shop_db beside a deployer's stack shop
		other := s.Spec.Labels[api.LabelStack]
		if !strings.HasPrefix(other, stack+"_") {
			continue
		}
		if strings.HasPrefix(begin, other+"_") || template && strings.HasPrefix(other+"_", begin) {
			return c.refusef("mount volume %s: the name could belong to stack %s: choose another name", source, other)
		}
	}
	return nil
}
