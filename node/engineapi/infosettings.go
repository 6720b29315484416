package engineapi

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/registry"

	"shoal/node/settings"
)

// dockerIndex is the name of Docker's own registry in registry.ServiceConfig.
const dockerIndex = "docker.io"

// registryConfig returns how the node reaches registries, in the form of `docker info`.
func registryConfig(s settings.Reloadable) *registry.ServiceConfig {
	mirrors := append([]string{}, s.RegistryMirrors...) // clients loop over it, also if it is empty
	out := &registry.ServiceConfig{
		Mirrors: mirrors,
		InsecureRegistryCIDRs: []netip.Prefix{ // always, as in Docker
			netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("127.0.0.0/8"),
		},
		IndexConfigs: map[string]*registry.IndexInfo{
			dockerIndex: {Name: dockerIndex, Mirrors: mirrors, Secure: true, Official: true},
		},
	}
	for _, entry := range s.InsecureRegistries {
		if prefix, err := netip.ParsePrefix(entry); err == nil {
			out.InsecureRegistryCIDRs = append(out.InsecureRegistryCIDRs, prefix)
			continue
		}
		out.IndexConfigs[entry] = &registry.IndexInfo{Name: entry, Mirrors: []string{}}
	}
	return out
}

// engineLabels returns the labels as a sorted list of key=value.
func engineLabels(labels map[string]string) []string {
	list := []string{}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		list = append(list, key+"="+labels[key])
	}
	return list
}

// logDriver returns the name of the log driver of tasks that name none.
func logDriver(s settings.Reloadable) string {
	if s.Log == nil {
		return "json-file"
	}
	return s.Log.Name
}
