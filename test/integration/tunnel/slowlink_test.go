//go:build lab

package tunnel

import (
	"fmt"
	"os/exec"
	"time"

	"shoal/test/framework/lab"
)

// worksOnSlowLink gives the manager's home a round trip above the dial timeouts for a LAN. The sudden delay looks like
// an outage at first, so the step waits for the recovery, which never occurs with fixed timeouts.
func (c *cluster) worksOnSlowLink(manager, entry lab.Host) {
	c.sh(entry, "iptables -A ufw-user-input -p tcp --dport 443 -j ACCEPT")
	c.netctl(manager,
		"service update -d --label-add shoal.http.host=site.test --label-add shoal.http.tls=internal site")
	responds := func() error {
		_, err := output(exec.CommandContext(c.Context(), "curl", "-fksS", "--fail-early", "--noproxy", "*",
			"--max-time", "15", "--resolve", "site.test:443:"+entry.Public.String(),
			"https://site.test", fmt.Sprintf("http://%s:8080", entry.Public)))
		return err
	}
	c.eventually("responses on the fast link", responds)
	c.must(c.lab.ShapeLink(c.Context(), manager, lab.Link{Delay: 1050 * time.Millisecond}))
	start := time.Now()
	// The restart replaces all connections, and discards the node's measurements.
	c.must(c.lab.StopDaemon(c.Context(), entry), c.lab.StartDaemon(c.Context(), entry))
	c.netctl(manager, create+"--name late --constraint node.hostname=="+entry.Name+image)
	c.measure("responses on the slow link", start, responds)
	c.measure("a new task", start, func() error {
		_, err := lab.Running(c.Context(), manager, "late", 1)
		return err
	})
}
