package main

import (
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/netip"
)

// encrypted is the scenario of an encrypted network.
const encrypted = "encrypted"

// The tunnel between the plain hosts.
const (
	tunnelPort = 51820
	tunnelMTU  = underlayMTU - 60
)

func tunnelAddr(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 97, 3, byte(host)}) }

// tunnel joins the plain hosts by WireGuard.
func (s *site) tunnel() {
	var keys [2]*ecdh.PrivateKey
	for i := range keys {
		if s.err != nil {
			return
		}
		keys[i], s.err = ecdh.X25519().GenerateKey(rand.Reader)
	}
	for i, host := range []string{"h1", "h2"} {
		private := base64.StdEncoding.EncodeToString(keys[i].Bytes())
		public := base64.StdEncoding.EncodeToString(keys[1-i].PublicKey().Bytes())
		own, other := i+1, 2-i
		config := fmt.Sprintf(`[Interface]
PrivateKey = %s
ListenPort = %d
[Peer]
PublicKey = %s
AllowedIPs = %s/32
Endpoint = %s:%d
`, private, tunnelPort, public, tunnelAddr(other), underlay(other), tunnelPort)
		s.ip(host, fmt.Sprintf("link add wg0 mtu %d type wireguard\naddr add %s/24 dev wg0\n",
			tunnelMTU, tunnelAddr(own)))
		s.feed(config, "nsenter", "--net="+path(host), "--", "wg", "setconf", "wg0", "/proc/self/fd/0")
		s.ip(host, "link set wg0 up\n")
	}
}

// encryptedScenario compares encrypted networks with the tunnel alone.
func (r *rig) encryptedScenario() (scenario, error) {
	s := scenario{Name: encrypted, What: "an encrypted network, server on another host", contenders: []contender{
		r.way(nameTunnel, "host to host through WireGuard, without an overlay", "h1", "h2", tunnelAddr(plainHost2),
			portServer),
	}}
	client, server := encryptedServices[0], encryptedServices[1]
	for _, h := range r.clusters() {
		own, err := h.own(server)
		if err != nil {
			return s, err
		}
		way := r.way(nameOverlay, "Shoal's overlay with --opt encrypted, the task's own address",
			h.name+"/"+client.name, h.name+"/"+server.name, own, portServer)
		s.contenders = append(s.contenders, h.named(way)...)
	}
	return s, nil
}
