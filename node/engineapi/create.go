package engineapi

import (
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/node/containers"
)

func (a *API) createContainer(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	req, err := readCreate(r)
	if err != nil {
		return err
	}
	name := r.URL.Query().Get("name")
	if err := copyOfTask(name, &req); err != nil {
		return err
	}
	warnings := networkWarnings(req.HostConfig)
	desired, err := requestOf(name, req)
	if err != nil {
		return err
	}
	warnings = append(warnings, endpointWarnings(desired.Networks)...)
	image, err := a.imageFor(r, desired.Spec.Image)
	if err != nil {
		return err
	}
	if req.Entrypoint != nil && len(req.Entrypoint) == 0 {
		if desired.Spec.Command, err = commandWithoutEntrypoint(req.Cmd, image.Cmd); err != nil {
			return err
		}
		desired.Spec.Args = nil
	}
	warnings = append(warnings, platformWarnings(r, image)...)
	if err := validate.ForeignLabels("container outside services", ownLabels(req.Labels, image.Labels)); err != nil {
		return err
	}
	if err := a.useOthers(r.Context(), &desired); err != nil {
		return err
	}
	id, err := a.cfg.Serviceless.Create(r.Context(), desired)
	if err != nil {
		return err
	}
	if warning := a.cfg.Serviceless.PortsWarning(id); warning != "" {
		warnings = append(warnings, warning)
	}
	return wire.WriteJSON(w, http.StatusCreated, container.CreateResponse{
		ID: id, Warnings: append(warningsOf(desired.Host), warnings...),
	})
}

// requestOf converts a client's request, or returns why it is refused.
func requestOf(name string, req container.CreateRequest) (w containers.Request, err error) {
	if req.Config == nil || req.Config.Image == "" {
		return w, api.Errorf(api.Invalid, "config cannot be empty in order to create a container")
	}
	if req.HostConfig == nil {
		req.HostConfig = &container.HostConfig{}
	}
	if err := checkSupported(req.Config, req.HostConfig); err != nil {
		return w, err
	}
	if err := containers.CheckRestartPolicy(req.HostConfig); err != nil {
		return w, err
	}
	if err := containers.CheckLimits(req.HostConfig); err != nil {
		return w, err
	}
	if err := api.LimitOOMScore.Check("--oom-score-adj", int64(req.HostConfig.OomScoreAdj)); err != nil {
		return w, err
	}
	w = containers.Request{
		Name: strings.TrimPrefix(name, "/"), AutoRemove: req.HostConfig.AutoRemove, StdinOnce: req.Config.StdinOnce,
		Config: req.Config, Host: req.HostConfig, Limits: containers.LimitsOf(req.HostConfig),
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
	if err := w.CheckOptions(); err != nil {
		return w, err
	}
	w.Spec.Hosts, err = hostsOf(req.HostConfig.ExtraHosts)
	return w, err
}

// warningsOf returns what has no effect in a request, and is too common to be refused. It is never nil.
func warningsOf(h *container.HostConfig) []string {
	ownShm := h.IpcMode.IsEmpty() || h.IpcMode.IsPrivate() || h.IpcMode.IsShareable()
	if !ownShm && h.ShmSize != 0 && h.ShmSize != shmSize {
		return []string{"--shm-size has no effect: with --ipc " + string(h.IpcMode) + " the container has no " +
			"/dev/shm of its own"}
	}
	return []string{}
}

// setsNetwork reports whether one of the sysctls belongs to the network namespace.
func setsNetwork(sysctls map[string]string) bool {
	for key := range sysctls {
		if strings.HasPrefix(key, "net.") || strings.HasPrefix(key, "net/") {
			return true
		}
	}
	return false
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
