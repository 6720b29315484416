package plugins

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/node/runtime"
	"shoal/node/volume/treecopy"
)

// Request says which plugin to get.
type Request struct {
	// Remote is the plugin's reference in its registry.
	Remote string
	// Auth is the value of a registry auth header, or "".
	Auth string
	// Granted are the privileges to which the user has agreed.
	Granted plugin.Privileges
}

// reference returns the full reference, with which clients compare that of an upgrade.
func (q *Request) reference() string {
	full, err := runtime.NormalizeRef(q.Remote)
	if err != nil {
		return q.Remote // it was pulled, so this cannot happen
	}
	return full
}

// Privileges returns the privileges that a plugin in a registry needs on the node.
func (s *Store) Privileges(ctx context.Context, remote, auth string) (plugin.Privileges, error) {
	found, err := s.cfg.Runtime.FindPlugin(ctx, remote, auth)
	if err != nil {
		return nil, err
	}
	return privileges(&found.Config), check(runtime.FamiliarRef(remote), &found.Config)
}

// pull gets the files of a plugin, once it is clear that the user has agreed to what it needs.
func (s *Store) pull(ctx context.Context, q Request, dir string, progress io.Writer) (found runtime.Plugin, err error) {
	if err := durable.MkdirAll(dir, 0o755); err != nil {
		return found, fmt.Errorf("create the directory for plugin %s: %w", q.Remote, err)
	}
	err = treecopy.WriteAndSync(dir, func() (err error) {
		found, err = s.cfg.Runtime.PullPlugin(ctx, runtime.PluginPull{
			Ref: q.Remote, Auth: q.Auth, Dir: dir, Accept: q.accept, Progress: progress,
		})
		return err
	})
	return found, err
}

// accept returns an error for a plugin that the node cannot run, or that needs other privileges than those granted.
func (q *Request) accept(c *plugin.Config) error {
	name := runtime.FamiliarRef(q.Remote)
	if err := check(name, c); err != nil {
		return err
	}
	if needed := privileges(c); !same(q.Granted, needed) {
		return api.Errorf(api.Forbidden, "incorrect privileges: plugin %s requires %s, which differs from the "+
			"granted privileges", name, describe(needed))
	}
	return nil
}

// Install installs a plugin under a name, disabled. progress gets JSON lines in the format of docker pull.
func (s *Store) Install(ctx context.Context, name string, q Request, progress io.Writer) error {
	name = runtime.FamiliarRef(name)
	if err := s.checkFree(name); err != nil {
		return err
	}
	r := &record{Files: newFiles()}
	r.ID, r.Name = runtime.NewID(), name
	begun := filepath.Join(s.cfg.Dir, unfinishedPrefix+r.ID)
	defer os.RemoveAll(begun) // unless it gets its final name
	found, err := s.pull(ctx, q, filepath.Join(begun, r.Files), progress)
	if err != nil {
		return err
	}
	r.Config, r.PluginReference = found.Config, q.reference()
	if r.Settings, err = settingsOf(&r.Config, nil); err != nil {
		return err
	}
	if err := write(begun, r); err != nil {
		return err
	}
	if err := s.add(begun, r); err != nil {
		return err
	}
	s.emit(events.ActionPull, r)
	return nil
}

func (s *Store) checkFree(name string) error {
	for _, r := range s.all() {
		if r.Name == name {
			return api.Errorf(api.Conflict, "plugin %s already exists", name)
		}
	}
	return nil
}

// add gives a complete plugin its final directory, if its name is still free.
func (s *Store) add(begun string, r *record) error {
	unlock, err := s.locks.Acquire(s.ctx, "", 1) // one plugin at a time gets a name
	if err != nil {
		return err
	}
	defer unlock()
	if err := s.checkFree(r.Name); err != nil {
		return err
	}
	if err := durable.Rename(begun, s.dir(r.ID)); err != nil {
		return fmt.Errorf("store plugin %s: %w", r.Name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[r.ID] = r
	return nil
}

// Upgrade replaces a disabled plugin by the one that the request names. The plugin keeps its volumes, and the settings
// that the new one has too. Those that it lacks are named in progress.
func (s *Store) Upgrade(ctx context.Context, ref string, q Request, progress io.Writer) error {
	r, unlock, err := s.take(ctx, ref)
	if err != nil {
		return err
	}
	defer unlock()
	if err := r.usable(); err != nil {
		return err
	}
	if r.Enabled {
		return api.Errorf(api.Conflict, "plugin must be disabled before upgrading: plugin %s is enabled", r.Name)
	}
	if used := s.cfg.Volumes(r.Name); len(used) > 0 && r.Config.PropagatedMount == "" {
		return api.Errorf(api.Conflict, "plugin %s may store the data of volume %s in its own files, which an "+
			"upgrade replaces: back up the data and remove the volume first", r.Name, used[0].Name)
	}
	old, files := s.rootfs(r), newFiles()
	next := filepath.Join(s.dir(r.ID), files)
	found, err := s.pull(ctx, q, next, progress)
	if err != nil {
		return errors.Join(err, os.RemoveAll(next))
	}
	typed, settings, err := carryOver(&found.Config, r.Typed, progress)
	if err == nil {
		r, err = s.change(r, func(r *record) {
			r.Config, r.PluginReference, r.Files = found.Config, q.reference(), files
			r.Typed, r.Settings = typed, settings
		})
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(next))
	}
	s.emit(events.ActionPull, r)
	return s.deleteTree(old)
}

// carryOver applies the settings that users have typed to another version of a plugin.
func carryOver(c *plugin.Config, typed []string, progress io.Writer) (
	kept []string, settings plugin.Settings, err error) {
	for _, text := range typed {
		_, refused := settingsOf(c, []string{text})
		if refused == nil {
			kept = append(kept, text)
			continue
		}
		status := "A setting of the previous version was not applied: " + refused.Error()
		if err := json.NewEncoder(progress).Encode(map[string]string{"status": status}); err != nil {
			return nil, settings, err
		}
	}
	settings, err = settingsOf(c, kept)
	return kept, settings, err
}

// Remove removes a plugin with its files. With force it also removes one that is enabled or has volumes.
func (s *Store) Remove(ctx context.Context, ref string, force bool) error {
	r, unlock, err := s.take(ctx, ref)
	if err != nil {
		return err
	}
	defer unlock()
	if !force {
		if err := s.checkUnused(ctx, r); err != nil {
			return err
		}
		if r.Enabled {
			return api.Errorf(api.Conflict, "plugin %s is enabled", r.Name)
		}
	}
	if err := s.halt(ctx, r); err != nil {
		return err
	}
	aside := filepath.Join(s.cfg.Dir, unfinishedPrefix+r.ID)
	if err := durable.Rename(s.dir(r.ID), aside); err != nil {
		return fmt.Errorf("remove plugin %s: %w", r.Name, err)
	}
	s.mu.Lock()
	delete(s.records, r.ID)
	s.mu.Unlock()
	s.emit(events.ActionRemove, r)
	return s.deleteTree(aside)
}
