package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// netnsDir is the directory in which ip netns keeps its namespaces.
const netnsDir = "/run/netns"

// run runs a program. An error contains its output.
func run(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// script runs commands one after the other. It splits them at blanks.
func script(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		if err := run(ctx, strings.Fields(line)...); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lab) lan() string { return l.cfg.Prefix + "-lan" }

// uplink returns the name of the machine's own link into the lab.
func (l *Lab) uplink() string { return l.cfg.Prefix + "-lab" }

// makeNetwork creates the namespaces of the bridge and of the hosts, their links, and the machine's own link.
func (l *Lab) makeNetwork(ctx context.Context) error {
	lan := l.lan()
	err := script(ctx,
		"ip netns add "+lan,
		"ip -n "+lan+" link set lo up",
		// Tests use the bridge as a router. Without its own MAC address, the address changes with the ports.
		"ip -n "+lan+" link add br0 address 02:00:00:00:00:fd type bridge",
		"ip -n "+lan+" link set br0 up",
	)
	if err != nil {
		return err
	}
	if err := l.makeHomes(ctx); err != nil {
		return err
	}
	for _, h := range l.Hosts() {
		if err := l.makeHostNetwork(ctx, h); err != nil {
			return err
		}
		if err := script(ctx, fmt.Sprintf("ip -n %s link set %s up", lan, h.Name)); err != nil {
			return err
		}
		if err := os.MkdirAll(h.Dir, 0o755); err != nil {
			return fmt.Errorf("make the directory of %s: %w", h.Name, err)
		}
	}
	return script(ctx,
		fmt.Sprintf("ip link add %s mtu 1500 type veth peer name root mtu 1500 netns %s", l.uplink(), lan),
		"ip -n "+lan+" link set root master br0 up",
		fmt.Sprintf("ip addr add %s/24 dev %s", l.Outside(), l.uplink()),
		fmt.Sprintf("ip addr add %s/64 dev %s nodad", l.Outside6(), l.uplink()),
		"ip link set "+l.uplink()+" up",
	)
}

// makeHostNetwork creates a host's namespace. Its link is down at the bridge.
func (l *Lab) makeHostNetwork(ctx context.Context, h Host) error {
	lines := []string{
		"ip netns add " + h.Namespace,
		"ip -n " + h.Namespace + " link set lo up",
		fmt.Sprintf("ip -n %s link add %s mtu 1500 type veth peer name eth0 mtu 1500 netns %s", l.lan(), h.Name,
			h.Namespace),
		fmt.Sprintf("ip -n %s link set %s master %s", l.lan(), h.Name, h.bridge()),
		fmt.Sprintf("ip -n %s addr add %s/24 dev eth0", h.Namespace, h.Address),
		"ip -n " + h.Namespace + " link set eth0 up",
	}
	via := homeAddress(gateway)
	if h.NAT == Public {
		via = l.address(gateway)
		lines = append(lines, fmt.Sprintf("ip -n %s addr add %s/64 dev eth0 nodad", h.Namespace, h.Address6))
	}
	if len(l.cfg.NAT) > 0 {
		lines = append(lines, fmt.Sprintf("ip -n %s route add default via %s", h.Namespace, via))
	}
	return script(ctx, lines...)
}

// setLink sets a host's links up or down at the bridges.
func (l *Lab) setLink(ctx context.Context, h Host, state string) error {
	if l.cfg.Router {
		if err := script(ctx, fmt.Sprintf("ip -n %s link set %s %s", l.clientSwitch(), h.Name, state)); err != nil {
			return err
		}
	}
	return script(ctx, fmt.Sprintf("ip -n %s link set %s %s", l.lan(), h.Name, state))
}

// removeNetwork removes the links and namespaces that exist.
func (l *Lab) removeNetwork(ctx context.Context) error {
	var errs []error
	if _, err := os.Stat("/sys/class/net/" + l.uplink()); err == nil {
		errs = append(errs, script(ctx, "ip link del "+l.uplink()))
	}
	for _, name := range l.namespaces() {
		if _, err := os.Stat(filepath.Join(netnsDir, name)); err == nil {
			errs = append(errs, script(ctx, "ip netns del "+name))
		}
	}
	return errors.Join(errs...)
}

// namespaces returns the names of all network namespaces of the lab.
func (l *Lab) namespaces() []string {
	names := []string{l.lan()}
	if l.cfg.Router {
		names = append(names, l.clientSwitch(), l.Router().Namespace, l.RoutedClient().Namespace)
	}
	for _, h := range l.Hosts() {
		names = append(names, h.Namespace)
	}
	for _, h := range l.homes() {
		for _, router := range l.natRouters(h) {
			names = append(names, router.Namespace)
		}
	}
	return names
}

// Command returns a command that runs in the host's network with the machine's files. It keeps the machine's mounts,
// because a remounted /sys would hide the cgroups.
func (h Host) Command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(
		ctx,
		"nsenter",
		append([]string{"--net=" + h.NamespacePath(), "--"}, args...)...)
}

// LANCommand returns a command that runs beside the bridge between the hosts, where each one's link has its name.
func (l *Lab) LANCommand(ctx context.Context, args ...string) *exec.Cmd {
	return Host{Namespace: l.lan()}.Command(ctx, args...)
}
