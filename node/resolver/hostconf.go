package resolver

import (
	"os"
	"sync"
	"time"

	"shoal/dns/resolvconf"
	"shoal/dns/server"
)

// hostConf watches the host's resolv.conf for the name servers to forward to.
type hostConf struct {
	server *server.Server

	mu      sync.Mutex
	path    string
	changed time.Time
}

func newMachine(s *server.Server) *hostConf { return &hostConf{server: s} }

// use switches to another file, unless the path is the same or "".
func (m *hostConf) use(path string) {
	m.mu.Lock()
	if path != "" && path != m.path {
		m.path, m.changed = path, time.Time{}
	}
	m.mu.Unlock()
	m.reload()
}

// reload reads the file if it has changed. A missing file counts as an empty one (resolv.conf(5)).
func (m *hostConf) reload() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.path == "" {
		return
	}
	info, err := os.Stat(m.path)
	if err == nil && info.ModTime().Equal(m.changed) {
		return
	}
	var text []byte
	if err == nil {
		text, err = os.ReadFile(m.path)
		m.changed = info.ModTime()
	}
	if err != nil && !os.IsNotExist(err) {
		return // keep the old list
	}
	m.server.SetUpstreams(resolvconf.Parse(string(text)).Targets())
}
