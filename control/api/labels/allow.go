package labels

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shoal/internal/input"
)

// Labels that configure network policy.
const (
	// AllowFrom lists the clients that may connect to the service. On an overlay network, it is the default for the
	// services without this label. Published ports stay open unless the list contains an address or a prefix.
	// Values: a comma-separated list of `SERVICE`, `stack`, `STACK/*`, `STACK/SERVICE`, `containers`, addresses,
	// prefixes and `any`, each with an optional `:PORT`, `:FIRST-LAST`, `/udp` or `/sctp`. `none` is the empty list
	// Default: the network's label, or all clients
	AllowFrom = "shoal.allow.from"
	// AllowTo lists the destinations outside its overlay networks that the service may connect to, including the nodes.
	// Values: a comma-separated list of DNS names, `*.DOMAIN`, addresses, prefixes and `any`, each with an optional
	// `:PORT`, `:FIRST-LAST`, `/udp` or `/sctp`. `none` is the empty list
	// Default: all destinations
	AllowTo = "shoal.allow.to"
	// AllowMode selects what happens to connections that the policy does not allow. `watch` accepts and records them,
	// and treats a missing list as `none`. On an overlay network, it applies to the network's default.
	// Values: `enforce`, `watch`
	// Default: `enforce`
	AllowMode = "shoal.allow.mode"
)

var allowTopic = topic{"Network policy", "[Network policy](../guides/network-policy.md)", []Label{
	{Name: AllowFrom, On: Service | Network, Since: 4, Deployer: true,
		parse: func(_ *Settings, value string) error { _, err := ParseAllowList(AllowFrom, value); return err }},
	{Name: AllowTo, On: Service, Since: 4, newValue: nonHostNameRequirement, Deployer: true,
		parse: func(_ *Settings, value string) error { _, err := ParseAllowList(AllowTo, value); return err }},
	{Name: AllowMode, On: Service | Network, Since: 4, Deployer: true, spell: keyword,
		parse: oneOf(ModeEnforce, ModeWatch)},
}}

// AllowNames lists the labels that configure network policy.
var AllowNames = allowTopic.names(Service)

// The values of AllowMode, and the value of an empty list.
const (
	ModeEnforce = "enforce"
	ModeWatch   = "watch"
	AllowNone   = "none"
)

// MaxAllowEntries limits the entries of one list.
const MaxAllowEntries = 100

// maxAllowEntryBytes exceeds the length of every DNS name with a port range.
const maxAllowEntryBytes = 300

// PeerKind is the kind of client or destination that an entry selects.
type PeerKind string

// The kinds of peers. The first three are also the keywords in a label.
const (
	PeerAny        PeerKind = "any"
	PeerContainers PeerKind = "containers"
	PeerOwnStack   PeerKind = "stack"
	PeerStack      PeerKind = "named stack"
	PeerService    PeerKind = "service"
	PeerPrefix     PeerKind = "prefix"
	PeerName       PeerKind = "DNS name"
)

// AllowEntry is one entry of AllowFrom or AllowTo.
type AllowEntry struct {
	Kind PeerKind
	// Stack is set for PeerStack, and for a PeerService that was written as STACK/SERVICE.
	Stack string
	// Name is the service name as written, or a pattern for MatchHostPattern.
	Name   string
	Prefix netip.Prefix
	// Protocol is tcp, udp or sctp, or "" for all protocols. First and Last are 0 for all ports.
	Protocol    string
	First, Last uint16
}

// Peer returns the entry without its ports and protocol.
func (e AllowEntry) Peer() string {
	switch {
	case e.Kind == PeerPrefix && e.Prefix.IsSingleIP():
		return e.Prefix.Addr().String()
	case e.Kind == PeerPrefix:
		return e.Prefix.String()
	case e.Kind == PeerStack:
		return e.Stack + "/*"
	case e.Stack != "":
		return e.Stack + "/" + e.Name
	case e.Name != "":
		return e.Name
	}
	return string(e.Kind)
}

// String returns the entry as it is written in a label.
func (e AllowEntry) String() string {
	text := e.Peer()
	if e.First != 0 {
		if e.Prefix.Addr().Is6() {
			text = "[" + text + "]"
		}
		text += ":" + strconv.Itoa(int(e.First))
	}
	if e.Last != e.First {
		text += "-" + strconv.Itoa(int(e.Last))
	}
	if e.Protocol != "" && (e.Protocol != "tcp" || e.First == 0) {
		text += "/" + e.Protocol
	}
	return text
}

// Covers reports whether the entry includes a port.
func (e AllowEntry) Covers(protocol string, port uint16) bool {
	return e.Protocol == "" || e.Protocol == protocol && (e.First == 0 || e.First <= port && port <= e.Last)
}

// FormatAllowList returns a label value for the entries.
func FormatAllowList(entries []AllowEntry) string {
	if len(entries) == 0 {
		return AllowNone
	}
	texts := make([]string, len(entries))
	for i, e := range entries {
		texts[i] = e.String()
	}
	return strings.Join(texts, ", ")
}

// ParseAllowList parses the value of AllowFrom or AllowTo, and removes duplicates. "none" has no entries.
func ParseAllowList(label, value string) (entries []AllowEntry, err error) {
	value = input.Trim(value)
	if value == "" {
		return nil, errors.New("the value is empty: use none to allow nothing, or remove the label")
	}
	texts, err := splitList(value, MaxAllowEntries)
	if err != nil {
		return nil, err
	}
	for _, text := range texts {
		if strings.EqualFold(text, AllowNone) && len(texts) == 1 {
			return nil, nil
		}
		e, err := parseAllowEntry(label, text)
		if err != nil {
			return nil, fmt.Errorf("invalid entry %.80q: %w", text, err)
		}
		if !slices.Contains(entries, e) {
			entries = append(entries, e)
		}
	}
	return entries, nil
}

func parseAllowEntry(label, text string) (e AllowEntry, err error) {
	switch {
	case len(text) > maxAllowEntryBytes:
		return e, fmt.Errorf("use at most %d characters", maxAllowEntryBytes)
	case strings.Contains(text, "://"):
		return e, errors.New("use a name and a port instead of a URL, as in example.com:443")
	}
	if rest, suffix, found := strings.CutLast(text, "/"); found {
		if protocol := strings.ToLower(suffix); protocol == "tcp" || protocol == "udp" || protocol == "sctp" {
			e.Protocol, text = protocol, rest
		}
	}
	if _, isPrefix := parseAllowPrefix(text); !isPrefix && strings.Contains(text, ":") {
		peer, ports, _ := strings.CutLast(text, ":")
		if err := e.readPorts(ports); err != nil {
			return e, err
		}
		text = peer
	}
	return e, e.readPeer(label, text)
}

func (e *AllowEntry) readPorts(text string) error {
	firstText, lastText, isRange := strings.Cut(text, "-")
	if !isRange {
		lastText = firstText
	}
	first, firstErr := strconv.ParseUint(firstText, 10, 16)
	last, lastErr := strconv.ParseUint(lastText, 10, 16)
	if firstErr != nil || lastErr != nil || first == 0 || last < first {
		return errors.New("use a port from 1 to 65535 or a range, as in :443, :8000-8100 or :53/udp")
	}
	e.First, e.Last = uint16(first), uint16(last)
	if e.Protocol == "" {
		e.Protocol = "tcp"
	}
	return nil
}

// parseAllowPrefix parses an address or a prefix, with optional brackets.
func parseAllowPrefix(text string) (netip.Prefix, bool) {
	if inner, found := strings.CutPrefix(text, "["); found {
		text = strings.Replace(inner, "]/", "/", 1)
		if text == inner {
			text = strings.TrimSuffix(inner, "]")
		}
	}
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen()), addr.Zone() == ""
	}
	prefix, err := netip.ParsePrefix(text)
	return prefix, err == nil
}

func (e *AllowEntry) readPeer(label, text string) error {
	prefix, isPrefix := parseAllowPrefix(text)
	keyword := PeerKind(strings.ToLower(text))
	switch {
	case isPrefix && prefix.Addr().Is4In6():
		return errors.New("write an IPv4 address without the ::ffff: prefix")
	case isPrefix && prefix != prefix.Masked():
		return fmt.Errorf("use %s for the subnet, or %s for one host", prefix.Masked(), prefix.Addr())
	case isPrefix:
		e.Kind, e.Prefix = PeerPrefix, prefix
	case text == "":
		return errors.New("a port must follow a name without a space, as in api:5432 or any:443")
	case keyword == AllowNone:
		return errors.New("none cannot have a port or be combined with other entries: remove it")
	case text == "*":
		return errors.New("use any")
	case keyword == PeerAny:
		e.Kind = PeerAny
	case strings.Trim(text, "0123456789") == "":
		return errors.New("repeat the name for each port, as in api:80, api:443")
	case strings.ContainsAny(text, ":[") || strings.Trim(text, "0123456789./") == "":
		return errors.New("use an address or a prefix, as in 192.168.0.0/16:22 or [2001:db8::/32]:22")
	case label == AllowTo:
		return e.readName(text)
	case keyword == PeerOwnStack || keyword == PeerContainers:
		e.Kind = keyword
	default:
		return e.readService(text)
	}
	return nil
}

func (e *AllowEntry) readName(text string) (err error) {
	if !strings.Contains(strings.TrimSuffix(text, "."), ".") {
		return fmt.Errorf("use a fully qualified DNS name or an address (connections to another service depend only "+
			"on that service's label %s)", AllowFrom)
	}
	if strings.Contains(strings.TrimPrefix(text, "*."), "*") {
		return errors.New("a wildcard must be the first part of a name, as in *.example.com")
	}
	e.Kind = PeerName
	name := strings.TrimSuffix(text, ".")
	if e.Name, err = ParseHostPattern(text); err != nil && len(name) <= maxDNSName && dnsPattern.MatchString(name) {
		e.Name, err = strings.ToLower(name), nil
	}
	return err
}

const maxDNSName = 253

// dnsPattern also matches the names that clients look up but that are not valid host names, such as
// _mongodb._tcp.example.com and r3---sn-4g5e6nsz.example.com.
var dnsPattern = regexp.MustCompile(`^(\*\.)?([\w-]{1,63}\.)+[A-Za-z_][\w-]{0,62}$`)

// nonHostNameRequirement applies to a value of AllowTo with a name that is not a valid host name. An older node would
// fail to parse the list, and would then allow nothing.
func nonHostNameRequirement(value string) *Requirement {
	entries, _ := ParseAllowList(AllowTo, value) // an invalid list has no entries
	for _, e := range entries {
		if _, err := ParseHostPattern(e.Name); e.Kind == PeerName && err != nil {
			return &Requirement{Feature: "the name " + e.Name + " in label " + AllowTo, Since: 5, Early: true}
		}
	}
	return nil
}

func (e *AllowEntry) readService(text string) error {
	stack, name, inStack := strings.Cut(text, "/")
	switch {
	case inStack && isServiceName(stack) && name == "*":
		e.Kind, e.Stack = PeerStack, stack
	case inStack && isServiceName(stack) && isServiceName(name):
		e.Kind, e.Stack, e.Name = PeerService, stack, name
	case isServiceName(text):
		e.Kind, e.Name = PeerService, text
	default:
		return errors.New("use SERVICE, stack, STACK/*, STACK/SERVICE, containers, any, or an IP prefix (DNS names " +
			"and other wildcards cannot identify clients)")
	}
	return nil
}

func isServiceName(text string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	return text != "" && strings.Trim(text, allowed) == ""
}
