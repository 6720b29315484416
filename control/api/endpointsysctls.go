package api

import (
	"regexp"
	"strings"
)

// EndpointSysctlsOption is the driver option that sets sysctls of a standalone container's interface on one network.
// Its value is a list such as net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.conf.IFNAME.disable_ipv6=1.
const EndpointSysctlsOption = "com.docker.network.endpoint.sysctls"

var endpointSysctl = regexp.MustCompile(`^(net\.(?:ipv4|ipv6|mpls)\.(?:conf|neigh)\.)(?i:IFNAME)(\.\w+)=([\w:. -]+)$`)

// EndpointSysctls returns the sysctls in an endpoint's driver options, with the interface's name in their keys.
func EndpointSysctls(options map[string]string, iface string) (map[string]string, error) {
	list := strings.TrimSpace(options[EndpointSysctlsOption])
	if list == "" {
		return nil, nil
	}
	sysctls := map[string]string{}
	for entry := range strings.SplitSeq(list, ",") {
		m := endpointSysctl.FindStringSubmatch(strings.TrimSpace(entry))
		if m == nil {
			return nil, Errorf(Invalid, "driver option %s: invalid interface sysctl %.100q: use the form "+
				"net.ipv4.conf.IFNAME.log_martians=1", EndpointSysctlsOption, entry)
		}
		sysctls[m[1]+iface+m[2]] = m[3]
	}
	return sysctls, nil
}
