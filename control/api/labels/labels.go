package labels

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/internal/input"
)

// prefix begins all labels of this package. Parse rejects every other label with this prefix, because a
// misspelled label would silently have no effect.
const prefix = "shoal."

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
	// PreferLabel is the name of a node label. New flows prefer the nodes that have the value of the client's node.
	PreferLabel string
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
	p.HTTP.Options.HTTPS = Value(labels, HTTPProtocol) == ProtocolHTTPS // the default port of HTTPHost depends on it
	var problems []Problem
	reject := func(label, value string, err error) {
		problems = append(problems, Problem{label, value, fmt.Errorf("label %s: %w", label, err)})
	}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if name, plural := strings.CutPrefix(label, HTTPHeader+"s."); plural { // as in Traefik
			reject(label, labels[label], fmt.Errorf("unknown label: use %s.%s", HTTPHeader, name))
			continue
		}
		if lower := lowercaseName(label); lower != label &&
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

// IsShoal reports whether Parse reads the label.
func IsShoal(label string) bool {
	return strings.HasPrefix(label, prefix)
}

func (p *Settings) read(label, value string) error {
	l := Lookup(label)
	switch {
	case l.On&Service != 0 && l.Name == label:
		return l.parse(p, value)
	case l.On&Service != 0:
		return l.parseSuffixed(p, strings.TrimPrefix(label, l.Name+"."), value)
	case label == HTTPNode+".port": // other proxies have such a label
		return fmt.Errorf("unknown label: put the port in the name of the host label, as in %s.3000", HTTPHost)
	}
	names := Names(Service)
	if hint := input.Suggest(label, names); hint != "" {
		return fmt.Errorf("unknown label%s", hint)
	}
	for i, name := range names {
		names[i] += byName[name].suffix
	}
	return fmt.Errorf("unknown label: the service labels are %s", strings.Join(names, ", "))
}

// Check returns an error if a shoal.* label does not apply to the kind of object, or has an invalid value. Use Read to
// check all labels of a service together.
func Check(kind Object, label, value string) error {
	l := byName[label]
	switch {
	case l.On&kind == 0:
		names := Names(kind)
		if len(names) == 1 {
			return fmt.Errorf("unknown label: the only %s label is %s", kind, names[0])
		}
		return fmt.Errorf("unknown label: the %s labels are %s", kind, enumerate(names, "and"))
	case kind == Node && l.checkNode != nil:
		return l.checkNode(value)
	}
	return l.parse(new(Settings), l.canonical(value))
}

func parseDuration(text string, least, most time.Duration) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < least || d > most {
		return 0, fmt.Errorf("invalid duration %q: use a value from %s to %s, such as 30s or 10m",
			text, input.FormatDuration(least), input.FormatDuration(most))
	}
	return d, nil
}
