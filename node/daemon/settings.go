package daemon

import (
	"maps"
	goruntime "runtime"

	"shoal/node/agent"
	"shoal/node/runtime"
	"shoal/node/runtime/containerd"
	"shoal/node/settings"
)

// complete sets the defaults of optional fields.
func (c *Config) complete() {
	if c.Settings == nil {
		c.Settings = func() settings.Reloadable { return settings.Reloadable{} }
	}
}

func registriesOf(s settings.Reloadable) containerd.Registries {
	return containerd.Registries{
		Mirrors: s.RegistryMirrors, Insecure: s.InsecureRegistries, MaxDownloads: s.MaxDownloads,
	}
}

// engineLabels adds the labels that the node sets itself to those of its settings.
func (d *Daemon) engineLabels(own map[string]string) map[string]string {
	labels := map[string]string{"shoal.balancer": d.host.Balancer.Name(), "shoal.go": goruntime.Version()}
	maps.Copy(labels, own)
	return labels
}

// defaults returns the node's settings for containers that do not choose for themselves.
func (d *Daemon) defaults() agent.Defaults {
	s := d.cfg.Settings()
	out := agent.Defaults{Log: s.Log, NoNewPrivileges: s.NoNewPrivileges, Init: s.Init}
	for _, l := range s.Ulimits {
		out.Ulimits = append(out.Ulimits, runtime.Ulimit{Name: l.Name, Soft: l.Soft, Hard: l.Hard})
	}
	return out
}
