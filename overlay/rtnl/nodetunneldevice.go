package rtnl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal/overlay/nodetunnel"
	"shoal/overlay/wireguard"
)

// UserspaceWireGuard is the program that provides the tunnel interface if the kernel has no WireGuard.
const UserspaceWireGuard = "wireguard-go"

// userspaceTimeout limits the time until wireguard-go has moved to the background.
const userspaceTimeout = 10 * time.Second

func addTunnelLink(l nodetunnel.Link) (netlink.Link, error) {
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs(l.Name, l.MTU)})
	if errors.Is(err, unix.EOPNOTSUPP) {
		if err = startUserspace(l.Name); err != nil {
			err = fmt.Errorf("%w, and %s failed: %w", ErrNoWireGuard, UserspaceWireGuard, err)
		}
	}
	if err != nil {
		return nil, err
	}
	return netlink.LinkByName(l.Name)
}

// userspaceName returns the name under which wireguard-go knows the interface. It is unique to the network namespace,
// because all namespaces share the directory of the control sockets.
func userspaceName() (string, error) {
	var ns unix.Stat_t
	err := unix.Stat("/proc/thread-self/ns/net", &ns)
	return fmt.Sprintf("shoal%x", uint32(ns.Ino)), err
}

// startUserspace starts wireguard-go, which outlives this process, and renames its interface.
func startUserspace(name string) error {
	unique, err := userspaceName()
	if err != nil {
		return err
	}
	link, err := netlink.LinkByName(unique) // exists if the previous attempt was interrupted
	if err != nil {
		ctx, cancel := context.WithTimeout(context.Background(), userspaceTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, UserspaceWireGuard, unique)
		cmd.Env, cmd.SysProcAttr = []string{"PATH=" + os.Getenv("PATH")}, &syscall.SysProcAttr{Setsid: true}
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%w: check that it is installed and that /dev/net/tun exists", err)
		}
		if link, err = netlink.LinkByName(unique); err != nil {
			return err
		}
	}
	// The background process reads the interface's name when it starts, and responds only after that.
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	_, err = client.Device(unique)
	if err = errors.Join(err, client.Close()); err != nil {
		return errors.Join(err, netlink.LinkDel(link))
	}
	// It keeps using that name to read the MTU.
	return errors.Join(netlink.LinkSetName(link, name), netlink.LinkAddAltName(link, unique))
}

// TunnelDevice reads and changes the WireGuard settings of the interface that EnsureNodeTunnel has created.
type TunnelDevice struct {
	client *wgctrl.Client
	name   string
}

// OpenTunnelDevice opens the interface with a name. The caller closes the device.
func OpenTunnelDevice(name string) (*TunnelDevice, error) {
	link, err := netlink.LinkByName(name)
	if err == nil && link.Type() != "wireguard" {
		name, err = userspaceName()
	}
	if err != nil {
		return nil, fmt.Errorf("find the WireGuard interface: %w", err)
	}
	client, err := wgctrl.New()
	if err != nil {
		return nil, fmt.Errorf("connect to WireGuard: %w", err)
	}
	return &TunnelDevice{client, name}, nil
}

// Close leaves the interface as it is.
func (d *TunnelDevice) Close() error { return d.client.Close() }

// Entries returns the peer entries. It first sets the private key and the port if they differ.
func (d *TunnelDevice) Entries(l nodetunnel.Link) (nodetunnel.Entries, error) {
	device, err := d.client.Device(d.name)
	if err != nil {
		return nil, fmt.Errorf("read interface %s: %w", l.Name, err)
	}
	key, port := wgtypes.Key(l.Private.Reveal()), int(l.Port)
	key[0], key[31] = key[0]&248, key[31]&127|64 // WireGuard stores the clamped key (RFC 7748)
	if device.PrivateKey != key || device.ListenPort != port {
		if err := d.client.ConfigureDevice(d.name, wgtypes.Config{PrivateKey: &key, ListenPort: &port}); err != nil {
			return nil, fmt.Errorf("listen on %d/udp: %w: check that no other process uses the port", port, err)
		}
	}
	out := nodetunnel.Entries{}
	for _, p := range device.Peers {
		entry := nodetunnel.Entry{Live: !p.LastHandshakeTime.IsZero(), Received: p.ReceiveBytes}
		if p.Endpoint != nil {
			entry.Endpoint = netip.AddrPortFrom(addr(p.Endpoint.IP), uint16(p.Endpoint.Port))
		}
		for _, allowed := range p.AllowedIPs {
			entry.Allowed = append(entry.Allowed, addr(allowed.IP))
		}
		out[wireguard.Key(p.PublicKey)] = entry
	}
	return out, nil
}

// Apply makes the changes in order.
func (d *TunnelDevice) Apply(changes []nodetunnel.Change) error {
	// Probes keep NAT mappings open. Keepalives do so while both daemons are stopped.
	keepalive := wireguard.Keepalive * time.Second
	for _, c := range changes {
		p := wgtypes.PeerConfig{PublicKey: wgtypes.Key(c.Key), Remove: c.Remove, ReplaceAllowedIPs: c.Replace}
		if c.Endpoint.IsValid() {
			p.Endpoint, p.PersistentKeepaliveInterval = net.UDPAddrFromAddrPort(c.Endpoint), &keepalive
		}
		for _, a := range c.Allow {
			p.AllowedIPs = append(p.AllowedIPs, *ipnet(netip.PrefixFrom(a, a.BitLen())))
		}
		// In a large request, wgctrl would drop the endpoint of a peer that appears twice.
		if err := d.client.ConfigureDevice(d.name, wgtypes.Config{Peers: []wgtypes.PeerConfig{p}}); err != nil {
			return fmt.Errorf("update WireGuard peer %s: %w", c.Key, err)
		}
	}
	return nil
}
