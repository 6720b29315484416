package mountplan

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
)

// markers are files that do not count as the content of a directory.
var markers = []string{".gitkeep", ".keep", ".gitignore", ".DS_Store"}

// Checkout is a project on the client.
type Checkout struct {
	// dir contains the Compose file. root is the git work tree around it, or dir. Neither contains a symbolic link.
	dir, root string
	inGit     bool
}

// Open returns the project in a directory. A work tree that contains the home directory is not a project.
func Open(dir string) Checkout {
	dir = resolved(dir)
	home, _ := os.UserHomeDir() // no directory contains ""
	for root := dir; root != filepath.Dir(root) && !Contains(root, home); root = filepath.Dir(root) {
		if _, err := os.Lstat(filepath.Join(root, ".git")); err == nil {
			return Checkout{dir, root, true}
		}
	}
	return Checkout{dir: dir, root: dir}
}

func resolved(name string) string {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		return target
	}
	return name
}

// Contains reports whether a path on the client is in a directory, after symbolic links are resolved.
func Contains(dir, name string) bool {
	rest, err := filepath.Rel(resolved(dir), resolved(name))
	return err == nil && filepath.IsLocal(rest)
}

// Resolve returns an existing source's path without symbolic links, and whether that path is outside the project.
func (c Checkout) Resolve(s Source) (target string, outside bool) {
	target = resolved(s.Local)
	_, inHome := Inside("~", s.Path)
	return target, inHome || !Contains(c.root, target)
}

// ContentOf describes a path without regard to git.
func ContentOf(name string) (Content, error) {
	info, err := os.Stat(name)
	content := Empty
	if err == nil && !info.IsDir() {
		return File, nil
	}
	if err == nil {
		err = fs.WalkDir(os.DirFS(name), ".", func(_ string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || slices.Contains(markers, entry.Name()) {
				return err
			}
			content = Directory
			return fs.SkipAll
		})
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Missing, nil
	case errors.Is(err, fs.ErrPermission): // a database in a local container owns it
		return Unreadable, nil
	}
	return content, err
}

// Ignores reports whether git ignores all files of a directory, but not the whole project.
func (c Checkout) Ignores(ctx context.Context, dir string) (bool, error) {
	if !c.inGit || !Contains(c.root, dir) {
		return false, nil
	}
	if visible, err := visibleToGit(ctx, dir); visible || err != nil {
		return false, err
	}
	return visibleToGit(ctx, c.dir)
}

// InGit reports whether the project is in a git work tree.
func (c Checkout) InGit() bool { return c.inGit }

// GitIgnored returns the names, which are relative to dir, that git ignores. It returns none if git ignores all of dir.
func (c Checkout) GitIgnored(ctx context.Context, dir string, names []string) ([]string, error) {
	if !c.inGit || !Contains(c.root, dir) {
		return nil, nil
	}
	if visible, err := visibleToGit(ctx, dir); !visible {
		return nil, err
	}
	ignored, err := listFiles(ctx, dir, "--ignored")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !ignored[name] }), err
}

// Ignored is GitIgnored, except that a project without git uses its .dockerignore. dir contains no symbolic link.
func (c Checkout) Ignored(ctx context.Context, dir string, names []string) (ignored []string, err error) {
	ignoreFile := filepath.Join(c.dir, ".dockerignore")
	if info, err := os.Stat(ignoreFile); c.inGit || err != nil || !info.Mode().IsRegular() || !Contains(c.dir, dir) {
		return c.GitIgnored(ctx, dir, names)
	}
	text, readErr := os.ReadFile(ignoreFile)
	patterns, parseErr := ignorefile.ReadAll(strings.NewReader(string(text)))
	matcher, patternErr := patternmatcher.New(patterns)
	prefix, err := filepath.Rel(c.dir, dir)
	if err := errors.Join(readErr, parseErr, patternErr, err); err != nil {
		return nil, fmt.Errorf("read %s: %w", ignoreFile, err)
	}
	for _, name := range names {
		if matches, err := matcher.MatchesOrParentMatches(filepath.Join(prefix, name)); err != nil {
			return nil, fmt.Errorf("apply %s: %w", ignoreFile, err)
		} else if matches {
			ignored = append(ignored, name)
		}
	}
	if len(ignored) == len(names) {
		return nil, nil
	}
	return ignored, nil
}

func visibleToGit(ctx context.Context, dir string) (bool, error) {
	visible, err := listFiles(ctx, dir, "--cached")
	return len(visible) > 0, err
}

// listFiles returns the files that git ls-files --others prints with another option, except for markers.
func listFiles(ctx context.Context, dir, option string) (map[string]bool, error) {
	// core.fsmonitor would run a command from the configuration of a downloaded repository.
	git := exec.CommandContext(ctx, "git", "-C", dir, "-c", "core.fsmonitor=", "ls-files", "-z", option, "--others",
		"--exclude-standard")
	var stderr strings.Builder
	git.Stderr = &stderr
	out, err := git.Output()
	if err != nil {
		return nil, fmt.Errorf("run git in %s: %s", dir, strings.TrimSpace(err.Error()+" "+stderr.String()))
	}
	names := map[string]bool{}
	for name := range strings.SplitSeq(string(out), "\x00") {
		if name != "" && !slices.Contains(markers, path.Base(name)) {
			names[name] = true
		}
	}
	return names, nil
}
