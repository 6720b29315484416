package api

import (
	"crypto/subtle"
	"path"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/internal/filearchive"
)

// The kinds of files for tasks.
const (
	KindSecret Kind = "secret"
	KindConfig Kind = "config"
)

// Secret is content that tasks read from a file and that the API never returns.
type Secret struct {
	swarm.Secret
	FileVersion
}

// Config is content that tasks read from a file.
type Config struct {
	swarm.Config
	FileVersion
}

// FileObject is a Secret or a Config.
type FileObject interface {
	Object
	// Content returns what users specify. It shares memory with the object. A config has no driver.
	Content() swarm.SecretSpec
	// FileState points at the object's place among the versions of its name.
	FileState() *FileVersion
}

// FileVersion is the place of a secret or config among those that have or had the same name. New content makes a new
// object, because services refer to content by its id: so a service changes with it, and can be rolled back.
type FileVersion struct {
	// Generation counts how often the name has got other content, 0 for the first.
	Generation uint64 `json:"Generation,omitempty"`
	// Former is set once the object has lost its name. It exists only for the services and tasks that still refer to
	// it, and is deleted with the last of them.
	Former FormerReason `json:"Retired,omitempty"`
}

// FormerReason tells why a secret or config has lost its name.
type FormerReason string

// The reasons.
const (
	// FileReplaced: the name has other content now.
	FileReplaced FormerReason = "replaced"
	// FileRemoved: a user removed the object.
	FileRemoved FormerReason = "removed"
)

// FileState implements FileObject.
func (v *FileVersion) FileState() *FileVersion { return v }

func (v *FileVersion) nameOf(name string) string {
	if v.Former != "" {
		return ""
	}
	return name
}

// Content implements FileObject.
func (s *Secret) Content() swarm.SecretSpec { return s.Spec }

// Content implements FileObject.
func (c *Config) Content() swarm.SecretSpec {
	return swarm.SecretSpec{Annotations: c.Spec.Annotations, Data: c.Spec.Data, Templating: c.Spec.Templating}
}

// SameContent reports whether tasks read the same from two secrets or configs.
func SameContent(a, b swarm.SecretSpec) bool {
	if !reflect.DeepEqual(a.Templating, b.Templating) {
		return false
	}
	if subtle.ConstantTimeCompare(a.Data, b.Data) == 1 {
		return true
	}
	// Tasks read the files of a project's archive, and not its compressed bytes.
	return labels.InProject(a.Labels) && labels.InProject(b.Labels) && filearchive.SameFiles(a.Data, b.Data)
}

// NewFileObject returns a secret or config with the content.
func NewFileObject(kind Kind, id string, content swarm.SecretSpec, version FileVersion) FileObject {
	if kind == KindSecret {
		return &Secret{Secret: swarm.Secret{ID: id, Spec: content}, FileVersion: version}
	}
	spec := swarm.ConfigSpec{Annotations: content.Annotations, Data: content.Data, Templating: content.Templating}
	return &Config{Config: swarm.Config{ID: id, Spec: spec}, FileVersion: version}
}

// FileRef is the reference of a service or task to a secret or config.
type FileRef struct {
	Kind     Kind
	ID, Name string
	// File is nil for a reference that is not mounted as a file.
	File *swarm.SecretReferenceFileTarget
}

// Key names the secret or config, whichever its version.
func (r FileRef) Key() string { return string(r.Kind) + " " + r.Name }

// Path returns where the file is in the container. A relative target is below Docker's directory for the kind.
func (r FileRef) Path() string {
	below := "/"
	if r.Kind == KindSecret {
		below = "/run/secrets"
	}
	if path.IsAbs(r.File.Name) {
		return path.Clean(r.File.Name)
	}
	return path.Join(below, r.File.Name)
}

// FileRefs returns the references of a container to secrets, then those to configs. c may be nil.
func FileRefs(c *swarm.ContainerSpec) []FileRef {
	if c == nil || len(c.Secrets)+len(c.Configs) == 0 {
		return nil
	}
	refs := make([]FileRef, 0, len(c.Secrets)+len(c.Configs))
	for _, s := range c.Secrets {
		refs = append(refs, FileRef{KindSecret, s.SecretID, s.SecretName, s.File})
	}
	for _, f := range c.Configs {
		refs = append(refs, FileRef{KindConfig, f.ConfigID, f.ConfigName, (*swarm.SecretReferenceFileTarget)(f.File)})
	}
	return refs
}

// filesUsedBy returns the function that lists the ids of the secrets, or of the configs, of a service or task. The
// previous spec of a service counts, so that the service can always be rolled back.
func filesUsedBy(kind Kind) func(Object) []string {
	return func(user Object) (refs []string) {
		add := func(c *swarm.ContainerSpec) {
			for _, ref := range FileRefs(c) {
				if ref.Kind == kind {
					refs = append(refs, ref.ID)
				}
			}
		}
		switch o := user.(type) {
		case *Service:
			add(o.Spec.TaskTemplate.ContainerSpec)
			if o.PreviousSpec != nil {
				add(o.PreviousSpec.TaskTemplate.ContainerSpec)
			}
		case *Task:
			add(o.Spec.ContainerSpec)
		}
		return refs
	}
}

func isFormer(o Object) bool { return o.(FileObject).FileState().Former != "" }

// fileForNodes leaves out labels and versions, so that a node does not get the content again when these change.
func fileForNodes(o Object) Object {
	f := o.(FileObject)
	content := f.Content()
	content.Labels = nil
	return NewFileObject(o.ObjectKind(), o.ObjectID(), content, FileVersion{})
}

// ObjectID returns the id.
func (s *Secret) ObjectID() string { return s.ID }

// ObjectKind returns KindSecret.
func (s *Secret) ObjectKind() Kind { return KindSecret }

// ObjectName returns the secret's name, "" once it has lost that.
func (s *Secret) ObjectName() string { return s.nameOf(s.Spec.Name) }

// ObjectMeta points at the version and times.
func (s *Secret) ObjectMeta() *swarm.Meta { return &s.Meta }

// ObjectSpec points at the spec.
func (s *Secret) ObjectSpec() (any, *swarm.Version) { return &s.Spec, nil }

// ObjectID returns the id.
func (c *Config) ObjectID() string { return c.ID }

// ObjectKind returns KindConfig.
func (c *Config) ObjectKind() Kind { return KindConfig }

// ObjectName returns the config's name, "" once it has lost that.
func (c *Config) ObjectName() string { return c.nameOf(c.Spec.Name) }

// ObjectMeta points at the version and times.
func (c *Config) ObjectMeta() *swarm.Meta { return &c.Meta }

// ObjectSpec points at the spec.
func (c *Config) ObjectSpec() (any, *swarm.Version) { return &c.Spec, nil }

// NoteGenerations sets Rotated to what the service's present spec refers to. object returns a stored object, nil if
// there is none.
func (s *Service) NoteGenerations(object func(Key) Object) {
	var given map[string]uint64
	for _, ref := range FileRefs(s.Spec.TaskTemplate.ContainerSpec) {
		generation := s.Rotated[ref.Key()]
		if f, ok := object(Key{ref.Kind, ref.ID}).(FileObject); ok {
			generation = max(generation, f.FileState().Generation)
		}
		if generation > 0 {
			if given == nil {
				given = map[string]uint64{}
			}
			given[ref.Key()] = generation
		}
	}
	s.Rotated = given
}

// WithState returns a copy of f with other content and another place among the versions of its name.
func WithState(f FileObject, content swarm.SecretSpec, state FileVersion) FileObject {
	next := NewFileObject(f.ObjectKind(), f.ObjectID(), content, state)
	*next.ObjectMeta() = *f.ObjectMeta()
	return next
}

// ReplaceFiles changes the ids of the secrets and configs to which the container refers: newID returns the id that
// takes the place of one, "" to keep it.
func ReplaceFiles(c *swarm.ContainerSpec, newID func(FileRef) string) {
	for i, ref := range FileRefs(c) {
		id := newID(ref)
		switch {
		case id == "":
		case i < len(c.Secrets):
			c.Secrets[i].SecretID = id
		default:
			c.Configs[i-len(c.Secrets)].ConfigID = id
		}
	}
}
