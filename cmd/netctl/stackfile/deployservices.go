package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api"
	"shoal/control/api/labels"
)

// serviceChange creates or updates a service.
type serviceChange struct {
	// have is nil for a new service.
	have *runningService
	// spec is what the files ask for. It refers to networks by name.
	spec         swarm.ServiceSpec
	registryAuth string
	// requestLabels apply only to the request, so they are not compared with the running service.
	requestLabels map[string]string
	// recreate replaces the tasks even if nothing has changed.
	recreate bool
}

// serviceSpecs returns the services of the files by their keys. The client supplies the IDs of secrets and configs.
func (s *Stack) serviceSpecs(ctx context.Context, c client.APIClient) (map[string]swarm.ServiceSpec, error) {
	specs, err := convert.Services(ctx, s.namespace(), s.Config, c)
	if err != nil {
		return nil, err
	}
	for _, service := range s.Config.Services {
		for _, server := range service.DNS { // docker/cli would ignore an invalid address
			if _, err := netip.ParseAddr(server); err != nil && server != "" {
				return nil, fmt.Errorf("service %s: invalid dns server %q: use an IP address", service.Name, server)
			}
		}
		spec := specs[service.Name]
		// docker/cli 28 and 29 translate the key restart differently. Running services have the older form.
		if policy := spec.TaskTemplate.RestartPolicy; policy != nil && service.Deploy.RestartPolicy == nil {
			apispec.Filled(&policy.MaxAttempts)
			if policy.Condition != swarm.RestartPolicyConditionOnFailure {
				policy.MaxAttempts = nil
			}
		}
		if s.projectMode {
			spec.Labels[labels.Project] = "true"
		}
		for _, amend := range s.amendments[spec.Name] {
			amend(&spec)
		}
		s.useBuild(&spec)
		specs[service.Name] = spec
	}
	return specs, nil
}

func (d networkDeployment) putServices(ctx context.Context) error {
	specs, err := d.serviceSpecs(ctx, d.cluster)
	if err != nil {
		return err
	}
	running, err := listServices(ctx, d.cluster, d.name)
	if err != nil {
		return err
	}
	d.dropUnusableMACs(specs)
	d.dropAddressesDuringUpgrade(ctx, specs, running)
	d.keepReplicas(specs, running)
	d.dropAbsentDependencies(specs, running)
	ids := map[string]string{}
	for _, have := range running {
		ids[have.Spec.Name] = have.ID
	}
	networks := map[string]network.Network{}
	for _, have := range d.existing { // saves a request for each network
		networks[have.ID] = have
	}
	return inWorkingOrder(inStorageOrder(specs, ids), func(key string) (func() error, error) {
		name := specs[key].Name
		id, exists := ids[name]
		change, err := d.changeOf(ctx, id, specs[key], networks)
		if !d.isOneOff(name) {
			fmt.Fprintln(d.Progress, d.describe(name, id, change))
		} else if err == nil {
			change.have, change.spec = nil, d.oneOff.job(change.spec)
		}
		change.requestLabels = d.requestLabels(&change.spec)
		send := func() error {
			err := d.target.putService(ctx, change)
			// If the look-up of PlanBuilds has found different images on the nodes, the manager rejects the name once.
			if errdefs.IsConflict(err) && len(d.builds) > 0 && d.ResolveImage == ResolveNever {
				err = d.target.putService(ctx, change)
			}
			return failure(exists, "service", name, err)
		}
		return send, failure(exists, "service", name, err)
	})
}

// describe returns the progress line of a change. netctl stack deploy prints the lines of docker stack deploy, which
// calls every existing service updated. Users of Compose would conclude that the service is restarted.
func (d deployment) describe(name, id string, c serviceChange) string {
	switch {
	case id == "":
		return "Creating service " + name
	case len(d.declared) == 0 || !c.keepsSpec():
		return fmt.Sprintf("Updating service %s (id: %s)", name, id)
	case api.IsStopped(c.have.Service):
		return "Starting service " + name
	}
	return "Service " + name + " is up to date"
}

// changeOf completes the specification from the files with the image's digest and with what an existing service keeps.
// id is empty for a new service.
func (d deployment) changeOf(ctx context.Context, id string, spec swarm.ServiceSpec,
	networks map[string]network.Network) (change serviceChange, err error) {
	task := &spec.TaskTemplate
	image, lookUp := task.ContainerSpec.Image, d.ResolveImage != ResolveNever
	if d.RegistryAuth != nil {
		if change.registryAuth, err = d.RegistryAuth(image); err != nil {
			return change, err
		}
	}
	if id != "" {
		have, err := inspect(ctx, d.cluster, id, networks)
		if err != nil {
			return change, err
		}
		change.have = &have
		if d.ResolveImage != ResolveAlways && image == have.Spec.Labels[convert.LabelImage] &&
			(!d.RestoreImages || RunsDeployedImage(have.Spec)) && !d.hasPulledUpdate(ctx, change, image) {
			task.ContainerSpec.Image, lookUp = have.Spec.TaskTemplate.ContainerSpec.Image, false
		}
	}
	if builtVersionOf(&spec).image != "" || d.awaitsBuild(image) {
		lookUp = false
	}
	if lookUp && pin(ctx, d.cluster, task, change.registryAuth) != nil && id != "" {
		fmt.Fprintf(d.Warnings, "image %s could not be accessed on a registry, so it is not pinned to a digest, and "+
			"nodes may run different versions of it\n", apispec.Tagged(image))
	}
	if change.have != nil {
		d.warnAboutRemovedPolicy(change.have.Spec, spec)
		d.keepArchives(task.ContainerSpec, change.have.Spec.TaskTemplate.ContainerSpec)
		inherit(&spec, change.have.Spec)
		change.recreate = d.Recreate && d.isNamed(spec.Name)
	}
	change.spec = spec
	return change, nil
}

// RunsDeployedImage reports whether a service still has the image that its last deployment named.
func RunsDeployedImage(spec swarm.ServiceSpec) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && strings.HasPrefix(c.Image+"@", apispec.Tagged(spec.Labels[convert.LabelImage])+"@")
}

// pin adds the digest to the image, and restricts the task to the image's platforms unless the files have chosen one.
// Docker's client can do this within its request, which is too late for a comparison with the running service.
func pin(ctx context.Context, c client.APIClient, task *swarm.TaskSpec, auth string) error {
	image := apispec.Tagged(task.ContainerSpec.Image)
	found, err := c.DistributionInspect(ctx, image, client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	if err != nil {
		return err
	}
	if digest := found.Descriptor.Digest; !strings.Contains(image, "@") && digest != "" {
		task.ContainerSpec.Image = image + "@" + digest.String()
	}
	placement := apispec.Filled(&task.Placement)
	if len(placement.Platforms) > 0 {
		return nil
	}
	for _, p := range found.Platforms {
		if strings.EqualFold(p.Architecture, "arm") { // nodes report a variant, such as armv7l
			p.Architecture = ""
		}
		placement.Platforms = append(placement.Platforms, swarm.Platform{Architecture: p.Architecture, OS: p.OS})
	}
	return nil
}

// inherit copies the settings that the files do not decide from the running service.
func inherit(next *swarm.ServiceSpec, current swarm.ServiceSpec) {
	task, running := &next.TaskTemplate, current.TaskTemplate
	task.ForceUpdate = running.ForceUpdate
	if image := task.ContainerSpec.Image; strings.Contains(image, "@") && image == running.ContainerSpec.Image {
		placement := apispec.Filled(&task.Placement)
		had := cmp.Or(running.Placement, placement).Platforms
		if len(placement.Platforms) == 0 || slices.Equal(distinct(placement.Platforms), distinct(had)) {
			placement.Platforms = had
		}
	}
	if scales(next.Labels) && next.Mode.Replicated != nil && current.Mode.Replicated != nil {
		next.Mode = current.Mode // with a kept template, another number would count as `service scale`
	}
}

// distinct returns a list of platforms as docker 29 stores it: without duplicates, and without the entries for an
// image's attestations.
func distinct(platforms []swarm.Platform) (out []swarm.Platform) {
	for _, p := range platforms {
		if p.OS != "unknown" && p.Architecture != "unknown" && !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	return out
}

// request returns the specification to send.
func (c serviceChange) request() (swarm.ServiceSpec, error) {
	spec, err := c.merged()
	if c.recreate {
		spec.TaskTemplate.ForceUpdate++
	}
	spec.Labels = maps.Clone(spec.Labels)
	maps.Copy(spec.Labels, c.requestLabels)
	return spec, err
}

// keepsSpec reports whether the change leaves the specification of an existing service as it is.
func (c serviceChange) keepsSpec() bool {
	if c.have == nil || c.recreate {
		return false
	}
	spec, err := c.merged()
	return err == nil && reflect.DeepEqual(spec, c.have.Spec)
}

// merged keeps the parts of the running service that mean the same as the new ones. The managers compare field by
// field, so they would replace tasks for a default that is spelled out, or for another order of variables.
func (c serviceChange) merged() (swarm.ServiceSpec, error) {
	next := c.spec
	if c.have == nil {
		return next, nil
	}
	changed, err := apispec.Differences(c.have.named, next)
	if err != nil {
		return next, err
	}
	if len(changed) == 0 && RunsDeployedImage(c.have.Spec) {
		return c.have.Spec, nil
	}
	below := func(part string) bool {
		return slices.ContainsFunc(changed, func(field string) bool { return strings.HasPrefix(field, part) })
	}
	if !below("EndpointSpec.") {
		next.EndpointSpec = c.have.Spec.EndpointSpec
	}
	if !below("TaskTemplate.") {
		next.TaskTemplate = c.have.Spec.TaskTemplate
	}
	return next, nil
}
