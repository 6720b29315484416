// Package constraint parses placement constraints such as "node.labels.disk == ssd", and decides whether a node
// satisfies them. The scheduler, the global orchestrator and the updater share this package, so they always agree. It
// reads only the node that the caller passes.
package constraint

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/internal/input"
)

// Constraint is one parsed expression: KEY == VALUE or KEY != VALUE.
type Constraint struct {
	// Key names the compared property of a node, as the operator wrote it.
	Key string
	// Not is true for "!=".
	Not bool
	// Value is compared without regard to case.
	Value string
}

// The patterns that Docker allows for a key and a value.
var (
	keyPattern   = regexp.MustCompile(`^(?i)[a-z_][a-z0-9\-_.]+$`)
	valuePattern = regexp.MustCompile(`^(?i)[a-z0-9:\-_\s\.\*\(\)\?\+\[\]\\\^\$\|\/]+$`)
)

// Parse parses expressions. Its errors are of kind Invalid and have Docker's texts.
func Parse(expressions []string) ([]Constraint, error) {
	parsed := make([]Constraint, 0, len(expressions))
	for _, e := range expressions {
		c, err := parse(e)
		if err != nil {
			return nil, err
		}
		parsed = append(parsed, c)
	}
	return parsed, nil
}

func parse(expression string) (Constraint, error) {
	key, value, found := strings.Cut(expression, "==")
	not := false
	if !found {
		key, value, found = strings.Cut(expression, "!=")
		not = true
	}
	if !found {
		return Constraint{}, api.Errorf(api.Invalid, "constraint expected one operator from ==, !=")
	}
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	if !keyPattern.MatchString(key) {
		return Constraint{}, api.Errorf(api.Invalid, "key '%s' is invalid", key)
	}
	if !valuePattern.MatchString(value) {
		return Constraint{}, api.Errorf(api.Invalid, "value '%s' is invalid", value)
	}
	return Constraint{Key: key, Not: not, Value: value}, nil
}

// properties are the keys of constraints, apart from labels.
var properties = []string{"node.id", "node.hostname", "node.role", "node.ip", "node.platform.os", "node.platform.arch"}

// Check returns an Invalid error if no node has a property with the key, so that a task would wait for ever.
func (c Constraint) Check() error {
	if _, known := c.property(&api.Node{}); known {
		return nil
	}
	candidates := append(slices.Clone(properties), nodeLabels+c.Key[strings.LastIndexByte(c.Key, '.')+1:])
	return api.Errorf(api.Invalid, "constraint on %s: unknown node attribute%s: use %s, node.labels.NAME or "+
		"engine.labels.NAME", c.Key, input.Suggest(c.Key, candidates), strings.Join(properties, ", "))
}

// Warning describes a valid constraint that is probably a mistake, and returns "" for any other.
func (c Constraint) Warning() string {
	isRole := strings.EqualFold(c.Value, "manager") || strings.EqualFold(c.Value, "worker")
	if !strings.EqualFold(c.Key, "node.role") || isRole {
		return ""
	}
	matches := "no node"
	if c.Not {
		matches = "every node"
	}
	return "the constraint on node.role matches " + matches + ": the roles are manager and worker, not " + c.Value
}

// MatchExpressions reports whether the node satisfies every expression. If an expression cannot be parsed, no node
// does: the API refuses such a constraint before it gets here.
func MatchExpressions(expressions []string, n *api.Node) bool {
	if len(expressions) == 0 {
		return true
	}
	parsed, err := Parse(expressions)
	return err == nil && Match(parsed, n)
}

// Match reports whether the node satisfies every constraint. No node satisfies a constraint with an unknown key,
// neither with == nor with !=.
func Match(constraints []Constraint, n *api.Node) bool {
	for _, c := range constraints {
		if !c.match(n) {
			return false
		}
	}
	return true
}

const (
	nodeLabels   = "node.labels."
	engineLabels = "engine.labels."
)

// match reports whether the node satisfies the constraint.
func (c Constraint) match(n *api.Node) bool {
	have, known := c.property(n)
	switch strings.ToLower(c.Key) {
	case "node.ip":
		return c.compareAddr(have)
	case "node.platform.arch":
		c.Value = Arch(c.Value)
	}
	return known && c.compare(have)
}

// property returns the node's property that the constraint compares. known is false if nodes have none with its key.
// control/leader plans again only when a field that is read here changes: see sameForOrchestrators there.
func (c Constraint) property(n *api.Node) (have string, known bool) {
	switch key := strings.ToLower(c.Key); {
	case key == "node.id":
		return n.ID, true
	case key == "node.hostname":
		return n.Description.Hostname, true
	case key == "node.role":
		return string(n.Spec.Role), true
	case key == "node.ip":
		return n.Status.Addr, true
	case key == "node.platform.os":
		return n.Description.Platform.OS, true
	case key == "node.platform.arch":
		return Arch(n.Description.Platform.Architecture), true
	case strings.HasPrefix(key, nodeLabels):
		return n.Spec.Labels[c.Key[len(nodeLabels):]], true
	case strings.HasPrefix(key, engineLabels):
		return n.Description.Engine.Labels[c.Key[len(engineLabels):]], true
	}
	return "", false
}

func (c Constraint) compare(have string) bool {
	return strings.EqualFold(have, c.Value) != c.Not
}

// compareAddr accepts an address or a prefix in CIDR notation as value.
func (c Constraint) compareAddr(have string) bool {
	addr, err := netip.ParseAddr(have)
	if err != nil {
		return false
	}
	if prefix, err := netip.ParsePrefix(c.Value); err == nil {
		return prefix.Contains(addr.Unmap()) != c.Not
	}
	want, err := netip.ParseAddr(c.Value)
	return err == nil && (want == addr) != c.Not
}

// Arch returns one name for each processor architecture: images use amd64 and arm64 where the kernel uses x86_64 and
// aarch64.
func Arch(name string) string {
	return platforms.Normalize(ocispec.Platform{Architecture: name}).Architecture
}
