package fake

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"shoal/node/runtime"
)

// Plugin is a plugin in the fake's registries.
type Plugin struct {
	Config plugin.Config
	// Files holds the content of the plugin's files by path.
	Files map[string]string
}

// FindPlugin returns a plugin that Config.Plugins has.
func (f *Runtime) FindPlugin(_ context.Context, ref, auth string) (runtime.Plugin, error) {
	name, found, err := f.plugin(ref, auth)
	return runtime.Plugin{Config: found.Config, Digest: manifestDigest(name)}, err
}

func (f *Runtime) plugin(ref, auth string) (name string, found Plugin, err error) {
	name, err = runtime.NormalizeRef(ref)
	if err != nil {
		return name, found, err
	}
	for there, p := range f.cfg.Plugins {
		if full, err := runtime.NormalizeRef(there); err == nil && full == name && f.admits(auth) {
			return name, p, nil
		}
	}
	if f.inRegistry(name) != "" {
		return name, found, runtime.NotPlugin(runtime.FamiliarRef(name), "it is a container image")
	}
	return name, found, runtime.PullDenied(strings.Split(runtime.FamiliarRef(name), ":")[0])
}

// PullPlugin writes the files of a plugin into a directory.
func (f *Runtime) PullPlugin(ctx context.Context, pull runtime.PluginPull) (runtime.Plugin, error) {
	_, found, err := f.plugin(pull.Ref, pull.Auth)
	if err == nil {
		err = pull.Accept(&found.Config)
	}
	if err != nil {
		return runtime.Plugin{}, err
	}
	if _, err := fmt.Fprintf(pull.Progress, "{\"status\":\"Pulling from %s\"}\n", pull.Ref); err != nil {
		return runtime.Plugin{}, err
	}
	for path, content := range found.Files {
		path = filepath.Join(pull.Dir, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return runtime.Plugin{}, err
		}
		if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
			return runtime.Plugin{}, err
		}
	}
	return f.FindPlugin(ctx, pull.Ref, pull.Auth)
}
