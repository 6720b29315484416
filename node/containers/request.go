package containers

import (
	"math"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/api/validate"
	"shoal/node/runtime"
)

// Request is a client's request for a container.
type Request struct {
	Name   string // "" for a generated name
	Spec   swarm.ContainerSpec
	Limits *swarm.ResourceRequirements
	// LogDriver says what is kept of the container's output, nil for the node's default.
	LogDriver *swarm.Driver `json:",omitempty"`
	Networks  []Network
	// AutoRemove removes the container when it has exited. StdinOnce closes its standard input when the input of the
	// first client ends.
	AutoRemove, StdinOnce bool
	// Config and Host are what the client sent, for docker inspect.
	Config *container.Config
	Host   *container.HostConfig
}

// NewRequest validates and converts the request of docker create.
func NewRequest(name string, req container.CreateRequest) (w Request, err error) {
	if err := copyOfTask(name, &req); err != nil {
		return w, err
	}
	if req.Config == nil || req.Config.Image == "" {
		return w, api.Errorf(api.Invalid, "config cannot be empty in order to create a container")
	}
	if req.HostConfig == nil {
		req.HostConfig = &container.HostConfig{}
	}
	if err := checkSupported(req.Config, req.HostConfig); err != nil {
		return w, err
	}
	if err := checkRestartPolicy(req.HostConfig); err != nil {
		return w, err
	}
	if err := checkLimits(req.HostConfig); err != nil {
		return w, err
	}
	if err := api.LimitOOMScore.Check("--oom-score-adj", int64(req.HostConfig.OomScoreAdj)); err != nil {
		return w, err
	}
	w = Request{
		Name: strings.TrimPrefix(name, "/"), AutoRemove: req.HostConfig.AutoRemove, StdinOnce: req.Config.StdinOnce,
		Config: req.Config, Host: req.HostConfig, Limits: limitsOf(req.HostConfig),
	}
	if l := req.HostConfig.LogConfig; l.Type != "" || len(l.Config) > 0 {
		w.LogDriver = &swarm.Driver{Name: l.Type, Options: l.Config}
	}
	if _, err = logopts.LimitsOf(w.LogDriver); err != nil {
		return w, err
	}
	if w.Networks, err = networksOf(req); err != nil {
		return w, err
	}
	w.Spec = specOf(req.Config, req.HostConfig)
	if err := validate.WorkingDir(w.Spec.Dir); err != nil {
		return w, err
	}
	if w.Spec.Privileges, err = privilegesOf(req.HostConfig.SecurityOpt); err != nil {
		return w, err
	}
	if req.HostConfig.Privileged {
		makePrivileged(&w.Spec)
	}
	if w.Spec.Command, w.Spec.Args, err = programOf(req.Config); err != nil {
		return w, err
	}
	if w.Spec.Mounts, err = mountsOf(req.Config, req.HostConfig); err != nil {
		return w, err
	}
	if err := w.checkOptions(); err != nil {
		return w, err
	}
	w.Spec.Hosts, err = hostsOf(req.HostConfig.ExtraHosts)
	return w, err
}

// ApplyImage completes and validates the parts of the request that depend on its image.
func (w *Request) ApplyImage(image runtime.Image) (err error) {
	if c := w.Config; c.Entrypoint != nil && len(c.Entrypoint) == 0 {
		if w.Spec.Command, err = commandWithoutEntrypoint(c.Cmd, image.Cmd); err != nil {
			return err
		}
		w.Spec.Args = nil
	}
	return checkLabels(ownLabels(w.Config.Labels, image.Labels))
}

// Warnings describes the options that have no effect but are too common to reject. It never returns nil.
func (w *Request) Warnings() []string {
	h, warnings := w.Host, []string{}
	ownShm := h.IpcMode.IsEmpty() || h.IpcMode.IsPrivate() || h.IpcMode.IsShareable()
	if !ownShm && h.ShmSize != 0 && h.ShmSize != runtime.DefaultShmBytes {
		warnings = append(warnings, "--shm-size has no effect: with --ipc "+string(h.IpcMode)+" the container has no "+
			"/dev/shm of its own")
	}
	return append(append(warnings, networkWarnings(h)...), endpointWarnings(w.Networks)...)
}

func specOf(c *container.Config, h *container.HostConfig) swarm.ContainerSpec {
	grace := api.DefaultStopGrace
	switch {
	case c.StopTimeout != nil && *c.StopTimeout >= 0:
		grace = time.Duration(*c.StopTimeout) * time.Second
	case c.StopTimeout != nil:
		grace = math.MaxInt64 // no limit
	}
	spec := swarm.ContainerSpec{
		Image: c.Image, Labels: c.Labels, Hostname: c.Hostname, Env: c.Env, Dir: c.WorkingDir,
		User: c.User, Groups: h.GroupAdd,
		StopSignal: c.StopSignal, TTY: c.Tty, OpenStdin: c.OpenStdin,
		ReadOnly: h.ReadonlyRootfs, StopGracePeriod: &grace,
		Init: h.Init, Sysctls: h.Sysctls, CapabilityAdd: h.CapAdd,
		CapabilityDrop: h.CapDrop, OomScoreAdj: int64(h.OomScoreAdj),
		Ulimits: h.Ulimits,
	}
	if len(h.DNS)+len(h.DNSSearch)+len(h.DNSOptions) > 0 {
		spec.DNSConfig = &swarm.DNSConfig{Nameservers: h.DNS, Search: h.DNSSearch, Options: h.DNSOptions}
	}
	return spec
}

// programOf splits the command as the runtime expects it: an entry point replaces that of the image, and an empty one
// removes it.
func programOf(c *container.Config) (entrypoint, args []string, err error) {
	if len(c.Entrypoint) != 1 || c.Entrypoint[0] != "" {
		return c.Entrypoint, c.Cmd, nil
	}
	if len(c.Cmd) == 0 {
		return nil, nil, api.Errorf(api.Invalid, "no command specified")
	}
	return c.Cmd, nil, nil
}

// commandWithoutEntrypoint returns the command for the entry point [], which Compose sends. Unlike [""], it keeps the
// image's command.
func commandWithoutEntrypoint(own, ofImage []string) ([]string, error) {
	if len(own) > 0 {
		return own, nil
	}
	if len(ofImage) == 0 {
		return nil, api.Errorf(api.Invalid, "no command specified")
	}
	return ofImage, nil
}

// hostsOf converts name:address to lines of /etc/hosts.
func hostsOf(extra []string) (lines []string, err error) {
	for _, e := range extra {
		name, addr, ok := strings.Cut(e, ":")
		if !ok || name == "" || addr == "" {
			return nil, api.Errorf(api.Invalid, "bad format for add-host: %q", e)
		}
		lines = append(lines, addr+" "+name)
	}
	return lines, nil
}
