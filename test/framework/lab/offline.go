package lab

// closedProxy is an address at which nothing listens.
const closedProxy = "http://127.0.0.1:1"

// localDestinations are the private and documentation addresses and domains, which tests use for their own servers.
const localDestinations = "10.0.0.0/8,100.64.0.0/10,169.254.0.0/16,172.16.0.0/12,192.168.0.0/16,fc00::/7," +
	"192.0.2.0/24,198.18.0.0/15,198.51.100.0/24,203.0.113.0/24,2001:db8::/32,.test,.example,.example.com"

// OfflineEnv returns the environment variables that keep a daemon away from public registries and other public HTTP
// services. Such a request fails immediately at a closed proxy, without a DNS query, whatever routes a test gives the
// host. The variables also apply to released daemons and to dockerd, and they override the machine's own proxy.
func OfflineEnv() []string {
	return []string{"HTTP_PROXY=" + closedProxy, "HTTPS_PROXY=" + closedProxy, "NO_PROXY=" + localDestinations}
}
