package runtime

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/api/validate"
)

// idPattern matches valid container ids, which are also used as names of files and cgroups.
var idPattern = regexp.MustCompile(`^[0-9a-zA-Z][0-9a-zA-Z_.-]{0,75}$`)

// ValidID reports whether id can name a container.
func ValidID(id string) bool { return idPattern.MatchString(id) }

// NewID returns a random id of 64 hexadecimal digits, as Docker gives to containers.
func NewID() string {
	return api.ContainerID(api.NewTaskID())
}

// Validate returns an error if the container cannot be created as specified, with Docker's text where Docker has one.
// Every runtime calls it before it creates anything.
func Validate(c Container) error {
	if !ValidID(c.ID) {
		return Invalid("invalid container ID %q", c.ID)
	}
	if c.StopSignal != "" {
		if _, err := ParseSignal(c.StopSignal); err != nil {
			return err
		}
	}
	if err := c.validateRootFS(); err != nil {
		return err
	}
	for _, names := range [][]string{c.CapAdd, c.CapDrop} {
		if _, err := CapabilityNames(names); err != nil {
			return err
		}
	}
	for _, m := range c.Mounts {
		if err := m.validate(); err != nil {
			return problem.WithCause(problem.CauseMount, err)
		}
	}
	for _, f := range c.Files {
		if !path.IsAbs(f.Target) || path.Clean(f.Target) == "/" {
			return Invalid("a file cannot be mounted at %q", f.Target)
		}
	}
	if err := c.ValidateOptions(); err != nil {
		return err
	}
	if err := c.findNodeDevices(); err != nil {
		return err
	}
	return c.checkEtc()
}

// ValidateOptions is the part of Validate about limits, namespaces, devices and confinement. It needs neither an id nor
// an image, nor that the devices are there yet.
func (c *Container) ValidateOptions() error {
	for _, check := range []func() error{c.Limits.Validate, c.checkNamespaces, c.checkDevices, c.checkSeccomp} {
		if err := check(); err != nil {
			return err
		}
	}
	for _, p := range slices.Concat(c.MaskedPaths, c.ReadonlyPaths) {
		if !path.IsAbs(p) {
			return Invalid("masked and read-only paths must be absolute, not %q", p)
		}
	}
	if _, unnamed := c.Annotations[""]; unnamed {
		return Invalid("an annotation requires a name: use --annotation NAME=VALUE")
	}
	if slices.Contains(strings.Split(c.CgroupParent, "/"), "..") {
		return Invalid("invalid --cgroup-parent %s: use a path from the cgroup root that does not contain \"..\"",
			c.CgroupParent)
	}
	return nil
}

func (c *Container) checkSeccomp() error {
	if c.SeccompProfile == "" {
		return nil
	}
	_, err := c.Seccomp(nil)
	return err
}

// Seccomp returns the filter that SeccompProfile describes for a process with the capabilities.
func (c *Container) Seccomp(capabilities []string) (*specs.LinuxSeccomp, error) {
	filter, err := seccomp.LoadProfile(c.SeccompProfile,
		&specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: capabilities}}})
	switch {
	case err != nil:
		return nil, Invalid("--security-opt seccomp must be unconfined, builtin or a JSON profile: %v", err)
	case filter == nil || filter.DefaultAction == "":
		return nil, Invalid("the seccomp profile has no defaultAction: add one, or use seccomp=unconfined")
	}
	return filter, nil
}

// ParseSignal is validate.ParseSignal. Its error is errdefs.ErrInvalidArgument too.
func ParseSignal(name string) (syscall.Signal, error) {
	s, err := validate.ParseSignal(name)
	if err != nil {
		return 0, Invalid("%v", err)
	}
	return s, nil
}

// AllCapabilities is validate.AllCapabilities.
const AllCapabilities = validate.AllCapabilities

// CapabilityNames is validate.CapabilityNames. Its error is errdefs.ErrInvalidArgument too.
func CapabilityNames(names []string) ([]string, error) {
	full, err := validate.CapabilityNames(names)
	if err != nil {
		return nil, Invalid("%v", err)
	}
	return full, nil
}
