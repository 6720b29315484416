package rtnl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// ErrNoWireGuard is wrapped by the errors of ProbeWireGuard.
var ErrNoWireGuard = errors.New("the kernel does not support WireGuard")

// ProbeWireGuard returns nil if this kernel can encrypt networks, otherwise the reason. It creates a device in a
// temporary namespace, which also loads the module if it exists.
func ProbeWireGuard(context.Context) error {
	return netns.WithTemporary(func(path string) error {
		err := netns.Do(path, func() error {
			return netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs("probe", 0)})
		})
		if err != nil {
			err = fmt.Errorf("%w (module wireguard, Linux 5.6 or newer): %w", ErrNoWireGuard, err)
		}
		return err
	})
}

// ReadWireGuard returns the state of the WireGuard namespace at path, the zero Namespace if there is none.
func (k *Kernel) ReadWireGuard(path string) (vxlan.Namespace, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	ns, _, err := k.read(path, place{kind: encrypting})
	if err != nil {
		k.drop(path)
		return ns, fmt.Errorf("read the WireGuard namespace: %w", err)
	}
	return ns, nil
}

// addWireGuard sends the request in the node's own namespace and names the target namespace in it. So the device
// appears only in the target, while its UDP socket will be in the node's own namespace.
func (k *Kernel) addWireGuard(o vxlan.AddWireGuard) error {
	host, err := k.open("")
	if err != nil {
		return err
	}
	s, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	link := &netlink.Wireguard{LinkAttrs: attrs(o.Name, o.MTU)}
	link.Namespace = netlink.NsFd(s.ns.Fd())
	if err := host.netlink.LinkAdd(link); err != nil {
		return err
	}
	key, port := wgtypes.Key(o.Private.Reveal()), int(o.Port)
	return s.configure(o.Name, wgtypes.Config{PrivateKey: &key, ListenPort: &port})
}

// withWireGuard calls f with a client inside the namespace.
func (s *nsConn) withWireGuard(f func(*wgctrl.Client) error) error {
	return s.ns.Do(func() error {
		client, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer client.Close()
		return f(client)
	})
}

func (s *nsConn) configure(device string, config wgtypes.Config) error {
	return s.withWireGuard(func(c *wgctrl.Client) error { return c.ConfigureDevice(device, config) })
}

func (s *nsConn) setPeers(device string, ops []vxlan.Op) error {
	var config wgtypes.Config
	for _, op := range ops {
		p := op.(vxlan.Set).Entry.(wireguard.Peer)
		keepalive := time.Duration(0)
		if p.Active {
			keepalive = wireguard.Keepalive * time.Second
		}
		config.Peers = append(config.Peers, wgtypes.PeerConfig{
			PublicKey: wgtypes.Key(p.Key), Endpoint: net.UDPAddrFromAddrPort(p.Endpoint),
			PersistentKeepaliveInterval: &keepalive, ReplaceAllowedIPs: true,
			AllowedIPs: []net.IPNet{*ipnet(netip.PrefixFrom(p.Addr, p.Addr.BitLen()))},
		})
	}
	return s.configure(device, config)
}

// sessionMax is the largest age of a live peer's last handshake. WireGuard refuses older sessions (REJECT_AFTER_TIME,
// 180 s); the rest allows for clock differences.
const sessionMax = 185 * time.Second

// wireGuard returns the settings and peers of a device, but never its private key. A peer's Addr is invalid if it may
// not send from exactly one address.
func (s *nsConn) wireGuard(name string) (t vxlan.Tunnel, peers []wireguard.Peer, err error) {
	err = s.withWireGuard(func(c *wgctrl.Client) error {
		device, err := c.Device(name)
		if err != nil {
			return err
		}
		t = vxlan.Tunnel{Port: uint16(device.ListenPort), Key: wireguard.Key(device.PublicKey)}
		for _, p := range device.Peers {
			peer := wireguard.Peer{Key: wireguard.Key(p.PublicKey),
				Active: p.PersistentKeepaliveInterval == wireguard.Keepalive*time.Second,
				Live:   time.Since(p.LastHandshakeTime) < sessionMax}
			if p.Endpoint != nil {
				at := p.Endpoint.AddrPort()
				peer.Endpoint = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
			}
			if len(p.AllowedIPs) == 1 {
				if allowed := Prefix(&p.AllowedIPs[0]); allowed.IsSingleIP() {
					peer.Addr = allowed.Addr()
				}
			}
			peers = append(peers, peer)
		}
		return nil
	})
	return t, peers, err
}
