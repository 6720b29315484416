package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api"
)

// running is a stack as the managers have it.
type running struct {
	name string
	// services are normalized.
	services []swarm.ServiceSpec
	// networks and configs are those that the services use, by name.
	networks map[string]network.Network
	configs  map[string]swarm.ConfigSpec
	cluster  swarm.ClusterInfo
}

// Write returns the Compose file of a running stack. The warnings name what the file does not say.
func Write(ctx context.Context, c client.APIClient, name string) (file []byte, warnings []string, err error) {
	list, err := listServices(ctx, c, name)
	if err != nil {
		return nil, nil, err
	}
	if len(list) == 0 {
		return nil, nil, errdefs.ErrNotFound.WithMessage(
			"there is no stack " + name + ": list the stacks with netctl stack ls, or specify a Compose file with -c")
	}
	return writeServices(ctx, c, name, list)
}

// WriteService is Write for one service, which need not be in a stack.
func WriteService(ctx context.Context, c client.APIClient, id string) (file []byte, warnings []string, err error) {
	found, err := c.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return nil, nil, err
	}
	service := found.Service
	name := service.Spec.Labels[convert.LabelNamespace]
	if file, warnings, err = writeServices(ctx, c, name, []swarm.Service{service}); name == "" {
		warnings = append(warnings, "the service is not part of a stack, so deploying this file creates a second "+
			"service, STACK_"+
			service.Spec.Name)
	}
	return file, warnings, err
}

func writeServices(ctx context.Context, c client.APIClient, name string, list []swarm.Service) (
	file []byte, warnings []string, err error) {
	stack, err := readStack(ctx, c, name, list)
	if err != nil {
		return nil, nil, err
	}
	w := newWriter(stack)
	for _, spec := range stack.services {
		w.service(spec)
	}
	if n, has := w.top.at("networks")["default"].(always); has && isEmpty(n.Value) {
		w.top.at("networks").take("default")
	}
	if file, err = (style{short: true, escaped: true}).encode(w.top); err != nil {
		return nil, nil, err
	}
	if len(w.outside) > 0 {
		warnings = append(warnings, "these objects must exist before the file is deployed: "+
			strings.Join(w.outside, ", "))
	}
	lost, err := stack.compare(ctx, c, file)
	if err != nil {
		lost = []string{"the file cannot be deployed without changes: " + err.Error()}
	}
	return file, append(warnings, lost...), nil
}

func readStack(ctx context.Context, c client.APIClient, name string, list []swarm.Service) (running, error) {
	r := running{name: name, networks: map[string]network.Network{}, configs: map[string]swarm.ConfigSpec{}}
	info, err := c.Info(ctx, client.InfoOptions{}) // GET /swarm has the join tokens, and is for admins
	if err != nil {
		return r, err
	}
	r.cluster = *apispec.Filled(&info.Info.Swarm.Cluster)
	networks := map[string]network.Network{}
	for _, service := range list {
		have, err := inspect(ctx, c, service.ID, networks)
		if err != nil {
			return r, err
		}
		spec, err := apispec.Normalize(have.named)
		if err != nil {
			return r, fmt.Errorf("service %s: %w", service.Spec.Name, err)
		}
		r.services = append(r.services, spec)
		for _, ref := range spec.TaskTemplate.ContainerSpec.Configs {
			found, err := c.ConfigInspect(ctx, ref.ConfigID, client.ConfigInspectOptions{})
			if err != nil {
				return r, fmt.Errorf("service %s: %w", spec.Name, err)
			}
			r.configs[ref.ConfigName] = found.Config.Spec
		}
	}
	for _, n := range networks {
		r.networks[n.Name] = n
	}
	return r, nil
}

// compare reads a file as a deployment does, and names the fields in which it differs from the services. So no list of
// what a file cannot say has to be kept.
func (r running) compare(ctx context.Context, c client.APIClient, file []byte) (warnings []string, err error) {
	f := files{Source: Source{Name: r.name}, details: types.ConfigDetails{WorkingDir: "/", Environment: types.Mapping{},
		ConfigFiles: []types.ConfigFile{{Filename: r.name, Content: file}}}}
	if f.prescan, err = surveyOf(f.details); err != nil {
		return nil, err
	}
	stack, err := f.load(ctx)
	if err != nil {
		return nil, err
	}
	specs, err := stack.serviceSpecs(ctx, c)
	if err != nil {
		return nil, err
	}
	warnings = stack.Notes
	for _, have := range r.services {
		fields, err := apispec.Differences(have, specs[r.key(have.Name)])
		if err != nil {
			return nil, err
		}
		if r.name == "" { // each stack gives its services names and networks of its own
			fields = slices.DeleteFunc(fields, func(field string) bool {
				return field == "Name" || strings.HasPrefix(field, "TaskTemplate.Networks")
			})
		}
		if len(fields) > 0 {
			warnings = append(warnings, fmt.Sprintf("service %s: deploying the file will change these fields, "+
				"because a Compose file cannot express their current values: %s", have.Name,
				strings.Join(fields, ", ")))
		}
	}
	return warnings, nil
}

// key returns a name without the stack's.
func (r running) key(name string) string { return cmp.Or(strings.TrimPrefix(name, r.name+"_"), name) }

func (r running) owns(labels map[string]string) bool {
	return r.name != "" && labels[convert.LabelNamespace] == r.name
}

// writer makes the file of a stack. It sets every key: encode leaves out those without a value.
type writer struct {
	running
	top  mapping
	keys map[[2]string]string // by section and name
	// outside lists the objects that the file only refers to.
	outside []string
}

func newWriter(stack running) writer {
	return writer{running: stack, top: mapping{}, keys: map[[2]string]string{}}
}

// declare adds an object to its section unless it is there, and returns its key. Without a body it is external.
func (w *writer) declare(section, name string, body mapping) string {
	if key, has := w.keys[[2]string{section, name}]; has {
		return key
	}
	key := w.key(name)
	for w.top.at(section)[key] != nil {
		key += "_"
	}
	usual := w.name + "_" + key
	if body == nil {
		body, usual = mapping{"external": true}, key
		w.outside = append(w.outside, strings.TrimSuffix(section, "s")+" "+name)
	}
	if name != usual {
		body["name"] = name
	}
	w.top.at(section)[key], w.keys[[2]string{section, name}] = always{body}, key
	return key
}

func (w *writer) network(name string) string {
	n := w.networks[name]
	if !w.owns(n.Labels) {
		return w.declare("networks", name, nil)
	}
	options := maps.Clone(n.Options)
	delete(options, api.VNIOption) // the managers have chosen it, and it is free in this swarm only
	apispec.Omit(&n.Driver, "overlay")
	body := mapping{"driver": n.Driver, "driver_opts": options, "internal": n.Internal, "attachable": n.Attachable,
		"enable_ipv6": n.EnableIPv6, "labels": apispec.WithoutStackLabels(n.Labels)}
	if !n.EnableIPv4 {
		body["enable_ipv4"] = always{false}
	}
	var pools []any
	for _, p := range n.IPAM.Config {
		apispec.Omit(&p.Gateway, p.Subnet.Addr().Next())
		isRequired := api.HasParent(n.Driver) || w.hasStaticAddress(p.Subnet)
		hasSettings := p.Gateway.IsValid() || p.IPRange.IsValid() || len(p.AuxAddress) > 0
		if w.assigns(p.Subnet) && !isRequired && !hasSettings {
			continue
		}
		pools = append(pools, mapping{"subnet": p.Subnet, "ip_range": p.IPRange, "gateway": p.Gateway,
			"aux_addresses": withoutReservations(p.AuxAddress)})
	}
	body["ipam"] = mapping{"config": pools}
	return w.declare("networks", name, body)
}

// assigns reports whether a subnet is like those that the managers choose. They do not record whether they have.
func (r running) assigns(subnet netip.Prefix) bool {
	return slices.ContainsFunc(r.cluster.DefaultAddrPool, func(pool netip.Prefix) bool {
		return pool.Contains(subnet.Addr()) && subnet.Bits() == int(r.cluster.SubnetSize)
	})
}

// config puts the content of a config into the file if it is the stack's and a text.
func (w *writer) config(name string) string {
	c := w.configs[name]
	if !w.owns(c.Labels) || !utf8.Valid(c.Data) || slices.Contains(c.Data, 0) {
		return w.declare("configs", name, nil)
	}
	return w.declare("configs", name, configBody(c))
}

func configBody(c swarm.ConfigSpec) mapping {
	return mapping{"content": string(c.Data), "labels": apispec.WithoutStackLabels(c.Labels),
		"template_driver": apispec.Filled(&c.Templating).Name}
}
