package dockerapi

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate"
	"shoal/control/scheduler/constraint"
	"shoal/control/store"
)

// specBody is a service's spec as clients send it. Old clients put the networks beside the task template, not into
// it.
type specBody struct {
	swarm.ServiceSpec
	Networks []swarm.NetworkAttachmentConfig
}

// readSpec reads the spec of a request, without the fields that are newer than the client's API version. It does not
// look at the cluster's state.
func (a *API) readSpec(r *http.Request) (swarm.ServiceSpec, error) {
	var body specBody
	if err := wire.ReadJSON(r, &body); err != nil {
		return swarm.ServiceSpec{}, err
	}
	spec := body.ServiceSpec
	if len(spec.TaskTemplate.Networks) == 0 {
		spec.TaskTemplate.Networks = body.Networks
	}
	ignoreNewer(&spec, wire.VersionOf(r))
	if c := spec.TaskTemplate.ContainerSpec; c != nil && a.cfg.ResolveError != nil {
		return spec, a.cfg.ResolveError(c.Image)
	}
	return spec, nil
}

func (a *API) createService(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	spec, err := a.readSpec(r)
	if err != nil {
		return err
	}
	auth, err := readRegistryAuth(r, &spec)
	if err != nil {
		return err
	}
	if spec.Name == "" {
		v := a.store().View()
		spec.Name = randomName(func(name string) bool { return v.ServiceByName(name) != nil })
	}
	deployment, err := takeDeployment(&spec)
	if err != nil {
		return err
	}
	id, consent := api.NewID(), takeConsent(&spec)
	var warnings []string
	var pin imagePin
	err = a.change(consent.context(r), func(v *store.View) ([]api.Op, error) {
		s := &api.Service{}
		s.ID = id
		s.Spec = copySpec(spec)
		// This check comes first, because validation would describe another stack's secret.
		if err := access.CallerOf(r.Context()).CheckHTTP(v, &s.Spec); err != nil {
			return nil, err
		}
		if err := checkNewSpec(v, &s.Spec, nil); err != nil {
			return nil, err
		}
		s.NoteGenerations(v.Object)
		s.BeginScale()
		warnings = otherReplicas(s, askedReplicas(&spec))
		if v.ServiceByName(s.Spec.Name) != nil {
			return nil, api.Errorf(api.Conflict, "name conflicts with an existing object: service %s already exists",
				s.Spec.Name)
		}
		runJob(s, nil, time.Now())
		recordDeployment(v, deployment, s, nil)
		ops := append(addNodeNetworks(v, &s.Spec), auth.assign(v, s, "")...)
		if err := a.pinImage(r.Context(), v, &pin, s, nil, auth); err != nil {
			return nil, err
		}
		notes, err := a.keepAnonymous(r.Context(), v, s, nil, auth, consent.renew)
		warnings = append(warnings, notes...)
		return append(ops, api.Create(s)), err
	})
	if err != nil {
		return err
	}
	warnings = slices.Concat(warnings, consent.warnings, pin.warnings, specWarnings(a.store().View(), &spec))
	return wire.WriteJSON(w, http.StatusCreated, swarm.ServiceCreateResponse{ID: id, Warnings: warnings})
}

// specWarnings returns a warning for each part of an accepted spec that has no effect or may not work.
func specWarnings(v *store.View, spec *swarm.ServiceSpec) []string {
	warnings := slices.Concat(nodeNetworkWarnings(spec), labels.Misspelled(spec.Labels), tlsWarnings(v, spec))
	warnings = slices.Concat(warnings, authWarnings(v, spec), addressWarnings(v, spec))
	constraints, _ := constraint.Parse(orchestrate.Constraints(&spec.TaskTemplate)) // the spec was validated
	for _, c := range constraints {
		if warning := c.Warning(); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

// checkService refuses what creating the service would, or updating the one of that name. It changes nothing.
func (a *API) checkService(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	spec, err := a.readSpec(r)
	if err != nil {
		return err
	}
	v := a.store().View()
	if err := checkNewSpec(v, &spec, v.ServiceByName(spec.Name)); err != nil {
		return hideOwner(r.Context(), v, err)
	}
	return wire.WriteJSON(w, http.StatusOK, struct{}{})
}

// copySpec returns a deep copy. It uses the Copy method of api.Service.
func copySpec(spec swarm.ServiceSpec) swarm.ServiceSpec {
	s := api.Service{}
	s.Spec = spec
	return s.Copy().Spec
}

// checkNewSpec normalizes the spec of a new service, or of one to update, and checks it against the cluster's state.
// old is the service to update, nil for a new one: what it has already is not refused.
func checkNewSpec(v *store.View, spec *swarm.ServiceSpec, old *api.Service) error {
	if err := restoreMasked(spec, old); err != nil {
		return err
	}
	if err := resolveNetworks(v, spec); err != nil {
		return err
	}
	if err := normalizeSpec(spec); err != nil {
		return err
	}
	if old == nil {
		if err := validate.Change(specRules(v), spec); err != nil {
			return err
		}
		return validate.Change(stateRules(v, ""), spec)
	}
	if err := validate.Change(specRules(v), spec, acceptedSpecs(old)...); err != nil {
		return err
	}
	return validate.Change(stateRules(v, old.ID), spec, &old.Spec)
}

// acceptedSpecs returns what the service is and what it can be rolled back to, with today's defaults.
func acceptedSpecs(s *api.Service) (accepted []*swarm.ServiceSpec) {
	for _, stored := range []*swarm.ServiceSpec{&s.Spec, s.PreviousSpec, unpublishedPolicy(s)} {
		if stored == nil {
			continue
		}
		spec := copySpec(*stored)
		if normalizeSpec(&spec) == nil {
			accepted = append(accepted, &spec)
		}
	}
	return accepted
}

// stateRules returns the rules for what a spec needs of the cluster as it is now: a spec that was accepted can lose it,
// so a rollback is checked too. self is the id of the service, "" for a new one.
func stateRules(v *store.View, self string) func(*validate.Violations, *swarm.ServiceSpec) {
	return func(r *validate.Violations, spec *swarm.ServiceSpec) {
		attachmentRules(r, v, spec)
		c := spec.TaskTemplate.ContainerSpec
		for _, kind := range []api.Kind{api.KindSecret, api.KindConfig} {
			missing := missingFiles(v, c, kind)
			r.Add(string(kind), missing, errMissingFiles(kind, missing))
		}
		archiveRules(r, v, c)
		validate.LabelVersionRules(r, spec.Labels, v.Cluster(), v.Nodes)
		r.Add(labels.DependsOn, spec.Labels[labels.DependsOn], checkDependencies(v, spec))
		r.Add(labels.OneOff, spec.Labels[labels.OneOff], checkOneOffIdentity(v, spec))
		algorithm := algorithmOf(spec)
		r.Add(labels.Algorithm, algorithm, checkBalancers(v, algorithm))
		floatingAddressRules(r, v, spec)
		serviceAddressRules(r, v, spec, self)
		portRules(r, v, spec, self)
		r.Add("remote access port", spec.EndpointSpec, checkRemotePortUnpublished(v, spec))
		httpRules(r, v, spec, self)
		authRules(r, v, spec)
		allowRules(r, v, spec)
		r.Add("ingress", nil, checkIngress(v, spec))
	}
}

// resolveNetworks replaces the names of networks by their ids. A network that is given twice, such as once by its name
// and once by its id, is one, with the aliases of both.
func resolveNetworks(v *store.View, spec *swarm.ServiceSpec) error {
	var networks []swarm.NetworkAttachmentConfig
	for _, n := range spec.TaskTemplate.Networks {
		if n.Target == "" {
			return api.Errorf(api.Invalid,
				"a network attachment of the service has no Target: specify a network name or ID")
		}
		network, err := networkOf(v, n.Target)
		if err != nil {
			return err
		}
		n.Target = network.ID
		before := slices.IndexFunc(networks, func(o swarm.NetworkAttachmentConfig) bool { return o.Target == n.Target })
		if before < 0 {
			networks = append(networks, n)
			continue
		}
		both := &networks[before]
		for _, alias := range n.Aliases {
			if !slices.Contains(both.Aliases, alias) {
				both.Aliases = append(both.Aliases, alias)
			}
		}
		if len(both.DriverOpts) == 0 {
			both.DriverOpts = n.DriverOpts
		}
	}
	spec.TaskTemplate.Networks = networks
	return nil
}

func attachmentRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec) {
	for _, n := range spec.TaskTemplate.Networks {
		network, err := networkOf(v, n.Target)
		if err == nil && network.Spec.Ingress {
			err = api.Errorf(api.Invalid, "Service cannot be explicitly attached to the ingress network %q",
				network.Spec.Name)
		}
		r.Add("Networks", n.Target, err)
	}
}

// Words for the names of services that the user does not name.
var (
	nameFirst = []string{"amber", "brisk", "calm", "deep", "early", "fair", "glassy", "high", "idle", "keen", "late",
		"mild", "narrow", "open", "pale", "quick", "rocky", "silver", "tidal", "upper", "vivid", "warm", "young",
		"zesty"}
	nameSecond = []string{"anchor", "bay", "cod", "delta", "eel", "fjord", "gull", "harbor", "inlet", "jetty", "kelp",
		"lagoon", "mole", "nautilus", "otter", "perch", "quay", "reef", "shore", "tern", "urchin", "vessel", "wave",
		"yawl"}
)

// nameTries bounds the search for a free name.
const nameTries = 100

// randomName returns a name like "calm_reef", with a digit if the first two tries were taken. The name may still be
// taken; then the service is refused as if the user had chosen it.
func randomName(taken func(string) bool) string {
	var name string
	for try := range nameTries {
		name = nameFirst[rand.N(len(nameFirst))] + "_" + nameSecond[rand.N(len(nameSecond))]
		if try > 1 {
			name += string(rune('0' + rand.N(10)))
		}
		if !taken(name) {
			break
		}
	}
	return name
}
