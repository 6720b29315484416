package daemon

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/dns/resolvconf"
	"shoal/dns/server"
	"shoal/node/resolver"
)

// hostFiles implements agent.HostFiles.
type hostFiles struct {
	resolvFile                   // the host's resolv.conf
	resolved   resolvFile        // the file resolvedUpstreams
	dns        resolvconf.Config // replaces the file's settings for tasks without DNS settings of their own
}

func newHostFiles(resolvConf string, dns resolvconf.Config) *hostFiles {
	return &hostFiles{resolvFile: resolvFile{path: resolvConf}, resolved: resolvFile{path: resolvedUpstreams}, dns: dns}
}

// resolvFile caches a file in the format of resolv.conf until the file changes.
type resolvFile struct {
	path string

	mu      sync.Mutex
	changed time.Time
	checked time.Time
	text    string
	conf    resolvconf.Config
}

// read returns the file's content. If the file cannot be read, it returns the last content.
func (h *resolvFile) read() (conf resolvconf.Config, text string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.checked = time.Now()
	info, err := os.Stat(h.path)
	if err != nil || info.ModTime().Equal(h.changed) {
		return h.conf, h.text
	}
	if raw, err := os.ReadFile(h.path); err == nil {
		h.text, h.changed = string(raw), info.ModTime()
		h.conf = resolvconf.Parse(h.text)
	}
	return h.conf, h.text
}

// How long a caller trusts the last check of the file.
const (
	// maxAgeForTasks covers the tasks of one network update.
	maxAgeForTasks = 50 * time.Millisecond
	// maxAgeForReports covers several heartbeats.
	maxAgeForReports = 5 * time.Second
)

// readRecent returns the file's settings. It checks the file only if the last check is older than maxAge.
func (h *resolvFile) readRecent(maxAge time.Duration) resolvconf.Config {
	h.mu.Lock()
	conf, recent := h.conf, time.Since(h.checked) < maxAge
	h.mu.Unlock()
	if !recent {
		conf, _ = h.read()
	}
	return conf
}

// resolvedUpstreams is the file in which systemd-resolved lists the servers behind its local stub.
const resolvedUpstreams = "/run/systemd/resolve/resolv.conf"

// upstreams returns the host's DNS servers that the tasks of other nodes can reach through this node.
func (h *hostFiles) upstreams() (out []netip.Addr) {
	conf := h.readRecent(maxAgeForReports)
	if slices.Contains(conf.Servers, netip.AddrFrom4([4]byte{127, 0, 0, 53})) {
		if behind := h.resolved.readRecent(maxAgeForReports); len(behind.Servers) > 0 {
			conf = behind
		}
	}
	for _, server := range conf.Targets() {
		if server.Addr().IsGlobalUnicast() || server.Addr().Is4() && server.Addr().IsLinkLocalUnicast() {
			out = append(out, server.Addr())
		}
	}
	return out
}

// ownDNS returns the task's DNS settings. Each list that the task does not set comes from the daemon's options.
func (h *hostFiles) ownDNS(t *api.Task) resolvconf.Config {
	out := h.dns
	if c := t.Spec.ContainerSpec; c != nil && c.DNSConfig != nil {
		task := c.DNSConfig
		if len(task.Nameservers) > 0 {
			out.Servers = task.Nameservers
		}
		if len(task.Search) > 0 {
			out.Search = task.Search
		}
		if len(task.Options) > 0 {
			out.Options = task.Options
		}
	}
	return out
}

// ResolvConf implements agent.HostFiles. The file has the node's name server for tasks, and the search list and options
// of the task or of the host. A task on the host's network cannot reach that name server, so it gets the host's
// settings.
func (h *hostFiles) ResolvConf(t *api.Task) string {
	if t.OnHost() {
		return h.hostResolvConf(t)
	}
	machine, _ := h.read()
	return resolvconf.Merge(h.ownDNS(t), machine).Render()
}

// hostResolvConf returns the host's file, unchanged or merged with the task's settings.
func (h *hostFiles) hostResolvConf(t *api.Task) string {
	own := h.ownDNS(t)
	machine, text := h.read()
	if len(own.Servers)+len(own.Search)+len(own.Options) == 0 {
		return text
	}
	return resolvconf.Merge(own, machine).RenderDirect()
}

// Hosts implements agent.HostFiles.
func (*hostFiles) Hosts() string {
	raw, err := os.ReadFile("/etc/hosts")
	if err != nil {
		return ""
	}
	return string(raw)
}

// dnsSettings returns how the name server answers a task. The name server's own address is removed from the servers to
// forward to.
func (h *hostFiles) dnsSettings(t *api.Task) server.Task {
	own := h.ownDNS(t)
	ndots, _ := resolvconf.Merge(own, h.readRecent(maxAgeForTasks)).Ndots()
	others := slices.DeleteFunc(slices.Clone(own.Servers),
		func(a netip.Addr) bool { return a == resolvconf.NameServer })
	return server.Task{
		Servers: resolvconf.Targets(others), DomainNeeded: ndots > 0,
		NoMachineServers: len(own.Servers) > 0 && len(others) == 0,
	}
}

// startNames adopts or starts the process of the tasks' name server.
func startNames(cfg Config) (*resolver.Client, error) {
	return resolver.Start(resolver.Config{
		Dir: filepath.Join(cfg.ExecDir, resolver.Command), Program: "/proc/self/exe",
		ResolvConf: cfg.ResolvConf, Logger: cfg.Logger,
	})
}
