package labels

import "strings"

// Label declares a label. Validation, authorization, the version check and the reference page all use this declaration.
type Label struct {
	// Name is the label's constant, whose comment is the text of the reference page.
	Name string
	// On contains the kinds of objects that accept the label.
	On Object
	// Since is the first protocol version that supports the label. Managers reject the label while any node runs an
	// older version. With ManagersOnly, the versions of workers do not matter.
	Since        int
	ManagersOnly bool
	// Deployer allows the deployer role to set the label. Other labels require an admin.
	Deployer bool

	// newValue returns the requirement of a converted value that is newer than the label, and otherwise nil.
	newValue func(value string) *Requirement
	// spell converts a value to its documented spelling. Without it, only surrounding white space is removed.
	spell func(value string) string
	// parse validates the converted value, and stores it if Settings has a field for it.
	parse func(p *Settings, value string) error
	// checkNode replaces parse on a node.
	checkNode func(value string) error
	// suffix describes an optional end of the name, such as a port. parseSuffixed replaces parse for such a name.
	suffix        string
	parseSuffixed func(p *Settings, suffix, value string) error
}

// anyVersion is the Since of a label that needs no version check. Such a label exists in every version, depends on a
// label or a field that is checked, or disables a feature that older versions lack.
const anyVersion = 1

// Requirement is the protocol version that a label requires. It converts to api.Requirement, which describes the
// fields.
type Requirement struct {
	Feature             string
	Plural              bool
	Since               int
	ManagersOnly, Early bool
}

// Requires returns the protocol version that a label requires with this value.
func Requires(label, value string) Requirement {
	l := Lookup(label)
	if l.newValue != nil {
		if required := l.newValue(l.canonical(value)); required != nil {
			return *required
		}
	}
	return Requirement{Feature: "label " + label, Since: l.Since, ManagersOnly: l.ManagersOnly, Early: true}
}

// Object is a kind of object that can have labels, or a set of such kinds.
type Object uint8

// The kinds of objects.
const (
	Service Object = 1 << iota
	Network
	Node
	Secret
	Config
	Swarm
)

// String returns the name of a single kind.
func (o Object) String() string {
	return map[Object]string{
		Service: "service", Network: "overlay network", Node: "node", Secret: "secret", Config: "config",
		Swarm: "swarm",
	}[o]
}

// topic is a section of the reference page, with a link to its guide.
type topic struct {
	title, guide string
	labels       []Label
}

// topics contains all labels, in the order of the reference page.
var topics = []topic{
	balancingTopic, publishTopic, addressTopic, httpTopic, authTopic, allowTopic, jobsTopic, scaleTopic, moveTopic,
	volumeTopic, secretTopic, updateTopic, containerTopic, socketTopic, remoteTopic, uiTopic, tunnelTopic,
	projectTopic, backupTopic, managerTopic,
}

// byName indexes the declarations. suffixed lists the names that can have a suffix.
var byName, suffixed = index()

func index() (byName map[string]Label, suffixed []string) {
	byName = map[string]Label{}
	for _, t := range topics {
		for _, l := range t.labels {
			byName[l.Name] = l
			if l.suffix != "" {
				suffixed = append(suffixed, l.Name)
			}
		}
	}
	return byName, suffixed
}

// Lookup returns the declaration of a label, which may have a suffix. The result for an unknown label is the zero
// value, which applies to no object and no role.
func Lookup(label string) Label { return byName[Base(label)] }

// Base returns the name of a label without its suffix, such as the port in shoal.http.host.3000.
func Base(label string) string {
	for _, base := range suffixed {
		if rest, found := strings.CutPrefix(label, base); found && strings.HasPrefix(rest, ".") {
			return base
		}
	}
	return label
}

// Names returns the labels that a kind of object accepts.
func Names(kind Object) (names []string) {
	for _, t := range topics {
		names = append(names, t.names(kind)...)
	}
	return names
}

func (t topic) names(kind Object) (names []string) {
	for _, l := range t.labels {
		if l.On&kind != 0 {
			names = append(names, l.Name)
		}
	}
	return names
}
