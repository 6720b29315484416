package main

import (
	"encoding/json"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/docker/go-connections/nat"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/storage"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
)

// objectsByField identifies the type of an object by the first of these JSON fields that the object has. The order
// matters, because a container that is inspected by its task's ID also has the fields of the task.
var objectsByField = []struct {
	field  string
	object any
}{
	{"HostConfig", container.InspectResponse{}}, {"DesiredState", swarm.Task{}}, {"RootFS", image.InspectResponse{}},
	{"IPAM", network.Inspect{}}, {"Endpoint", swarm.Service{}}, {"Description", swarm.Node{}},
	{"Mountpoint", volume.Volume{}}, {"Enabled", plugin.Plugin{}},
}

// layout describes a struct of Docker 28 in terms of the current struct. In a list of fields, A..B is a range of the
// current fields.
type layout struct {
	// removed is a struct with the fields that the current struct lacks or declares differently.
	removed any
	// embedded lists the structs that were embedded at the start, each as its name and its fields.
	embedded []string
	// fields lists the other fields in their order.
	fields string
}

// layouts contains the structs that differ between Docker 28 and the current API types.
var layouts = map[reflect.Type]layout{
	reflect.TypeFor[container.InspectResponse](): {
		removed:  struct{ GraphDriver storage.DriverData }{},
		embedded: []string{"*ContainerJSONBase ID..GraphDriver SizeRw SizeRootFs"},
		fields:   "Mounts..ImageManifestDescriptor",
	},
	reflect.TypeFor[container.NetworkSettings](): {
		removed: struct {
			Bridge, EndpointID, Gateway, IPAddress, MacAddress       string
			GlobalIPv6Address, IPv6Gateway, LinkLocalIPv6Address     string
			IPPrefixLen, GlobalIPv6PrefixLen, LinkLocalIPv6PrefixLen int
			SecondaryIPAddresses, SecondaryIPv6Addresses             []any
			HairpinMode                                              bool
		}{},
		embedded: []string{
			"NetworkSettingsBase Bridge SandboxID..Ports HairpinMode LinkLocalIPv6Address LinkLocalIPv6PrefixLen " +
				"SecondaryIPAddresses SecondaryIPv6Addresses",
			"DefaultNetworkSettings EndpointID Gateway GlobalIPv6Address GlobalIPv6PrefixLen IPAddress IPPrefixLen " +
				"IPv6Gateway MacAddress",
		},
		fields: "Networks",
	},
	reflect.TypeFor[container.Config](): {
		removed: struct {
			MacAddress string `json:",omitempty"`
			OnBuild    []string
		}{},
		fields: "Hostname..NetworkDisabled MacAddress OnBuild..Shell",
	},
	reflect.TypeFor[container.HostConfig](): {fields: "Binds..Runtime Isolation Resources Mounts..Init"},
	reflect.TypeFor[container.Resources](): {
		removed: struct {
			KernelMemory, KernelMemoryTCP int64 `json:",omitempty"`
		}{},
		fields: "CPUShares..DeviceRequests KernelMemory KernelMemoryTCP MemoryReservation..IOMaximumBandwidth",
	},
	reflect.TypeFor[image.InspectResponse](): {
		removed: struct {
			Author, Comment, DockerVersion, Parent string
			Container                              string            `json:",omitempty"`
			ContainerConfig                        *container.Config `json:",omitempty"`
			VirtualSize                            int64             `json:",omitempty"`
			GraphDriver                            storage.DriverData
		}{},
		fields: "ID..RepoDigests Parent Comment Created Container ContainerConfig DockerVersion Author..Size " +
			"VirtualSize GraphDriver..Manifests",
	},
	reflect.TypeFor[image.ImageProperties](): {fields: "Platform Size Containers"},
	reflect.TypeFor[network.Inspect]():       {fields: "Name..ConfigOnly Containers Options Labels Peers Services"},
	reflect.TypeFor[network.EndpointSettings](): {
		fields: "IPAMConfig..Aliases MacAddress DriverOpts..IPAddress IPPrefixLen..DNSNames",
	},
	reflect.TypeFor[swarm.ResourceRequirements](): {fields: "Limits Reservations"},
	reflect.TypeFor[swarm.ServiceSpec](): {
		removed: struct {
			Networks []swarm.NetworkAttachmentConfig `json:",omitempty"`
		}{},
		fields: "Annotations TaskTemplate..RollbackConfig Networks EndpointSpec",
	},
	reflect.TypeFor[registry.ServiceConfig](): {
		removed: struct {
			AllowNondistributableArtifactsCIDRs, AllowNondistributableArtifactsHostnames []string `json:",omitempty"`

			InsecureRegistryCIDRs []*cidr
			ExtraFields           map[string]any `json:"-"`
		}{},
		fields: "AllowNondistributableArtifactsCIDRs AllowNondistributableArtifactsHostnames " +
			"InsecureRegistryCIDRs..Mirrors ExtraFields",
	},
	reflect.TypeFor[system.Commit](): {
		removed: struct {
			Expected string `json:",omitempty"`
		}{},
		fields: "ID Expected",
	},
	reflect.TypeFor[system.Info](): {
		removed: struct {
			KernelMemory, KernelMemoryTCP bool `json:",omitempty"`
		}{},
		fields: "ID..SwapLimit KernelMemory KernelMemoryTCP CPUCfsPeriod..DiscoveredDevices Containerd Warnings",
	},
}

// cidr is a network in "info", where templates can use its IP and its Mask.
type cidr net.IPNet

// String implements fmt.Stringer.
func (c *cidr) String() string { return (*net.IPNet)(c).String() }

// MarshalText implements encoding.TextMarshaler.
func (c *cidr) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *cidr) UnmarshalText(text []byte) error {
	_, parsed, err := net.ParseCIDR(string(text))
	if err == nil {
		*c = cidr(*parsed)
	}
	return err
}

// objectType returns the type of an object that an inspect command has printed.
func objectType(raw []byte) (reflect.Type, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(raw, &fields); err != nil {
		return nil, err
	}
	for _, candidate := range objectsByField {
		if fields[candidate.field] != nil {
			return reflect.TypeOf(candidate.object), nil
		}
	}
	var secret swarm.Secret
	err := json.Unmarshal(raw, &secret)
	if secret.Spec.Data != nil && secret.Spec.Driver == nil { // the daemon never returns the data of a secret
		return reflect.TypeFor[swarm.Config](), err
	}
	return reflect.TypeOf(secret), err
}

// releasedType returns t with the fields of Docker 28, and with strings for addresses. Otherwise a template would print
// an empty address as "invalid IP" and treat it as true. A type that needs no change keeps its methods. With newer, the
// type also keeps the fields that Docker has added since.
func releasedType(t reflect.Type, newer bool) reflect.Type {
	switch reflect.Zero(t).Interface().(type) {
	case netip.Addr, netip.Prefix, network.HardwareAddr, container.ContainerState, container.HealthStatus,
		swarm.FailureAction, swarm.UpdateOrder:
		return reflect.TypeFor[string]()
	case network.Port:
		return reflect.TypeFor[nat.Port]()
	case *cidr:
		if newer {
			return reflect.TypeFor[string]()
		}
	case swarm.Config:
		if newer { // release 6 decoded both as a secret, which has all fields of a config
			return reflect.TypeFor[swarm.Secret]()
		}
	case json.RawMessage:
		return t
	}
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return reflect.PointerTo(releasedType(t.Elem(), newer))
	case kind == reflect.Slice:
		return reflect.SliceOf(releasedType(t.Elem(), newer))
	case kind == reflect.Map:
		return reflect.MapOf(releasedType(t.Key(), newer), releasedType(t.Elem(), newer))
	case kind != reflect.Struct || t.Name() != "" && !strings.HasPrefix(t.PkgPath(), "github.com/moby/moby/"):
		return t
	}
	fields := slices.Collect(t.Fields())
	l, changed := layouts[t]
	if changed {
		fields = l.apply(t, newer)
	}
	for i, f := range fields {
		fields[i].Type = releasedType(f.Type, newer)
		changed = changed || fields[i].Type != f.Type
	}
	if !changed {
		return t
	}
	return reflect.StructOf(fields)
}

// apply returns the fields of t in this layout.
func (l layout) apply(t reflect.Type, newer bool) (fields []reflect.StructField) {
	// known has the current fields in their order, including those of embedded structs, and then the removed fields.
	known, direct := reflect.VisibleFields(t), slices.Collect(t.Fields())
	if l.removed != nil {
		for f := range reflect.TypeOf(l.removed).Fields() {
			known, direct = setField(known, f), setField(direct, f)
		}
	}
	take := func(names []string) (taken []reflect.StructField) {
		for _, name := range names {
			first, last, isRange := strings.Cut(name, "..")
			if !isRange {
				last = first
			}
			taken = append(taken, known[fieldIndex(known, first):fieldIndex(known, last)+1]...)
		}
		return taken
	}
	for _, text := range l.embedded {
		names := strings.Fields(text)
		inner := take(names[1:])
		name, pointer := strings.CutPrefix(names[0], "*")
		embedded := reflect.StructField{Name: name, Type: reflect.StructOf(inner), Anonymous: true}
		if pointer {
			embedded.Type = reflect.PointerTo(embedded.Type)
		}
		fields = append(fields, embedded)
		direct = slices.DeleteFunc(direct, func(f reflect.StructField) bool { return fieldIndex(inner, f.Name) >= 0 })
	}
	if newer {
		return append(fields, direct...)
	}
	return append(fields, take(strings.Fields(l.fields))...)
}

func fieldIndex(fields []reflect.StructField, name string) int {
	return slices.IndexFunc(fields, func(f reflect.StructField) bool { return f.Name == name })
}

func setField(fields []reflect.StructField, f reflect.StructField) []reflect.StructField {
	if i := fieldIndex(fields, f.Name); i >= 0 {
		fields[i] = f
		return fields
	}
	return append(fields, f)
}
