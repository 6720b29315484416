package labels

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Labels that configure published ports.
const (
	// Publish restricts published ports to these addresses and interfaces. To restrict a single published port, append
	// `.PORT` or `.PORT/PROTOCOL` to the label name, as in `shoal.publish.addr.8080/tcp`.
	// Values: a comma-separated list of IP addresses, interface names, `localhost`, or `@NAME` for a floating address
	// Default: all addresses
	Publish = "shoal.publish.addr"
	// Source selects the source address that tasks see on routing mesh connections. `client` preserves the client's
	// address. `nat` replaces it with an address of the node that received the connection.
	// Values: `client`, `nat`
	// Default: `client`
	Source = "shoal.mesh.source"
	// Return selects the path of replies to routing mesh clients. `entry` replies through the node that received the
	// connection. `direct` replies from the task's node (direct server return), and cannot be combined with
	// `shoal.mesh.source=nat`.
	// Values: `entry`, `direct`
	// Default: the node's `--mesh-return` setting
	Return = "shoal.mesh.return"
	// Handover selects which published ports the service takes over from another process that listens on them. `host`
	// takes over only host-mode ports. `none` gives up the ports to such a process. `netctl migrate` sets and removes
	// this label.
	// Values: `none`, `host`, `all`
	// Default: ports that are in use are not taken over
	Handover = "shoal.handover"
)

var publishTopic = topic{"Published ports", "[Published ports](../guides/published-ports.md)", []Label{
	{Name: Publish, On: Service, Since: anyVersion, Deployer: true,
		parse:  func(p *Settings, value string) error { return p.readPublish("", value) },
		suffix: "[.PORT[/PROTOCOL]]", parseSuffixed: (*Settings).readPublish},
	{Name: Source, On: Service, Since: anyVersion, Deployer: true, spell: keyword, parse: (*Settings).readSource},
	{Name: Return, On: Service, Since: 3, Deployer: true, spell: keyword,
		parse: func(p *Settings, value string) (err error) { p.Return, err = ParseMeshReturn(value); return err }},
	// Handover requires an admin, because it takes the ports of the node's processes.
	{Name: Handover, On: Service, Since: 3, spell: keyword, parse: (*Settings).checkHandover},
}}

// The values of Handover. With TakeNoPorts a process also gets a port that was published before it listened.
const (
	TakeNoPorts   = "none"
	TakeHostPorts = "host"
	TakeAllPorts  = "all"
)

// MeshReturn is the path of replies to clients of the routing mesh.
type MeshReturn string

// The values of Return.
const (
	ReturnByEntry MeshReturn = "entry"
	ReturnDirect  MeshReturn = "direct"
)

// ParseMeshReturn parses the value of Return.
func ParseMeshReturn(text string) (MeshReturn, error) {
	if path := MeshReturn(keyword(text)); path == ReturnByEntry || path == ReturnDirect {
		return path, nil
	}
	return "", fmt.Errorf("invalid value %q: use entry or direct", text)
}

func (p *Settings) readSource(value string) error {
	p.SNAT = value == "nat"
	return checkKeyword(value, "client", "nat")
}

func (*Settings) checkHandover(value string) error {
	if value != TakeNoPorts && value != TakeHostPorts && value != TakeAllPorts {
		return fmt.Errorf("invalid value %q: use none, host or all, or remove the label", value)
	}
	return nil
}

// maxLinkName is the longest name of an interface, in bytes (IFNAMSIZ without the terminating zero).
const maxLinkName = 15

// PublishAddr is where a port is published: one address, all addresses of an interface, or a floating address. Exactly
// one field is set.
type PublishAddr struct {
	Addr netip.Addr
	Link string
	// Floating is the name of a floating address, without the @.
	Floating string
}

// publishedPort is the port that a Publish label applies to. The zero value stands for every port, an empty
// protocol for every protocol.
type publishedPort struct {
	number   uint32
	protocol string
}

// PublishedAt returns the addresses at which a published port answers; nil means all addresses.
func (p Settings) PublishedAt(number uint32, protocol string) []PublishAddr {
	for _, key := range []publishedPort{{number, protocol}, {number, ""}, {}} {
		if places := p.publish[key]; len(places) > 0 {
			return places
		}
	}
	return nil
}

// OnlyFloating returns the names of the floating addresses to which a port is restricted. It returns nil if the port is
// also published elsewhere.
func (p Settings) OnlyFloating(number uint32, protocol string) (names []string) {
	for _, place := range p.PublishedAt(number, protocol) {
		if place.Floating == "" {
			return nil
		}
		names = append(names, place.Floating)
	}
	return names
}

// CanSharePort reports whether both settings restrict a port to floating addresses, and have no address in common. The
// store calls it, so its result for given labels must never change.
func (p Settings) CanSharePort(other Settings, number uint32, protocol string) bool {
	own, theirs := p.OnlyFloating(number, protocol), other.OnlyFloating(number, protocol)
	return len(own) > 0 && len(theirs) > 0 &&
		!slices.ContainsFunc(own, func(name string) bool { return slices.Contains(theirs, name) })
}

// FloatingNames returns the sorted names of the floating addresses in all Publish labels.
func (p Settings) FloatingNames() (names []string) {
	for _, places := range p.publish {
		for _, place := range places {
			if place.Floating != "" {
				names = append(names, place.Floating)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// PublishesAt reports whether a Publish label selects a floating address, by its name or by one of its IP addresses.
func (p Settings) PublishesAt(name string, addrs []netip.Addr) bool {
	selects := func(place PublishAddr) bool { return place.Floating == name || slices.Contains(addrs, place.Addr) }
	for _, places := range p.publish {
		if slices.ContainsFunc(places, selects) {
			return true
		}
	}
	return false
}

// UnmatchedPublishLabels returns the labels for single ports that the service does not have: has reports whether it
// has one. The caller names them in an error.
func (p Settings) UnmatchedPublishLabels(has func(number uint32, protocol string) bool) (unmatched []string) {
	for key := range p.publish {
		if key.number != 0 && !has(key.number, key.protocol) {
			label := Publish + "." + strconv.Itoa(int(key.number))
			if key.protocol != "" {
				label += "/" + key.protocol
			}
			unmatched = append(unmatched, label)
		}
	}
	slices.Sort(unmatched)
	return unmatched
}

// readPublish reads Publish for a published port, "" for all.
func (p *Settings) readPublish(port, value string) error {
	key, err := parsePublished(port)
	if err != nil {
		return err
	}
	var places []PublishAddr
	for part := range strings.SplitSeq(value, ",") {
		place, err := parsePublishAddr(strings.TrimSpace(part))
		if err != nil {
			return err
		}
		if slices.Contains(places, place) {
			return fmt.Errorf("%s is listed twice", part)
		}
		places = append(places, place)
	}
	if p.publish == nil {
		p.publish = map[publishedPort][]PublishAddr{}
	}
	p.publish[key] = places
	return nil
}

func parsePublished(text string) (publishedPort, error) {
	if text == "" {
		return publishedPort{}, nil
	}
	number, protocol, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(number, 10, 16)
	if err != nil || n == 0 || protocol != "" && !slices.Contains([]string{"tcp", "udp", "sctp"}, protocol) {
		return publishedPort{}, fmt.Errorf("invalid port %q in the label name: use the form %s.8080 or %s.8080/tcp",
			text, Publish, Publish)
	}
	return publishedPort{uint32(n), protocol}, nil
}

// parsePublishAddr parses an address, the name of an interface, or @ and the name of a floating address.
func parsePublishAddr(text string) (PublishAddr, error) {
	if name, floating := strings.CutPrefix(text, "@"); floating {
		if name == "" {
			return PublishAddr{}, errors.New("the name of a floating address must follow @, as in @web")
		}
		return PublishAddr{Floating: name}, nil
	}
	if strings.EqualFold(text, "localhost") {
		text = "127.0.0.1"
	}
	addr, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"))
	switch {
	case err == nil && addr.IsUnspecified():
		return PublishAddr{}, fmt.Errorf("%s means all addresses, which is the default: remove the label", text)
	case err == nil && (addr.IsMulticast() || addr.Zone() != "" || addr.Is4In6()):
		return PublishAddr{}, fmt.Errorf("%s is not a valid node address", text)
	case err == nil && addr.Is6() && addr.IsLoopback():
		return PublishAddr{}, fmt.Errorf("publishing only on %s is not supported: use 127.0.0.1", text)
	case err == nil:
		return PublishAddr{Addr: addr}, nil
	case text == "" || len(text) > maxLinkName || strings.ContainsAny(text, ":/ \t[]") ||
		strings.Trim(text, "0123456789.") == "":
		return PublishAddr{}, fmt.Errorf("%q is not an IP address or an interface name", text)
	}
	return PublishAddr{Link: text}, nil
}
