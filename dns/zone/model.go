// Package zone resolves the DNS names that are visible to a task: the services, tasks, aliases, containers and reverse
// names on the task's networks. Build creates an immutable Zone from a model, and With derives a new Zone from a set of
// changes.
//
// The package is pure and never opens a socket.
package zone

import "net/netip"

// Model is everything that has a name on this node's networks.
type Model struct {
	Networks []Network
}

// Network is one network's names.
type Network struct {
	ID, Name string
	// Services are shared: whoever has one does not modify it.
	Services []*Service `json:",omitempty"`
}

// Service is a service's names on one network.
type Service struct {
	Name string
	// Aliases are further names of the service on this network.
	Aliases []string `json:",omitempty"`
	// VirtualIPs is empty in dnsrr mode: the service's name then resolves to the tasks' addresses.
	VirtualIPs []netip.Addr `json:",omitempty"`
	Tasks      []Task       `json:",omitempty"`
	// Ports get SRV names of the form _port._proto.service.
	Ports []Port `json:",omitempty"`
}

// Port is a named or numbered port of a service.
type Port struct {
	Name     string `json:",omitempty"`
	Protocol string
	Port     uint16
}

// Task is one task's names on one network.
type Task struct {
	// Name is web.3; FullName web.3.<taskid>, which is also the container's name.
	Name, FullName string
	ContainerID    string `json:",omitempty"` // the first 12 hex digits are a name too
	// Hostname is the container's own host name. Several tasks may have the same one.
	Hostname string `json:",omitempty"`
	Addrs    []netip.Addr
	// Draining is set for tasks that are stopping or starting. They have their own names and their reverse name, but
	// the service's name and tasks.SERVICE do not include them, and their host name does only if no other task has
	// it.
	Draining bool `json:",omitempty"`
	// Starting is set for those of them that are starting. The tasks of their own service find them as
	// tasks.SERVICE, and so does everybody while the service has no other task.
	Starting bool `json:",omitempty"`
}

// Client is a task that looks up names.
type Client struct {
	Networks []string // ids, in the client's order
	Service  string   // the name of its service, "" if it has none
}
