package engineapi

import (
	"maps"
	"os"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/node/containers"
)

// checkEndpointOptions rejects sysctls of an interface that the kernel does not have.
func checkEndpointOptions(options map[string]string) error {
	sysctls, err := api.EndpointSysctls(options, "lo")
	for _, key := range slices.Sorted(maps.Keys(sysctls)) {
		if _, err := os.Stat("/proc/sys/" + strings.ReplaceAll(key, ".", "/")); err != nil {
			return api.Errorf(api.Invalid, "driver option %s: this kernel has no sysctl %s", api.EndpointSysctlsOption,
				strings.Replace(key, ".lo.", ".IFNAME.", 1))
		}
	}
	return err
}

// endpointWarnings names the driver options that have no effect. Docker stores and ignores them too.
func endpointWarnings(networks []containers.Network) (warnings []string) {
	for _, n := range networks {
		for _, name := range slices.Sorted(maps.Keys(n.DriverOpts)) {
			if name != api.InterfaceNameOption && name != api.EndpointSysctlsOption {
				warnings = append(warnings, "driver option "+name+" on network "+n.Target+" has no effect")
			}
		}
	}
	return warnings
}
