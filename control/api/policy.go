package api

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/internal/input"
)

// Labels of a service that configure what Docker has no flag for. LabelWeight is also a label of nodes.
const (
	// LabelAlgorithm chooses how new flows are spread over the tasks.
	LabelAlgorithm = "shoal.lb.algorithm"
	// LabelWeight on a node is the weight of its tasks, 1 to 65535. On a service it is a list of NODE=WEIGHT, by host
	// name or id, which takes precedence over the nodes' labels.
	LabelWeight = "shoal.lb.weight"
	// LabelSticky is how long a client address keeps its task after its last new flow, 1s to 168h.
	LabelSticky = "shoal.lb.sticky"
	// LabelPrefer with the value "local" prefers tasks on the client's node to all others.
	LabelPrefer = "shoal.lb.prefer"
	// LabelSource with the value "nat" hides the clients of published ports behind the entry node. With "client", the
	// default, tasks see the client's address.
	LabelSource = "shoal.mesh.source"
	// LabelReturn with the value "direct" lets the node of a task answer the clients of published ports itself. With
	// "entry", answers return through the node that the client has called. The default is each node's own.
	LabelReturn = "shoal.mesh.return"
	// LabelPublish lists the addresses and interfaces at which published ports answer. With ".PORT" or
	// ".PORT/PROTOCOL" at its end it applies to that published port alone.
	LabelPublish = "shoal.publish.addr"
	// LabelReady tells when a task without a health check gets connections: with "accepts", the default, once it
	// accepts connections, with "started" as soon as its process runs. LabelReadyTimeout bounds the wait, 1ms to 1h.
	LabelReady        = "shoal.ready"
	LabelReadyTimeout = "shoal.ready.timeout"
	// LabelDependsOn lists the services that must run, or be complete if they are jobs, before a task starts.
	LabelDependsOn = "shoal.depends-on"
	// LabelRemote with the value "off", on a service or a node, keeps other nodes from reading the output of its
	// containers and from acting on them. See Remote.
	LabelRemote = "shoal.remote"
	// LabelSocket with the value OwnSocket gives tasks that mount Docker's socket that of Shoal, also on nodes that
	// have a dockerd.
	LabelSocket = "shoal.socket"
	// LabelHandover says which published ports the service takes although another program of the host listens on
	// them. netctl migrate sets it while ports change hands between dockerd and Shoal.
	LabelHandover = "shoal.handover"
)

// The values of LabelHandover. With TakeNoPorts a program also gets a port that was published before it listened.
const (
	TakeNoPorts   = "none"
	TakeHostPorts = "host"
	TakeAllPorts  = "all"
)

// ClaimsPorts reports whether every node must know the service for its ports: they are in the routing mesh, or they
// change hands.
func ClaimsPorts(s *Service) bool {
	return InRoutingMesh(s.Spec.EndpointSpec) || s.Spec.Labels[LabelHandover] != ""
}

// MeshReturn is the way of answers to clients of the routing mesh.
type MeshReturn string

// The values of LabelReturn.
const (
	ReturnByEntry MeshReturn = "entry"
	ReturnDirect  MeshReturn = "direct"
)

// ParseMeshReturn parses the value of LabelReturn.
func ParseMeshReturn(text string) (MeshReturn, error) {
	if way := MeshReturn(text); way == ReturnByEntry || way == ReturnDirect {
		return way, nil
	}
	return "", Errorf(Invalid, "unknown way %q: choose entry or direct", text)
}

// OwnSocket is the only value of LabelSocket.
const OwnSocket = "own"

// policyPrefix begins all labels above. ParsePolicy refuses every other label that begins with it, since a misspelt
// label would have no effect and nobody would notice.
const policyPrefix = "shoal."

// Algorithms are the values of LabelAlgorithm, the default first.
var Algorithms = []string{"rr", "wrr", "lc", "wlc", "sh", "mh"}

// Bounds of the values of labels.
const (
	maxWeight       = 65535
	minSticky       = time.Second
	maxSticky       = 7 * 24 * time.Hour
	minReadyTimeout = time.Millisecond
	maxReadyTimeout = time.Hour
	// DefaultReadyTimeout is how long a node waits for a task that does not listen yet.
	DefaultReadyTimeout = 10 * time.Second
)

// maxLinkName is the longest name of an interface, in bytes (IFNAMSIZ without the terminating zero).
const maxLinkName = 15

// Policy holds the settings that the labels of a service make.
type Policy struct {
	// Algorithm is one of Algorithms.
	Algorithm string
	// Weights are the weights of the tasks on each node, by the node's host name or id.
	Weights map[string]uint32
	// Sticky is how long a client keeps its task, in whole seconds; 0 if clients are not bound to a task.
	Sticky time.Duration
	// PreferLocal: new flows go to tasks on the client's node as long as there are any.
	PreferLocal bool
	// SNAT: tasks see the entry node instead of the client.
	SNAT bool
	// Return is "" if each node's own setting holds.
	Return MeshReturn
	// ReadyWhenStarted: a task is ready once its process runs, even if it does not accept connections yet.
	ReadyWhenStarted bool
	ReadyTimeout     time.Duration
	publish          map[publishedPort][]PublishAddr
	// DependsOn are the names of services, as the user wrote them.
	DependsOn []string
	// Devices are the devices that each task gets.
	Devices  []Device
	schedule Schedule
	Scale    ScalePolicy
}

// PublishAddr is where a published port answers: one address, or all addresses of an interface.
type PublishAddr struct {
	Addr netip.Addr // invalid for an interface
	Link string
}

// publishedPort is the port that a LabelPublish label applies to. The zero value stands for every port, an empty
// protocol for every protocol.
type publishedPort struct {
	number   uint32
	protocol string
}

// PublishedAt returns the addresses at which a published port answers; nil means all addresses.
func (p Policy) PublishedAt(number uint32, protocol string) []PublishAddr {
	for _, key := range []publishedPort{{number, protocol}, {number, ""}, {}} {
		if places := p.publish[key]; len(places) > 0 {
			return places
		}
	}
	return nil
}

// UnmatchedPublishLabels returns the labels for single ports that the service does not have: has reports whether it
// has one. The caller names them in an error.
func (p Policy) UnmatchedPublishLabels(has func(number uint32, protocol string) bool) (unmatched []string) {
	for key := range p.publish {
		if key.number != 0 && !has(key.number, key.protocol) {
			label := LabelPublish + "." + strconv.Itoa(int(key.number))
			if key.protocol != "" {
				label += "/" + key.protocol
			}
			unmatched = append(unmatched, label)
		}
	}
	slices.Sort(unmatched)
	return unmatched
}

// ParsePolicy reads the labels of a service. If labels are invalid, it returns an Invalid error that names the first
// one, and a policy that can be used all the same: it has the default for each invalid label.
func ParsePolicy(labels map[string]string) (Policy, error) {
	var policy Policy
	err := CheckChange(func(r *Refusals, labels map[string]string) { policy = PolicyRules(r, labels) }, labels)
	return policy, err
}

// PolicyRules refuses invalid labels of a service, and returns what ParsePolicy does.
func PolicyRules(r *Refusals, labels map[string]string) Policy {
	p := Policy{Algorithm: Algorithms[0], ReadyTimeout: DefaultReadyTimeout}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if lower := strings.ToLower(label); lower != label && strings.HasPrefix(lower, LabelScale) {
			r.Add("label "+label, labels[label], Errorf(Invalid, "label %s: write it in lower case, %s", label, lower))
		}
		if !IsPolicyLabel(label) {
			continue
		}
		if err := p.read(label, strings.TrimSpace(labels[label])); err != nil {
			r.Add("label "+label, labels[label], Errorf(Invalid, "label %s: %w", label, err))
		}
	}
	if p.SNAT && p.Return == ReturnDirect {
		p.Return = ""
		r.Add("label "+LabelReturn, labels[LabelReturn]+labels[LabelSource], Errorf(Invalid, "label %s: a task's node "+
			"cannot answer a client that %s=nat hides from it: leave one of them out", LabelReturn, LabelSource))
	}
	return p
}

// IsPolicyLabel reports whether ParsePolicy reads the label.
func IsPolicyLabel(label string) bool {
	return strings.HasPrefix(label, policyPrefix)
}

// CheckForeignLabels refuses labels of Shoal on an object of a kind that has none, such as a network: they would have
// no effect there.
func CheckForeignLabels(kind string, labels map[string]string) error {
	return CheckChange(ForeignLabelRules(kind), labels)
}

// ForeignLabelRules returns the rules of CheckForeignLabels.
func ForeignLabelRules(kind string) func(*Refusals, map[string]string) {
	return func(r *Refusals, labels map[string]string) {
		for _, label := range slices.Sorted(maps.Keys(labels)) {
			if IsPolicyLabel(label) {
				r.Add(kind+" label "+label, labels[label], Errorf(Invalid, "label %s: it has no effect on a %s: leave "+
					"it out, or make it a label of a service", label, kind))
			}
		}
	}
}

// serviceLabels are the labels of a service, in the order in which an error lists them. read reads the value of one
// into the policy.
var serviceLabels = []struct {
	name string
	read func(p *Policy, value string) error
}{
	{LabelAlgorithm, (*Policy).readAlgorithm},
	{LabelWeight, func(p *Policy, value string) (err error) { p.Weights, err = parseWeights(value); return err }},
	{LabelSticky, (*Policy).readSticky},
	{LabelPrefer, (*Policy).readPrefer},
	{LabelSource, (*Policy).readSource},
	{LabelReturn, func(p *Policy, value string) (err error) { p.Return, err = ParseMeshReturn(value); return err }},
	{LabelPublish, func(p *Policy, value string) error { return p.readPublish("", value) }},
	{LabelReady, (*Policy).readReady},
	{LabelReadyTimeout, (*Policy).readReadyTimeout},
	{LabelDependsOn, func(p *Policy, value string) (err error) { p.DependsOn, err = parseNames(value); return err }},
	{LabelSchedule, (*Policy).readSchedule},
	{LabelScheduleZone, (*Policy).readScheduleZone},
	{LabelScheduleOverlap, (*Policy).readScheduleOverlap},
	{LabelDevices, func(p *Policy, value string) (err error) { p.Devices, err = parseDevices(value); return err }},
	{LabelRemote, func(_ *Policy, value string) error { return checkOnOff(value) }},
	{LabelSocket, func(_ *Policy, value string) error { return checkSocket(value) }},
	{LabelHandover, func(_ *Policy, value string) error { return checkHandover(value) }},
	{LabelMove, func(_ *Policy, value string) error { return checkMove(value) }},
	{LabelFailoverDelay, func(_ *Policy, value string) error { _, err := parseFailoverDelay(value); return err }},
	{LabelRebalance, func(_ *Policy, value string) error { return checkOnOff(value) }},
	{LabelScale, (*Policy).readScale},
	{LabelScaleCPU, (*Policy).readScaleCPU},
	{LabelScaleMemory, (*Policy).readScaleMemory},
	{LabelScaleConnections, (*Policy).readScaleConnections},
	{LabelScaleQuery, (*Policy).readScaleQuery},
	{LabelScaleQueryURL, (*Policy).readScaleQueryURL},
	{LabelScaleQueryTarget, (*Policy).readScaleQueryTarget},
	{LabelScaleCooldown, (*Policy).readScaleCooldown},
}

func (p *Policy) read(label, value string) error {
	if port, ok := strings.CutPrefix(label, LabelPublish+"."); ok {
		return p.readPublish(port, value)
	}
	var names []string
	for _, l := range serviceLabels {
		switch l.name {
		case label:
			return l.read(p, value)
		case LabelPublish:
			names = append(names, LabelPublish+"[.PORT[/PROTOCOL]]")
		default:
			names = append(names, l.name)
		}
	}
	return Errorf(Invalid, "no such label%s: there are %s", input.Suggest(label, serviceLabelNames()),
		strings.Join(names, ", "))
}

func (p *Policy) readAlgorithm(value string) error {
	if !slices.Contains(Algorithms, value) {
		return Errorf(Invalid, "unknown algorithm %q: choose one of %s", value, strings.Join(Algorithms, ", "))
	}
	p.Algorithm = value
	return nil
}

func (p *Policy) readSticky(value string) error {
	sticky, err := parseDuration(value, minSticky, maxSticky)
	p.Sticky = (sticky + time.Second - 1).Truncate(time.Second)
	return err
}

func (p *Policy) readPrefer(value string) error {
	if value != "local" {
		return Errorf(Invalid, "unknown preference %q: choose local, or leave the label out", value)
	}
	p.PreferLocal = true
	return nil
}

func (p *Policy) readSource(value string) error {
	if value != "nat" && value != "client" {
		return Errorf(Invalid, "unknown source %q: choose client or nat", value)
	}
	p.SNAT = value == "nat"
	return nil
}

func (p *Policy) readReady(value string) error {
	if value != "started" && value != "accepts" {
		return Errorf(Invalid, "unknown moment %q: choose accepts or started", value)
	}
	p.ReadyWhenStarted = value == "started"
	return nil
}

func (p *Policy) readReadyTimeout(value string) error {
	timeout, err := parseDuration(value, minReadyTimeout, maxReadyTimeout)
	if err == nil {
		p.ReadyTimeout = timeout
	}
	return err
}

func checkSocket(value string) error {
	if value != OwnSocket {
		return Errorf(Invalid, "%q: say %s, or leave the label out", value, OwnSocket)
	}
	return nil
}

func checkHandover(value string) error {
	if value != TakeNoPorts && value != TakeHostPorts && value != TakeAllPorts {
		return Errorf(Invalid, "%q: say none, host or all, or leave the label out", value)
	}
	return nil
}

// parseNames parses a list of services.
func parseNames(text string) (names []string, err error) {
	for part := range strings.SplitSeq(text, ",") {
		name := strings.TrimSpace(part)
		switch {
		case name == "" || strings.ContainsAny(name, " \t\n"):
			return nil, Errorf(Invalid, "%q is not the name of a service: write the label as db, cache", name)
		case slices.Contains(names, name):
			return nil, Errorf(Invalid, "%s is listed twice", name)
		}
		names = append(names, name)
	}
	return names, nil
}

func parseDuration(text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		return 0, Errorf(Invalid, "%q is not a duration from %s to %s: write it as 30s, 10m or 1h30m", text,
			short(least),
			short(most))
	}
	return d, nil
}

// short formats a duration without trailing zeros: 168h, not 168h0m0s.
func short(d time.Duration) string {
	text := d.String()
	for _, end := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, end) {
			text = text[:len(text)-len("0s")]
		}
	}
	return text
}

// ParseWeight parses the value of LabelWeight on a node.
func ParseWeight(text string) (uint32, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if err != nil || n < 1 || n > maxWeight {
		return 0, Errorf(Invalid, "weight %q is not a number from 1 to %d", text, maxWeight)
	}
	return uint32(n), nil
}

func parseWeights(text string) (map[string]uint32, error) {
	out := map[string]uint32{}
	for part := range strings.SplitSeq(text, ",") {
		node, weight, found := strings.Cut(strings.TrimSpace(part), "=")
		if !found || node == "" {
			return nil, Errorf(Invalid,
				"%q is not NODE=WEIGHT, a host name or node id and a number: write it as h1=3,h2=1 (on a node the "+
					"label is the number alone)", part)
		}
		n, err := ParseWeight(weight)
		if err != nil {
			return nil, err
		}
		if _, twice := out[node]; twice {
			return nil, Errorf(Invalid, "node %s has two weights", node)
		}
		out[node] = n
	}
	return out, nil
}

func checkOnOff(value string) error {
	if value != labelOff && value != "on" {
		return Errorf(Invalid, "%q is neither on nor off", value)
	}
	return nil
}

// NodeLabelRules refuses invalid values of the labels of a node, and every other label that begins like those of Shoal,
// since a misspelt one would do nothing.
func NodeLabelRules(r *Refusals, labels map[string]string) {
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if !IsPolicyLabel(label) {
			continue
		}
		var err error
		switch label {
		case LabelWeight:
			_, err = ParseWeight(labels[label])
		case LabelRemote, LabelRebalance:
			err = checkOnOff(strings.TrimSpace(labels[label]))
		case LabelDrain:
			err = checkDrain(strings.TrimSpace(labels[label]))
		default:
			err = Errorf(Invalid, "no such label: on a node there is %s, %s, %s and %s", LabelWeight, LabelRemote,
				LabelRebalance, LabelDrain)
		}
		if err != nil {
			r.Add("label "+label, labels[label], Errorf(Invalid, "label %s: %w", label, err))
		}
	}
}

// readPublish reads LabelPublish for a published port, "" for all.
func (p *Policy) readPublish(port, value string) error {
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
			return Errorf(Invalid, "%s is listed twice", part)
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
		return publishedPort{}, Errorf(Invalid, "%q is not a published port: write it as %s.8080 or %s.8080/tcp", text,
			LabelPublish, LabelPublish)
	}
	return publishedPort{uint32(n), protocol}, nil
}

// parsePublishAddr parses an address or the name of an interface.
func parsePublishAddr(text string) (PublishAddr, error) {
	if text == "localhost" {
		text = "127.0.0.1"
	}
	addr, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"))
	switch {
	case err == nil && addr.IsUnspecified():
		return PublishAddr{}, Errorf(Invalid, "%s is every address: leave the label out for that", text)
	case err == nil && (addr.IsMulticast() || addr.Zone() != "" || addr.Is4In6()):
		return PublishAddr{}, Errorf(Invalid, "%s is not an address that a node can have", text)
	case err == nil && addr.Is6() && addr.IsLoopback():
		return PublishAddr{}, Errorf(Invalid, "%s cannot be chosen by itself: use 127.0.0.1", text)
	case err == nil:
		return PublishAddr{Addr: addr}, nil
	case text == "" || len(text) > maxLinkName || strings.ContainsAny(text, ":/ \t[]") ||
		strings.Trim(text, "0123456789.") == "":
		return PublishAddr{}, Errorf(Invalid, "%q is neither an address nor the name of an interface", text)
	}
	return PublishAddr{Link: text}, nil
}
