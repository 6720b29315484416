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
	// Algorithm selects how new connections are distributed across tasks. `lc` and `wlc` require the `ip_vs` kernel
	// module on every node.
	// Values: `rr` (round robin), `wrr` (weighted round robin), `lc` (least connections), `wlc` (weighted least
	// connections), `sh` (source address hash), `mh` (consistent source address hash)
	// Default: `rr`
	Algorithm = "shoal.lb.algorithm"
	// Weight sets the relative share of connections for each task on a node. The service label overrides the node
	// label. The algorithms `rr` and `lc` ignore weights.
	// Values: on a node, `1` to `65535`. On a service, a list of `NODE=WEIGHT` by hostname or node ID, such as
	// `h1=3,h2=1`
	// Default: `1`
	Weight = "shoal.lb.weight"
	// Sticky enables session affinity. A client IP address stays with the same task for this long after its last new
	// connection.
	// Values: `1s` to `168h`
	// Default: no affinity
	Sticky = "shoal.lb.sticky"
	// Prefer sends connections to tasks on the client's node, or on the node that the client connected to, while that
	// node has a ready task.
	// Values: `local`
	// Default: no preference
	Prefer = "shoal.lb.prefer"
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
	// Publish restricts published ports to these addresses and interfaces. To restrict a single published port, append
	// `.PORT` or `.PORT/PROTOCOL` to the label name, as in `shoal.publish.addr.8080/tcp`.
	// Values: a comma-separated list of IP addresses, interface names, `localhost`, or `@NAME` for a floating address
	// Default: all addresses
	Publish = "shoal.publish.addr"
	// Ready selects when a task without a health check starts to receive traffic. `accepts` waits until the task
	// accepts TCP connections. `started` only waits until its process runs.
	// Values: `accepts`, `started`
	// Default: `accepts`
	Ready = "shoal.ready"
	// ReadyTimeout limits the wait of `shoal.ready=accepts`. After this time, the task receives traffic anyway.
	// Values: `1ms` to `1h`
	// Default: `10s`
	ReadyTimeout = "shoal.ready.timeout"
	// DependsOn delays new tasks until each listed service has a running task and each listed job has completed. Names
	// are looked up in the service's own stack first.
	// Values: a comma-separated list of service names
	// Default: no dependencies
	DependsOn = "shoal.depends-on"
	// Remote controls whether managers can read logs and access containers, for example with `docker exec`, from
	// another node. `off` on the service or on the node denies the access.
	// Values: `on`, `off`
	// Default: `on`
	Remote = "shoal.remote"
	// Socket gives tasks that mount the Docker socket Shoal's socket, even if dockerd also runs on the node.
	// Values: `own`
	// Default: dockerd's socket if dockerd runs on the node, otherwise Shoal's socket
	Socket = "shoal.socket"
	// Handover selects which published ports the service takes over from another process that listens on them. `host`
	// takes over only host-mode ports. `none` gives up the ports to such a process. `netctl migrate` sets and removes
	// this label.
	// Values: `none`, `host`, `all`
	// Default: ports that are in use are not taken over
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
	if way := MeshReturn(canonical(Return, text)); way == ReturnByEntry || way == ReturnDirect {
		return way, nil
	}
	return "", fmt.Errorf("invalid value %q: use entry or direct", text)
}

// OwnSocket is the only value of Socket.
const OwnSocket = "own"

// prefix begins all labels of this package. Parse refuses every other label that begins with it, since a misspelt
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

// Settings holds the settings that the labels of a service make.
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
	HTTP     HTTP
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
		if lower := strings.ToLower(label); lower != label &&
			(strings.HasPrefix(lower, Scale) || strings.HasPrefix(lower, HTTPNode)) {
			reject(label, labels[label], fmt.Errorf("the label name must be lowercase: use %s", lower))
		}
		if err := CheckAllowSpelling(label); err != nil {
			reject(label, labels[label], err)
		}
		if !IsShoal(label) {
			continue
		}
		if err := p.read(label, Value(labels, label)); err != nil {
			reject(label, labels[label], err)
		}
	}
	if p.SNAT && p.Return == ReturnDirect {
		p.Return = ""
		reject(Return, labels[Return]+labels[Source],
			fmt.Errorf("direct return cannot be combined with %s=nat: remove one of the two labels", Source))
	}
	p.HTTP = p.HTTP.withDefaults(labels)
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
	case Remote, Rebalance, HTTPNode:
		return checkOnOff(canonical(label, value))
	case Drain:
		return checkDrain(canonical(label, value))
	}
	return fmt.Errorf("unknown label: the node labels are %s, %s, %s, %s and %s",
		Weight, Remote, Rebalance, HTTPNode, Drain)
}

// IsShoal reports whether Parse reads the label.
func IsShoal(label string) bool {
	return strings.HasPrefix(label, prefix)
}

// Base returns the name of a label without the port that Publish and HTTPHost can have.
func Base(label string) string {
	for _, base := range []string{Publish, HTTPHost} {
		if rest, found := strings.CutPrefix(label, base); found && strings.HasPrefix(rest, ".") {
			return base
		}
	}
	return label
}

// serviceLabels are the labels of a service, in the order in which an error lists them. read reads the value of one
// into the settings.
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
	{Volume, func(_ *Settings, value string) error { return CheckVolume(value) }},
	{Rebalance, func(_ *Settings, value string) error { return checkOnOff(value) }},
	{Scale, (*Settings).readScale},
	{ScaleCPU, (*Settings).readScaleCPU},
	{ScaleMemory, (*Settings).readScaleMemory},
	{ScaleConnections, (*Settings).readScaleConnections},
	{ScaleRequests, (*Settings).readScaleRequests},
	{ScaleQuery, (*Settings).readScaleQuery},
	{ScaleQueryURL, (*Settings).readScaleQueryURL},
	{ScaleQueryTarget, (*Settings).readScaleQueryTarget},
	{ScaleCooldown, (*Settings).readScaleCooldown},
	{HTTPHost, func(p *Settings, value string) error { return p.readHTTPHost(defaultHTTPPort, value) }},
	{HTTPTLS, (*Settings).readHTTPTLS},
	{HTTPRedirect, (*Settings).readHTTPRedirect},
	{HTTPProtocol, (*Settings).readHTTPProtocol},
	{HTTPStrip, (*Settings).readHTTPStrip},
	{HTTPClients, (*Settings).readHTTPClients},
	{HTTPDrain, (*Settings).readHTTPDrain},
	{HTTPWeight, (*Settings).readHTTPWeight},
	{AllowFrom, func(_ *Settings, value string) error { return CheckAllow(AllowFrom, value) }},
	{AllowTo, func(_ *Settings, value string) error { return CheckAllow(AllowTo, value) }},
	{AllowMode, func(_ *Settings, value string) error { return CheckAllow(AllowMode, value) }},
}

func (p *Settings) read(label, value string) error {
	if port, ok := strings.CutPrefix(label, Publish+"."); ok {
		return p.readPublish(port, value)
	}
	if port, ok := strings.CutPrefix(label, HTTPHost+"."); ok {
		return p.readHTTPHost(port, value)
	}
	if label == HTTPNode+".port" { // other proxies have such a label
		return fmt.Errorf("unknown label: put the port in the name of the host label, as in %s.3000", HTTPHost)
	}
	var names []string
	for _, l := range serviceLabels {
		switch l.name {
		case label:
			return l.read(p, value)
		case Publish:
			names = append(names, Publish+"[.PORT[/PROTOCOL]]")
		case HTTPHost:
			names = append(names, HTTPHost+"[.PORT]")
		default:
			names = append(names, l.name)
		}
	}
	if hint := input.Suggest(label, ServiceNames()); hint != "" {
		return fmt.Errorf("unknown label%s", hint)
	}
	return fmt.Errorf("unknown label: the service labels are %s", strings.Join(names, ", "))
}

func (p *Settings) readAlgorithm(value string) error {
	if !slices.Contains(Algorithms, value) {
		return fmt.Errorf("unknown algorithm %q: use one of %s", value, strings.Join(Algorithms, ", "))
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
		return fmt.Errorf("invalid value %q: use local, or remove the label", value)
	}
	p.PreferLocal = true
	return nil
}

func (p *Settings) readSource(value string) error {
	if value != "nat" && value != "client" {
		return fmt.Errorf("invalid value %q: use client or nat", value)
	}
	p.SNAT = value == "nat"
	return nil
}

func (p *Settings) readReady(value string) error {
	if value != "started" && value != "accepts" {
		return fmt.Errorf("invalid value %q: use accepts or started", value)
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
		return fmt.Errorf("invalid value %q: use %s, or remove the label", value, OwnSocket)
	}
	return nil
}

func checkHandover(value string) error {
	if value != TakeNoPorts && value != TakeHostPorts && value != TakeAllPorts {
		return fmt.Errorf("invalid value %q: use none, host or all, or remove the label", value)
	}
	return nil
}

// parseNames parses a list of services.
func parseNames(text string) (names []string, err error) {
	for part := range strings.SplitSeq(text, ",") {
		name := strings.TrimSpace(part)
		switch {
		case name == "" || strings.ContainsAny(name, " \t\n"):
			return nil, fmt.Errorf("invalid service name %q: use a comma-separated list such as db,cache", name)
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
		return 0, fmt.Errorf("invalid duration %q: use a value from %s to %s, such as 30s or 10m",
			text, input.FormatDuration(least), input.FormatDuration(most))
	}
	return d, nil
}

// ParseWeight parses the value of Weight on a node.
func ParseWeight(text string) (uint32, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(text), 10, 32)
	if err != nil || n < 1 || n > maxWeight {
		return 0, fmt.Errorf("invalid weight %q: use a number from 1 to %d", text, maxWeight)
	}
	return uint32(n), nil
}

func parseWeights(text string) (map[string]uint32, error) {
	out := map[string]uint32{}
	for part := range strings.SplitSeq(text, ",") {
		node, weight, found := strings.Cut(strings.TrimSpace(part), "=")
		if !found || node == "" {
			return nil, fmt.Errorf("invalid entry %q: use NODE=WEIGHT with a hostname or node ID, such as h1=3,h2=1 "+
				"(a plain number is only valid as a node label)", part)
		}
		n, err := ParseWeight(weight)
		if err != nil {
			return nil, err
		}
		if _, twice := out[node]; twice {
			return nil, fmt.Errorf("node %s is listed twice", node)
		}
		out[node] = n
	}
	return out, nil
}

func checkOnOff(value string) error {
	if value != Off && value != On {
		return fmt.Errorf("invalid value %q: use on or off", value)
	}
	return nil
}

// Rotate allows `docker stack deploy` to change the content of a secret or config without changing its name. Services
// that use it are updated.
// Values: `true`, `false`
// Default: `false`
const Rotate = "shoal.rotate"

// DefaultDriver selects the driver of networks that are created on a manager without a driver, as Docker Compose does.
// Values: `bridge`, `overlay`
// Default: new swarms set `bridge`. A swarm without the label uses `overlay`
const DefaultDriver = "shoal.network.default-driver"
