// Package stackfile deploys files of the Compose specification as stacks. compose-go reads them, and the code of docker
// stack deploy sends them, which knows an older format only. This package translates between the two, and adds to the
// requests what the older format cannot say.
package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	composecli "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	oldloader "github.com/docker/cli/cli/compose/loader"
	oldtypes "github.com/docker/cli/cli/compose/types"
	"github.com/sirupsen/logrus"

	"shoal/control/input"
)

// Source says where a stack comes from.
type Source struct {
	// Name is the stack's.
	Name string
	// Files are merged in their order. The file - is Stdin.
	Files []string
	Stdin io.Reader
	// Profiles are the active ones, without any those of COMPOSE_PROFILES. EnvFiles have variables for the files,
	// without any the file .env beside the first one.
	Profiles, EnvFiles []string
}

// fileBytesMax bounds one of the files that a user names.
const fileBytesMax = 16 << 20

func (s Source) read() (details types.ConfigDetails, err error) {
	for _, name := range s.Files {
		from := io.NopCloser(s.Stdin)
		if name != "-" {
			if from, err = os.Open(name); err != nil {
				return details, err
			}
		}
		raw, err := io.ReadAll(io.LimitReader(from, fileBytesMax+1))
		if err := cmp.Or(err, from.Close()); err != nil {
			return details, err
		}
		if len(raw) > fileBytesMax {
			return details, fmt.Errorf("%s is larger than %d MiB: make several stacks of it", name, fileBytesMax>>20)
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: name, Content: input.File(raw)})
	}
	if details.WorkingDir, err = filepath.Abs(filepath.Dir(s.Files[0])); err != nil {
		return details, err
	}
	options, err := composecli.NewProjectOptions(nil, composecli.WithWorkingDirectory(details.WorkingDir),
		composecli.WithOsEnv, composecli.WithEnvFiles(s.EnvFiles...), composecli.WithDotEnv)
	if err != nil {
		return details, err
	}
	details.Environment = options.Environment
	return details, nil
}

// Load reads a stack. It returns an error for what a service cannot do, unless docker stack deploy takes the files too
// and leaves that out: those have worked before, so Stack.Notes tells of it.
func Load(ctx context.Context, from Source) (*Stack, error) {
	details, err := from.read()
	if err != nil {
		return nil, err
	}
	old, notOld := loadOld(details)
	profiles := from.Profiles
	if len(profiles) == 0 {
		profiles = splitList(details.Environment["COMPOSE_PROFILES"])
	}
	project, err := loader.LoadWithContext(ctx, details, loader.WithDiscardEnvFiles, loader.WithProfiles(profiles),
		func(o *loader.Options) {
			o.SetProjectName(cmp.Or(loader.NormalizeProjectName(from.Name), "stack"), true)
		})
	var stack *Stack
	if err == nil {
		known := append(project.AllServices().GetProfiles(), "*")
		if i := slices.IndexFunc(from.Profiles, func(p string) bool { return !slices.Contains(known, p) }); i >= 0 {
			return nil, fmt.Errorf("no service has the profile %s: choose %s", from.Profiles[i],
				strings.Join(slices.Sorted(slices.Values(known)), ", "))
		}
		stack, err = translate(project.WithoutUnnecessaryResources())
	}
	switch {
	case err != nil && notOld == nil:
		note := "the files are read as docker stack deploy reads them, which leaves some keys out, because: "
		return &Stack{Config: old, Notes: []string{note + err.Error()}}, nil
	case err != nil:
		return nil, err
	case len(stack.impossible) > 0 && notOld != nil:
		return nil, stack.refusal()
	}
	for _, what := range stack.impossible {
		stack.Notes = append(stack.Notes, "deployed without this, as by docker stack deploy: "+what)
	}
	return stack, nil
}

// loadOld reads the files as docker stack deploy does.
func loadOld(details types.ConfigDetails) (*oldtypes.Config, error) {
	defer logrus.SetLevel(logrus.GetLevel())
	logrus.SetLevel(logrus.ErrorLevel) // it warns of what it leaves out, such as the address of a port
	old := oldtypes.ConfigDetails{WorkingDir: details.WorkingDir, Environment: details.Environment}
	for _, f := range details.ConfigFiles {
		content, err := oldloader.ParseYAML(f.Content)
		if err != nil {
			return nil, err
		}
		old.ConfigFiles = append(old.ConfigFiles, oldtypes.ConfigFile{Filename: f.Filename, Config: content})
	}
	config, err := oldloader.Load(old)
	if err != nil {
		return nil, err
	}
	for _, s := range config.Services {
		if s.Image == "" {
			return nil, fmt.Errorf("service %s has no image", s.Name)
		}
	}
	return config, nil
}
