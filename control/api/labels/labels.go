package labels

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/internal/input"
)

// Labels of a service that configure what Docker has no flag for. Weight is also a label of nodes.
const (
	// Algorithm chooses how new flows are spread over the tasks.
	Algorithm = "shoal.lb.algorithm"
	// Weight on a node is the weight of its tasks, 1 to 65535. On a service it is a list of NODE=WEIGHT, by host
	// name or id, which takes precedence over the nodes' labels.
	Weight = "shoal.lb.weight"
	// Sticky is how long a client address keeps its task after its last new flow, 1s to 168h.
	Sticky = "shoal.lb.sticky"
	// Prefer with the value "local" prefers tasks on the client's node to all others.
	Prefer = "shoal.lb.prefer"
	// Source with the value "nat" hides the clients of published ports behind the entry node. With "client", the
	// default, tasks see the client's address.
	Source = "shoal.mesh.source"
	// Return with the value "direct" lets the node of a task answer the clients of published ports itself. With
	// "entry", answers return through the node that the client has called. The default is each node's own.
	Return = "shoal.mesh.return"
	// Publish lists the addresses and interfaces at which published ports answer. With ".PORT" or
	// ".PORT/PROTOCOL" at its end it applies to that published port alone.
	Publish = "shoal.publish.addr"
	// Ready tells when a task without a health check gets connections: with "accepts", the default, once it
	// accepts connections, with "started" as soon as its process runs. ReadyTimeout bounds the wait, 1ms to 1h.
	Ready        = "shoal.ready"
	ReadyTimeout = "shoal.ready.timeout"
	// DependsOn lists the services that must run, or be complete if they are jobs, before a task starts.
	DependsOn = "shoal.depends-on"
	// Remote with the value "off", on a service or a node, keeps other nodes from reading the output of its
	// containers and from acting on them. See Remote.
	Remote = "shoal.remote"
	// Socket with the value OwnSocket gives tasks that mount Docker's socket that of Shoal, also on nodes that
	// have a dockerd.
	Socket = "shoal.socket"
	// Handover says which published ports the service takes although another program of the host listens on
	// them. netctl migrate sets it while ports change hands between dockerd and Shoal.
	Handover = "shoal.handover"
)

// The values of Handover. With TakeNoPorts a program also gets a port that was published before it listened.
const (
	TakeNoPorts   = "none"
	TakeHostPorts = "host"
	TakeAllPorts  = "all"
)

// MeshReturn is the way of answers to clients of the routing mesh.
type MeshReturn string

// The values of Return.
const (
	ReturnByEntry MeshReturn = "entry"
	ReturnDirect  MeshReturn = "direct"
)

// ParseMeshReturn parses the value of Return.
func ParseMeshReturn(text string) (MeshReturn, error) {
	if way := MeshReturn(text); way == ReturnByEntry || way == ReturnDirect {
		return way, nil
	}
	return "", fmt.Errorf("unknown way %q: choose entry or direct", text)
}

// OwnSocket is the only value of Socket.
const OwnSocket = "own"

// policyPrefix begins all labels above. Parse refuses every other label that begins with it, since a misspelt
// label would have no effect and nobody would notice.
const prefix = "shoal."

// Algorithms are the values of Algorithm, the default first.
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

// Policy holds the settings that the labels of a service make.
type Settings struct {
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
	schedule Cron
	Scale    ScalePolicy
}

// Problem describes an invalid label.
type Problem struct {
	Label string
	// Value is the text that makes the label invalid.
	Value string
	Err   error
}

// Read parses the labels of a service. The settings are usable even if there are problems: they contain the default for
// each invalid label.
func Read(labels map[string]string) (Settings, []Problem) {
	p := Settings{Algorithm: Algorithms[0], ReadyTimeout: DefaultReadyTimeout}
	var problems []Problem
	reject := func(label, value string, err error) {
		problems = append(problems, Problem{label, value, fmt.Errorf("label %s: %w", label, err)})
	}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if lower := strings.ToLower(label); lower != label && strings.HasPrefix(lower, Scale) {
			reject(label, labels[label], fmt.Errorf("write it in lower case, %s", lower))
		}
		if !IsShoal(label) {
			continue
		}
		if err := p.read(label, strings.TrimSpace(labels[label])); err != nil {
			reject(label, labels[label], err)
		}
	}
	if p.SNAT && p.Return == ReturnDirect {
		p.Return = ""
		reject(Return, labels[Return]+labels[Source], fmt.Errorf("a task's node cannot answer a client that %s=nat "+
			"hides from it: leave one of them out", Source))
	}
	return p, problems
}

// Parse is like Read, but returns only the first problem.
func Parse(labels map[string]string) (Settings, error) {
	p, problems := Read(labels)
	if len(problems) > 0 {
		return p, problems[0].Err
	}
	return p, nil
}

// CheckNode returns an error if a shoal.* label does not apply to nodes or has an invalid value.
func CheckNode(label, value string) error {
	switch label {
	case Weight:
		_, err := ParseWeight(value)
		return err
	case Remote, Rebalance:
		return checkOnOff(strings.TrimSpace(value))
	case Drain:
		return checkDrain(strings.TrimSpace(value))
	}
	return fmt.Errorf("no such label: on a node there is %s, %s, %s and %s", Weight, Remote, Rebalance, Drain)
}

// IsShoal reports whether Parse reads the label.
func IsShoal(label string) bool {
	return strings.HasPrefix(label, prefix)
}

// serviceLabels are the labels of a service, in the order in which an error lists them. read reads the value of one
// into the policy.
var serviceLabels = []struct {
	name string
	read func(p *Settings, value string) error
}{
	{Algorithm, (*Settings).readAlgorithm},
	{Weight, func(p *Settings, value string) (err error) { p.Weights, err = parseWeights(value); return err }},
	{Sticky, (*Settings).readSticky},
	{Prefer, (*Settings).readPrefer},
	{Source, (*Settings).readSource},
	{Return, func(p *Settings, value string) (err error) { p.Return, err = ParseMeshReturn(value); return err }},
	{Publish, func(p *Settings, value string) error { return p.readPublish("", value) }},
	{Ready, (*Settings).readReady},
	{ReadyTimeout, (*Settings).readReadyTimeout},
	{DependsOn, func(p *Settings, value string) (err error) { p.DependsOn, err = parseNames(value); return err }},
	{Schedule, (*Settings).readSchedule},
	{ScheduleZone, (*Settings).readScheduleZone},
	{ScheduleOverlap, (*Settings).readScheduleOverlap},
	{Devices, func(p *Settings, value string) (err error) { p.Devices, err = parseDevices(value); return err }},
	{Remote, func(_ *Settings, value string) error { return checkOnOff(value) }},
	{Socket, func(_ *Settings, value string) error { return checkSocket(value) }},
	{Handover, func(_ *Settings, value string) error { return checkHandover(value) }},
	{Move, func(_ *Settings, value string) error { return CheckMove(value) }},
	{FailoverDelay, func(_ *Settings, value string) error { _, err := ParseFailoverDelay(value); return err }},
	{Rebalance, func(_ *Settings, value string) error { return checkOnOff(value) }},
	{Scale, (*Settings).readScale},
	{ScaleCPU, (*Settings).readScaleCPU},
	{ScaleMemory, (*Settings).readScaleMemory},
	{ScaleConnections, (*Settings).readScaleConnections},
	{ScaleQuery, (*Settings).readScaleQuery},
	{ScaleQueryURL, (*Settings).readScaleQueryURL},
	{ScaleQueryTarget, (*Settings).readScaleQueryTarget},
	{ScaleCooldown, (*Settings).readScaleCooldown},
}

func (p *Settings) read(label, value string) error {
	if port, ok := strings.CutPrefix(label, Publish+"."); ok {
		return p.readPublish(port, value)
	}
	var names []string
	for _, l := range serviceLabels {
		switch l.name {
		case label:
			return l.read(p, value)
		case Publish:
			names = append(names, Publish+"[.PORT[/PROTOCOL]]")
		default:
			names = append(names, l.name)
		}
	}
	return fmt.Errorf("no such label%s: there are %s", input.Suggest(label, ServiceNames()),
		strings.Join(names, ", "))
}

func (p *Settings) readAlgorithm(value string) error {
	if !slices.Contains(Algorithms, value) {
		return fmt.Errorf("unknown algorithm %q: choose one of %s", value, strings.Join(Algorithms, ", "))
	}
	p.Algorithm = value
	return nil
}

func (p *Settings) readSticky(value string) error {
	sticky, err := parseDuration(value, minSticky, maxSticky)
	p.Sticky = (sticky + time.Second - 1).Truncate(time.Second)
	return err
}

func (p *Settings) readPrefer(value string) error {
	if value != "local" {
		return fmt.Errorf("unknown preference %q: choose local, or leave the label out", value)
	}
	p.PreferLocal = true
	return nil
}

func (p *Settings) readSource(value string) error {
	if value != "nat" && value != "client" {
		return fmt.Errorf("unknown source %q: choose client or nat", value)
	}
	p.SNAT = value == "nat"
	return nil
}

func (p *Settings) readReady(value string) error {
	if value != "started" && value != "accepts" {
		return fmt.Errorf("unknown moment %q: choose accepts or started", value)
	}
	p.ReadyWhenStarted = value == "started"
	return nil
}

func (p *Settings) readReadyTimeout(value string) error {
	timeout, err := parseDuration(value, minReadyTimeout, maxReadyTimeout)
	if err == nil {
		p.ReadyTimeout = timeout
	}
	return err
}

func checkSocket(value string) error {
	if value != OwnSocket {
		return fmt.Errorf("%q: say %s, or leave the label out", value, OwnSocket)
	}
	return nil
}

func checkHandover(value string) error {
	if value != TakeNoPorts && value != TakeHostPorts && value != TakeAllPorts {
		return fmt.Errorf("%q: say none, host or all, or leave the label out", value)
	}
	return nil
}

// parseNames parses a list of services.
func parseNames(text string) (names []string, err error) {
	for part := range strings.SplitSeq(text, ",") {
		name := strings.TrimSpace(part)
		switch {
		case name == "" || strings.ContainsAny(name, " \t\n"):
			return nil, fmt.Errorf("%q is not the name of a service: write the label as db, cache", name)
		case slices.Contains(names, name):
			return nil, fmt.Errorf("%s is listed twice", name)
		}
		names = append(names, name)
	}
	return names, nil
}

func parseDuration(text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		return 0, fmt.Errorf("%q is not a duration from %s to %s: write it as 30s, 10m or 1h30m", text,
			input.FormatDuration(least),
			input.FormatDuration(most))
	}
	return d, nil
}

// ParseWeight parses the value of Weight on a node.
func ParseWeight(text string) (uint32, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if err != nil || n < 1 || n > maxWeight {
		return 0, fmt.Errorf("weight %q is not a number from 1 to %d", text, maxWeight)
	}
	return uint32(n), nil
}

func parseWeights(text string) (map[string]uint32, error) {
	out := map[string]uint32{}
	for part := range strings.SplitSeq(text, ",") {
		node, weight, found := strings.Cut(strings.TrimSpace(part), "=")
		if !found || node == "" {
			return nil, fmt.Errorf(
				"%q is not NODE=WEIGHT, a host name or node id and a number: write it as h1=3,h2=1 (on a node the "+
					"label is the number alone)", part)
		}
		n, err := ParseWeight(weight)
		if err != nil {
			return nil, err
		}
		if _, twice := out[node]; twice {
			return nil, fmt.Errorf("node %s has two weights", node)
		}
		out[node] = n
	}
	return out, nil
}

func checkOnOff(value string) error {
	if value != Off && value != "on" {
		return fmt.Errorf("%q is neither on nor off", value)
	}
	return nil
}

// Rotate on a secret or config allows to deploy other content under its name.
const Rotate = "shoal.rotate"

// DefaultDriver on the swarm selects the driver of a network that a client creates on a manager without naming
// one, as Docker Compose does. New clusters have the value bridge. Without the label it is overlay, which is what
// earlier releases did.
const DefaultDriver = "shoal.network.default-driver"
