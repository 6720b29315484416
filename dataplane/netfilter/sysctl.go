package netfilter

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netlink"
	vns "github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Sysctl sets one value below /proc/sys in the namespace. key is the path, such as "net/ipv4/ip_forward". Sysctl
// reports whether the value was different before.
func Sysctl(namespace, key, value string) (changed bool, err error) {
	err = netns.Do(namespace, func() error {
		file := filepath.Join("/proc/sys", key)
		have, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if strings.TrimSpace(string(have)) == value {
			return nil
		}
		changed = true
		return os.WriteFile(file, []byte(value), 0o644)
	})
	if err != nil {
		return false, fmt.Errorf("set sysctl %s to %s in namespace %q: %w", key, value, namespace, err)
	}
	return changed, nil
}

// loopbackMetric is the metric of the routes that RouteLocal adds, above those of the kernel's own routes.
const loopbackMetric = 4096

// RouteLocal lets the link that leads to an address carry flows that a process of the namespace opened to 127.0.0.0/8
// or, if the address is IPv6, to ::1. IPv6 has no setting for this: a packet for ::1 must be routed by the link that
// it came in by, so RouteLocal adds a route for this link. The kernel drops packets for ::1 from other hosts before
// it looks at routes. RouteLocal returns the command for the sysctl if it has changed it.
func RouteLocal(namespace string, to netip.Addr) (change string, err error) {
	h, link, err := linkTo(namespace, to)
	if err != nil {
		return "", err
	}
	defer h.Close()
	if to.Is6() {
		return "", routeLoopback(h, namespace, link.Index)
	}
	if changed, err := Sysctl(namespace, localnetKey(link), "1"); !changed {
		return "", err
	}
	return localnetCommand(link), nil
}

// RouteLocalChange returns the change that RouteLocal would return, and changes nothing.
func RouteLocalChange(namespace string, to netip.Addr) (change string, err error) {
	if to.Is6() {
		return "", nil
	}
	h, link, err := linkTo(namespace, to)
	if err != nil {
		return "", err
	}
	h.Close()
	err = netns.Do(namespace, func() error {
		value, err := os.ReadFile(filepath.Join("/proc/sys", localnetKey(link)))
		if err == nil && strings.TrimSpace(string(value)) != "1" {
			change = localnetCommand(link)
		}
		return err
	})
	return change, err
}

func localnetKey(link *netlink.LinkAttrs) string {
	return "net/ipv4/conf/" + link.Name + "/route_localnet"
}

func localnetCommand(link *netlink.LinkAttrs) string { return "sysctl -w " + localnetKey(link) + "=1" }

// linkTo returns the link that leads to an address, and a handle that the caller must close.
func linkTo(namespace string, to netip.Addr) (*netlink.Handle, *netlink.LinkAttrs, error) {
	h, err := routing(namespace)
	if err != nil {
		return nil, nil, err
	}
	routes, err := h.RouteGet(to.AsSlice())
	if err == nil && len(routes) == 0 {
		err = unix.ENETUNREACH
	}
	var link netlink.Link
	if err == nil {
		link, err = h.LinkByIndex(routes[0].LinkIndex)
	}
	if err != nil {
		h.Close()
		return nil, nil, fmt.Errorf("find the route to %s in namespace %q: %w", to, namespace, err)
	}
	return h, link.Attrs(), nil
}

// routeLoopback adds a route to ::1 by the link, unless it exists.
func routeLoopback(h *netlink.Handle, namespace string, link int) error {
	route := &netlink.Route{
		Dst:       &net.IPNet{IP: net.IPv6loopback, Mask: net.CIDRMask(128, 128)},
		LinkIndex: link, Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Priority: loopbackMetric,
		Protocol: unix.RTPROT_STATIC,
	}
	// Appended, because the routes of several links have the same destination and metric.
	if err := h.RouteAppend(route); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("route ::1 to link %d in namespace %q: %w", link, namespace, err)
	}
	return nil
}

// routing opens rtnetlink in a namespace.
func routing(namespace string) (*netlink.Handle, error) {
	if namespace == "" {
		return netlink.NewHandle(unix.NETLINK_ROUTE)
	}
	f, err := os.Open(namespace)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	defer f.Close()
	h, err := netlink.NewHandleAt(vns.NsHandle(f.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink in namespace %q: %w", namespace, err)
	}
	return h, nil
}
