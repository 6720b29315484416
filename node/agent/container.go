package agent

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/logopts"
	"shoal/control/template"
	"shoal/node/plan"
	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
	"shoal/overlay/endpoint"
)

// container returns the runtime's specification of the task's container.
func (w *taskRunner) container(t *api.Task, image runtime.Image, namespace string) (runtime.Container, error) {
	c := t.Spec.ContainerSpec
	x := expander{w: w, t: t}
	hostname := cmp.Or(x.expand(c.Hostname), w.ownHostname(t))
	if err := api.LimitName.Check("the hostname of task "+t.ID, int64(len(hostname))); err != nil {
		return runtime.Container{}, err
	}
	out := runtime.Container{
		ID: w.containerID(), Name: containerName(t), Image: image.NameFor(imageRef(t)),
		Labels: w.labels(t), Entrypoint: c.Command, Args: c.Args, WorkingDir: c.Dir, User: c.User,
		Hostname: hostname, Groups: c.Groups, TTY: c.TTY, OpenStdin: c.OpenStdin, ReadOnly: c.ReadOnly,
		Init: c.Init != nil && *c.Init, StopSignal: c.StopSignal, StopGrace: grace(t), Limits: limits(t),
		CapAdd: c.CapabilityAdd, CapDrop: c.CapabilityDrop, Sysctls: c.Sysctls, OomScoreAdj: int(c.OomScoreAdj),
		NetNS: namespace, LogPath: filepath.Join(w.filesDir(), "log"),
	}
	if slices.Equal(c.Command, []string{""}) { // Docker's way to remove the image's entry point
		out.Entrypoint, out.Args = c.Args, nil
		if len(c.Args) == 0 {
			out.Entrypoint = image.Cmd
		}
		if len(out.Entrypoint) == 0 {
			return out, errors.New("no command specified: an empty entrypoint requires a command")
		}
	}
	setPrivileges(&out, t)
	if !t.Standalone() {
		out.Env = append(out.Env, "SHOAL_TASK="+plan.TaskName(t), "SHOAL_NODE="+w.a.cfg.Hostname)
	}
	for _, e := range c.Env {
		out.Env = append(out.Env, x.expand(e))
	}
	out.Env = append(out.Env, api.GenericEnvironment(t.GenericResources)...)
	for _, u := range c.Ulimits {
		out.Ulimits = append(out.Ulimits, runtime.Ulimit{Name: u.Name, Soft: u.Soft, Hard: u.Hard})
	}
	w.a.cfg.setDefaults(&out, t)
	if w.isStandalone() {
		w.a.cfg.Standalone.Customize(out.ID, &out)
	}
	resolv, hosts, name, err := w.writeEtcFiles(t, hostname, out.Domainname)
	if err != nil {
		return out, fmt.Errorf("write the files of task %s: %w", t.ID, err)
	}
	// Customize may have chosen the files of another container.
	out.ResolvConf, out.Hosts, out.HostnameFile = cmp.Or(out.ResolvConf, resolv), cmp.Or(out.Hosts, hosts), name
	if err := addDevices(&out, t); err != nil {
		return out, err
	}
	if x.err != nil {
		return out, x.err
	}
	out.Files, err = x.files(out.Env)
	return out, err
}

// containerName returns the full name of a task's container.
func containerName(t *api.Task) string {
	if t.Standalone() {
		return t.Name
	}
	return plan.TaskName(t) + "." + t.ID
}

// labels returns the container's own labels and those that Docker's tools look for.
func (w *taskRunner) labels(t *api.Task) map[string]string {
	out := maps.Clone(t.Spec.ContainerSpec.Labels)
	if out == nil {
		out = map[string]string{}
	}
	if t.Standalone() {
		return out
	}
	out["com.docker.swarm.task"] = ""
	out[runtime.LabelTask] = t.ID
	out["com.docker.swarm.task.name"] = containerName(t)
	out["com.docker.swarm.node.id"] = w.a.cfg.Self.ID
	out[runtime.LabelServiceID] = t.ServiceID
	out[runtime.LabelServiceName] = t.ServiceName
	return out
}

// expander expands the templates that Docker allows in the hostname, environment and mounts of services. It keeps the
// first error.
type expander struct {
	w   *taskRunner
	t   *api.Task
	err error
}

func (x *expander) expand(text string) string {
	if x.t.Standalone() || !strings.Contains(text, "{{") {
		return text
	}
	out, err := x.values().Expand(text)
	if err != nil && x.err == nil {
		x.err = err
	}
	return out
}

func (x *expander) values() template.Values {
	slot := x.t.NodeID
	if x.t.Slot != 0 {
		slot = strconv.Itoa(x.t.Slot)
	}
	return template.Values{
		Service: template.Service{ID: x.t.ServiceID, Name: x.t.ServiceName, Labels: x.t.ServiceLabels},
		Node:    template.Node{ID: x.t.NodeID, Hostname: x.w.a.cfg.Hostname, Platform: platform},
		Task:    template.Task{ID: x.t.ID, Name: plan.TaskName(x.t) + "." + x.t.ID, Slot: slot},
	}
}

// hostsFile returns the content of the task's /etc/hosts.
func (w *taskRunner) hostsFile(t *api.Task, hostname string) string {
	var b strings.Builder
	b.WriteString(w.localHosts(t))
	for _, a := range w.a.withBridge(t).NetworksAttachments {
		if a.Network.Spec.Ingress {
			continue
		}
		for _, p := range w.a.cfg.Self.SupportedAddrs(a.Addresses) {
			fmt.Fprintf(&b, "%s\t%s\n", p.Addr(), hostname)
		}
	}
	for _, h := range t.Spec.ContainerSpec.Hosts { // "address name [alias…]" as hosts(5) has it
		b.WriteString(w.hostEntry(t, h) + "\n")
	}
	return b.String()
}

// endpoint returns the task's endpoint record, without its state.
func (w *taskRunner) endpoint(t *api.Task) endpoint.Value {
	x := expander{w: w, t: t} // if a template fails, container returns the error
	hostname := x.expand(t.Spec.ContainerSpec.Hostname)
	if int64(len(hostname)) > api.LimitName.Most {
		hostname = "" // container refuses it too; the record goes to every node, so it must stay small
	}
	v := endpoint.Value{
		ServiceID: t.ServiceID, ServiceName: t.ServiceName, TaskName: plan.TaskName(t),
		Slot: t.Slot, ContainerID: w.containerID(), Hostname: hostname, VTEP: w.a.cfg.Self.VTEP,
	}
	for _, p := range t.Ports {
		v.Ports = append(v.Ports, endpoint.Port{Name: p.Name, Protocol: string(p.Protocol), Port: uint16(p.TargetPort)})
	}
	for _, exposed := range w.local.Exposed {
		if p := (endpoint.Port{Protocol: "tcp", Port: exposed}); !slices.ContainsFunc(v.Ports,
			func(q endpoint.Port) bool { return q.Port == p.Port && q.Protocol == p.Protocol }) {
			v.Ports = append(v.Ports, p)
		}
	}
	for _, a := range t.NetworksAttachments {
		at := endpoint.Attachment{NetworkID: a.Network.ID, Aliases: aliases(t, a.Network)}
		for _, p := range plan.EnabledAddrs(t, w.a.cfg.Self.SupportedAddrs(a.Addresses)) {
			at.Addrs = append(at.Addrs, p.Addr())
		}
		// No other node has a local network.
		if len(at.Addrs) > 0 && !api.IsLocalNetwork(&a.Network) && !t.Withholds(a.Network.ID) {
			at.MAC = plan.MAC(at.Addrs[0])
			v.Attachments = append(v.Attachments, at)
		}
	}
	return v
}

func aliases(t *api.Task, n swarm.Network) []string {
	for _, c := range t.Spec.Networks {
		if c.Target == n.ID || c.Target == n.Spec.Name {
			return c.Aliases
		}
	}
	return nil
}

// setPrivileges sets what the container's programs may do beyond their user's rights, and what is kept of their output.
func setPrivileges(out *runtime.Container, t *api.Task) {
	if p := t.Spec.ContainerSpec.Privileges; p != nil {
		out.NoNewPrivileges = p.NoNewPrivileges
		out.SeccompUnconfined = p.Seccomp != nil && p.Seccomp.Mode == swarm.SeccompModeUnconfined
		out.AppArmorUnconfined = p.AppArmor != nil && p.AppArmor.Mode == swarm.AppArmorModeDisabled
	}
	out.LogLimits, _ = logopts.LimitsOf(t.Spec.LogDriver) // older services with invalid options get the default
}

// addDevices adds the devices of the service's label. Only admins can set the label, so nothing else may give a task a
// device. In particular, the node's default-runtime does not apply.
func addDevices(out *runtime.Container, t *api.Task) error {
	settings, problems := labels.Read(t.ServiceLabels)
	for _, p := range problems {
		if p.Label == labels.Devices { // a later release may accept more
			return api.Errorf(api.Invalid, "%w", p.Err)
		}
	}
	for _, d := range settings.Devices {
		switch d.Kind {
		case labels.DevicePath:
			out.NodeDevices = append(out.NodeDevices, d.Mapping)
		case labels.DeviceGPUs, labels.DeviceGPU:
			out.DeviceRequests = append(out.DeviceRequests, d.Request())
		case labels.DeviceRuntime:
			out.NVIDIARuntime = true
		default:
			names, err := d.Names(t.GenericResources)
			if err != nil {
				return api.Errorf(api.Invalid, "%w", err)
			}
			out.Devices = append(out.Devices, names...)
		}
	}
	return nil
}

func limits(t *api.Task) runtime.Limits {
	r := t.Spec.Resources
	if r == nil || r.Limits == nil {
		return runtime.Limits{}
	}
	memory := r.Limits.MemoryBytes
	if api.IsUI(t.ServiceLabels) && !cgroup.Supported().Memory {
		memory = 0 // Shoal sets this limit itself, and Raspberry Pi OS disables the controller
	}
	return runtime.Limits{
		NanoCPUs: r.Limits.NanoCPUs, MemoryBytes: memory, Pids: r.Limits.Pids, SwapBytes: r.SwapBytes,
	}
}

// hostEntry returns a line of the service, "address name [alias…]", as the task's /etc/hosts needs it: with an address
// of the task's node in place of api.HostGateway.
func (w *taskRunner) hostEntry(t *api.Task, line string) string {
	names, found := strings.CutPrefix(line, api.HostGateway+" ")
	if !found {
		return line
	}
	addr := w.a.cfg.Self.Gateway().Addr()
	if own := w.a.cfg.Network.GatewayAddr(t.ID); own.IsValid() { // the subnet may have changed since the agent started
		addr = plan.Self{GatewaySubnet: own}.Gateway().Addr()
	}
	if a := t.DefaultRoute(); a != nil && api.IsBridge(&a.Network) {
		addr = plan.GatewayOf(&a.Network, a.Addresses[0].Addr())
	} else if t.OnHost() {
		addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return addr.String() + " " + names
}

// Defaults are the node's settings for containers that do not choose for themselves.
type Defaults struct {
	Ulimits []runtime.Ulimit
	// Log is a log driver with its options, nil for the runtime's default.
	Log                   *swarm.Driver
	NoNewPrivileges, Init bool
}

// setDefaults sets what the task leaves to its node.
func (c Config) setDefaults(out *runtime.Container, t *api.Task) {
	if c.Defaults == nil {
		return
	}
	d := c.Defaults()
	for _, l := range d.Ulimits {
		if !slices.ContainsFunc(out.Ulimits, func(own runtime.Ulimit) bool { return own.Name == l.Name }) {
			out.Ulimits = append(out.Ulimits, l)
		}
	}
	out.NoNewPrivileges = out.NoNewPrivileges || d.NoNewPrivileges
	out.Init = out.Init || d.Init && t.Spec.ContainerSpec.Init == nil
	out.LogLimits, _ = logopts.LimitsOf(d.logDriver(t.Spec.LogDriver)) // both were checked
}

// logDriver returns the task's log driver. The node's options count where the task has the same driver and does not
// set them; those of what the node itself keeps count for every driver.
func (d Defaults) logDriver(own *swarm.Driver) *swarm.Driver {
	switch {
	case d.Log == nil:
		return own
	case own == nil:
		return d.Log
	}
	both := swarm.Driver{Name: cmp.Or(own.Name, d.Log.Name), Options: map[string]string{}}
	for name, value := range d.Log.Options {
		if both.Name == d.Log.Name || strings.HasPrefix(name, logopts.CachePrefix) {
			both.Options[name] = value
		}
	}
	maps.Copy(both.Options, own.Options)
	return &both
}

// As in Docker (moby, daemon/container_operations.go), a task in the node's own network has the node's hostname, and
// the machine's own /etc/hosts and resolv.conf.

// ownHostname returns the hostname of a task whose specification has none.
func (w *taskRunner) ownHostname(t *api.Task) string {
	if t.OnHost() {
		return w.a.cfg.Hostname
	}
	return w.containerID()[:12]
}

// localHosts returns the first lines of the task's /etc/hosts.
func (w *taskRunner) localHosts(t *api.Task) string {
	if t.OnHost() {
		if text := w.a.cfg.HostFiles.Hosts(); text != "" {
			return strings.TrimSuffix(text, "\n") + "\n"
		}
	}
	return "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
}
