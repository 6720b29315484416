// Package stackfile deploys Compose files as stacks. It parses the files with compose-go and converts them with the
// code of docker stack deploy, which supports only the legacy Compose format. The package translates between the two
// formats, and adds the settings that the legacy format cannot express to the API requests.
//
// It also previews a deployment (Stack.Plan), has the managers validate it (Stack.Check), and exports a running stack
// as a Compose file (Write). In project mode, it builds images on the cluster (Stack.Build).
package stackfile

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	composecli "github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	oldloader "github.com/docker/cli/cli/compose/loader"
	oldtypes "github.com/docker/cli/cli/compose/types"
	"github.com/sirupsen/logrus"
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
	// Project selects project mode. See ProjectMode.
	Project bool
	// Implicit is set for a command line that predates project mode. Whatever project mode would reject is then
	// deployed as it is outside project mode, unless that would hide existing data or replace a built image.
	Implicit bool
	// Dir is the base of relative paths. The default is the directory of the first file.
	Dir string
	// Services limits the stack to these services and, unless NoDeps is set, their dependencies.
	Services []string
	NoDeps   bool
	// Compose is set for netctl compose, which does not treat the services of inactive profiles as orphans.
	Compose bool
	// OneOff replaces one of Services with a job for a single command. It may be nil.
	OneOff *OneOff

	// found is set if FindFiles has selected the files.
	found bool
	// texts caches the files after FindName, because a pipe can be read only once.
	texts map[string][]byte
}

func (s Source) readOne(name string) (raw []byte, err error) {
	if text, cached := s.texts[name]; cached {
		return text, nil
	}
	if name == "-" {
		raw, err = readAtMost(s.Stdin, name, composeBytesMax)
	} else {
		raw, err = readFile(name, composeBytesMax)
	}
	if err != nil {
		return nil, err
	}
	return plainText(name, raw)
}

// files are those that a user names, read and found to be within the limits.
type files struct {
	Source
	details types.ConfigDetails
	prescan *prescan
}

func (s Source) read() (f files, err error) {
	f.Source = s
	for _, name := range s.Files {
		text, err := s.readOne(name)
		if err != nil {
			return f, err
		}
		if s.texts != nil {
			s.texts[name] = text
		}
		f.details.ConfigFiles = append(f.details.ConfigFiles, types.ConfigFile{Filename: name, Content: text})
	}
	if f.details.WorkingDir, err = filepath.Abs(cmp.Or(s.Dir, filepath.Dir(s.Files[0]))); err != nil {
		return f, err
	}
	if f.details.Environment, err = s.variables(f.details.WorkingDir); err != nil {
		return f, err
	}
	f.prescan, err = surveyOf(f.details)
	return f, err
}

func (s Source) variables(dir string) (types.Mapping, error) {
	options, err := composecli.NewProjectOptions(nil, composecli.WithWorkingDirectory(dir), composecli.WithOsEnv,
		composecli.WithEnvFiles(s.EnvFiles...))
	if err != nil {
		return nil, err
	}
	vars := map[string]string{}
	for _, name := range options.EnvFiles {
		raw, err := readFile(name, smallBytesMax)
		if err != nil {
			return nil, err
		}
		if err := parseVariables(bytes.NewReader(raw), name, vars, options.Environment.Resolve); err != nil {
			return nil, err
		}
	}
	return options.Environment.Merge(vars), nil
}

func (f files) projectName() string { return cmp.Or(loader.NormalizeProjectName(f.Name), "stack") }

// explainPanic makes an error of it when a parser meets a value of a type that it has not checked.
func explainPanic(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("a key in the Compose files has the wrong type of value, such as a list instead of a "+
			"string: %v", cause)
	}
}

// project returns the files as compose-go understands them. s gets to know what compose-go drops on the way.
func (f files) project(ctx context.Context, s *Stack) (_ *types.Project, err error) {
	defer explainPanic(&err)
	var model mapping
	switch {
	case f.prescan.sealed:
		s.pasted = true
		model, err = f.sealedModel(ctx)
	case f.Project:
		s.projectDir = f.details.WorkingDir
		model, err = f.projectModel(ctx)
	default:
		model, err = f.model(ctx, func(*loader.Options) {})
	}
	if err != nil {
		return nil, err
	}
	s.prepare(model)
	dependencies, err := takeDependencies(model)
	if err != nil {
		return nil, err
	}
	options := loader.Options{Profiles: f.Profiles}
	if len(f.Profiles) == 0 {
		options.Profiles = splitList(f.details.Environment["COMPOSE_PROFILES"])
	}
	options.SetProjectName(f.projectName(), true)
	project, err := loader.ModelToProject(model, &options, f.details)
	if err != nil {
		return nil, err
	}
	if project, err = f.enableServices(project); err != nil {
		return nil, err
	}
	s.private = f.prescan.private
	if err := s.private.addInherited(project, model); err != nil {
		return nil, err
	}
	s.takeEnvFiles(project)
	known := append(project.AllServices().GetProfiles(), "*")
	if i := slices.IndexFunc(f.Profiles, func(p string) bool { return !slices.Contains(known, p) }); i >= 0 {
		err := finalf("no service has the profile %s: use one of %s", f.Profiles[i],
			strings.Join(slices.Sorted(slices.Values(known)), ", "))
		if !f.Compose {
			return nil, err
		}
		logrus.Warn(err) // scripts for Compose pass the same profiles to several projects
	}
	s.addDependencies(project, dependencies)
	if f.OneOff != nil {
		s.oneOff = f.OneOff
		return project, f.OneOff.edit(project)
	}
	return project, nil
}

// Load reads a stack. It returns an error for what a service cannot do, unless docker stack deploy takes the files too
// and leaves that out: those have worked before, so Stack.Notes tells of it. It never leaves out a restriction.
func Load(ctx context.Context, from Source) (*Stack, error) {
	return untilDone(ctx, func() (*Stack, error) {
		f, err := from.read()
		if err != nil {
			return nil, err
		}
		stack, err := f.load(ctx)
		if err != nil {
			return nil, err
		}
		if len(stack.unsafe) > 0 {
			return nil, unsupportedSettings(stack.unsafe)
		}
		if from.found {
			stack.overrides = f.details.ConfigFiles[1:]
		}
		return stack, stack.readContents()
	})
}

// untilDone returns the result of work, or the context's error as soon as the context ends. compose-go and reads from a
// terminal or pipe cannot be interrupted, so work keeps running then. The caller is a command that is about to exit.
func untilDone[T any](ctx context.Context, work func() (T, error)) (T, error) {
	var result, none T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = work()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, fmt.Errorf("read the Compose files: %w", ctx.Err())
	}
}

// translated returns the stack as compose-go reads it.
func (f files) translated(ctx context.Context) (_ *Stack, err error) {
	defer explainPanic(&err)
	stack := newStack(f.Name)
	stack.projectMode, stack.implicit = f.Project, f.Implicit
	stack.Notes, stack.unsafe = f.prescan.notes, f.prescan.unsafe
	if name := f.prescan.name; name != "" && name != f.Name && !strings.Contains(name, "$") && !f.Compose {
		stack.Notes = append(stack.Notes, fmt.Sprintf("name: the stack is deployed as %s, and the name %s in the "+
			"file is ignored", f.Name, name))
	}
	project, err := f.project(ctx, stack)
	if err != nil {
		return nil, err
	}
	if err := stack.translate(project); err != nil {
		return stack, err
	}
	stack.narrow(project, f.Source)
	return stack, nil
}

func (f files) load(ctx context.Context) (*Stack, error) {
	stack, err := f.translated(ctx)
	if err != nil && len(f.Services) > 0 { // the legacy parser cannot select services
		return nil, err
	} else if err != nil {
		return f.fallBack(err)
	}
	if len(stack.impossible) > 0 {
		if _, notOld := loadOld(f.details); notOld != nil {
			return nil, unsupportedSettings(slices.Concat(stack.unsafe, stack.impossible))
		}
	}
	for _, what := range stack.impossible {
		stack.Notes = append(stack.Notes, leftOut+what)
	}
	return stack, nil
}

// loadOld reads the files as docker stack deploy does.
func loadOld(details types.ConfigDetails, options ...func(*oldloader.Options)) (_ *oldtypes.Config, err error) {
	defer explainPanic(&err)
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
	config, err := oldloader.Load(old, options...)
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
