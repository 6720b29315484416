package dockerapi

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
	"shoal/control/template"
)

// fileName matches the names that Docker allows for secrets and configs.
var fileName = regexp.MustCompile(`^[a-zA-Z0-9]+(?:[a-zA-Z0-9-_.]*[a-zA-Z0-9])?$`)

const maxFileName = 64

// normalizeContent leaves out what means nothing.
func normalizeContent(kind api.Kind, c *swarm.SecretSpec) {
	if kind == api.KindConfig {
		c.Driver = nil
	}
	if t := c.Templating; t != nil && t.Name == "" && len(t.Options) == 0 {
		c.Templating = nil
	}
}

// contentRules returns the rules for what a user specifies of a secret or config.
func contentRules(kind api.Kind) func(*validate.Violations, *swarm.SecretSpec) {
	return func(r *validate.Violations, c *swarm.SecretSpec) {
		r.Add("Name", c.Name, checkFileName(c.Name))
		if c.Driver != nil {
			r.Add("Driver", c.Driver, api.Errorf(api.Unimplemented, "secret %s: secret drivers such as %q are not "+
				"supported by this version: create the secret with its content", c.Name, c.Driver.Name))
		}
		limit := api.LimitSecret
		if kind == api.KindConfig {
			limit = api.LimitConfig
		}
		if size := int64(len(c.Data)); size == 0 || size > limit.Most {
			r.Add("Data", c.Data, api.Errorf(api.Invalid, "%s data must be larger than 0 and less than %d bytes", kind,
				limit.Most+1))
		}
		fileLabelRules(r, kind, c.Labels)
		if c.Templating != nil {
			r.Add("Templating", []any{c.Templating, c.Data}, checkTemplating(kind, c))
		}
	}
}

func checkFileName(name string) error {
	switch {
	case name == "":
		return api.Errorf(api.Invalid, "name must be provided")
	case len(name) > maxFileName || !fileName.MatchString(name):
		return api.Errorf(api.Invalid, "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and "+
			"end character must be [a-zA-Z0-9]")
	}
	return nil
}

func fileLabelRules(r *validate.Violations, kind api.Kind, set map[string]string) {
	object := labels.Secret
	if kind == api.KindConfig {
		object = labels.Config
	}
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if !labels.IsShoal(label) {
			continue
		}
		if err := labels.Check(object, label, set[label]); err != nil {
			r.Add(label, labels.Value(set, label), api.Errorf(api.Invalid, "label %s: %w", label, err))
		}
	}
}

func checkTemplating(kind api.Kind, c *swarm.SecretSpec) error {
	switch t := c.Templating; {
	case t.Name != template.FileDriver:
		return api.Errorf(api.Invalid, "%s %s: unknown template driver %q: use %s",
			kind, c.Name, t.Name, template.FileDriver)
	case len(t.Options) > 0:
		return api.Errorf(api.Invalid, "%s %s: the template driver %s has no options", kind, c.Name, t.Name)
	}
	_, err := template.ParseFile(kind, *c, template.FileFuncs{})
	return err
}

// normalizeFileRefs sorts the references of a container to secrets and configs, since the CLI sends them in any order
// and another order would replace every task. It refuses references that no file comes of.
func normalizeFileRefs(c *swarm.ContainerSpec) error {
	if slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool { return r.Runtime != nil }) {
		return api.Errorf(api.Unimplemented, "%s", refusesCredentialSpecs)
	}
	for _, ref := range api.FileRefs(c) {
		if err := checkFileRef(ref); err != nil {
			return err
		}
	}
	slices.SortFunc(c.Secrets, func(a, b *swarm.SecretReference) int { return cmp.Compare(a.File.Name, b.File.Name) })
	slices.SortFunc(c.Configs, func(a, b *swarm.ConfigReference) int { return cmp.Compare(a.File.Name, b.File.Name) })
	return nil
}

// checkFileRef checks one reference, and sets owners that are left out to 0.
func checkFileRef(r api.FileRef) error {
	switch {
	case r.ID == "" || r.Name == "":
		return api.Errorf(api.Invalid, "malformed %s reference", r.Kind)
	case r.File == nil:
		return api.Errorf(api.Invalid, "malformed %s reference, no target provided", r.Kind)
	case r.File.Name == "" || slices.Contains([]string{"/", "/run", "/run/secrets"}, r.Path()):
		return api.Errorf(api.Invalid, "malformed file %s reference, invalid target file name provided", r.Kind)
	case r.File.Mode&^0o777 != 0:
		return api.Errorf(api.Invalid, "%s %s: invalid mode %#o: use a mode from 0 to 0777",
			r.Kind, r.Name, uint32(r.File.Mode))
	}
	for what, owner := range map[string]*string{"uid": &r.File.UID, "gid": &r.File.GID} {
		*owner = cmp.Or(*owner, "0")
		if _, err := strconv.ParseUint(*owner, 10, 31); err != nil {
			return api.Errorf(api.Invalid, "%s %s: %s %q must be a number: names are not supported",
				r.Kind, r.Name, what, *owner)
		}
	}
	return nil
}

// fileTargetRules refuses two files, or a file and a mount, with the same path in the container.
func fileTargetRules(r *validate.Violations, c *swarm.ContainerSpec) {
	taken := map[string]api.FileRef{}
	for _, ref := range api.FileRefs(c) {
		at := ref.Path()
		before, found := taken[at]
		switch {
		case found && before.Kind == ref.Kind:
			r.Add("file targets", at, api.Errorf(api.Invalid, "%s references '%s' and '%s' have a conflicting target: "+
				"'%s'", ref.Kind, before.Name, ref.Name, ref.File.Name))
		case found:
			r.Add("file targets", at, api.Errorf(api.Invalid, "%s '%s' and %s '%s' have a conflicting target: '%s'",
				before.Kind, before.Name, ref.Kind, ref.Name, at))
		}
		taken[at] = ref
	}
	for _, m := range c.Mounts {
		if ref, found := taken[path.Clean(m.Target)]; found {
			r.Add("file targets", m.Target, api.Errorf(api.Invalid, "a mount and %s '%s' have a conflicting target: "+
				"'%s'", ref.Kind, ref.Name, m.Target))
		}
	}
}

// missingFiles returns the names of the container's secrets, or configs, that do not exist under that id and name.
func missingFiles(v *store.View, c *swarm.ContainerSpec, kind api.Kind) (missing []string) {
	for _, ref := range api.FileRefs(c) {
		f, ok := v.Object(api.Key{Kind: ref.Kind, ID: ref.ID}).(api.FileObject)
		if ref.Kind == kind && (!ok || f.Content().Name != ref.Name) {
			missing = append(missing, ref.Name)
		}
	}
	return missing
}

func errMissingFiles(kind api.Kind, names []string) error {
	switch len(names) {
	case 0:
		return nil
	case 1:
		return api.Errorf(api.Invalid, "%s not found: %s", kind, names[0])
	}
	return api.Errorf(api.Invalid, "%ss not found: %s", kind, strings.Join(names, ", "))
}
