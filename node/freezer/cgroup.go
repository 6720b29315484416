package freezer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The files that freeze a cgroup.
const controlV1, controlV2 = "freezer.state", "cgroup.freeze"

// hierarchy returns the mount point of the cgroup hierarchy that contains the freezer.
func hierarchy() string {
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		return "/sys/fs/cgroup"
	}
	return "/sys/fs/cgroup/freezer"
}

// group is the path of the file that freezes a cgroup and its descendants.
type group string

func findGroup(dir string) (group, error) {
	for _, name := range []string{controlV1, controlV2} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return group(filepath.Join(dir, name)), nil
		}
	}
	return "", fmt.Errorf("the cgroup %s has no freezer: check that docker pause works on this node", dir)
}

func (g group) isV1() bool { return filepath.Base(string(g)) == controlV1 }

// set starts to freeze the cgroup, or thaws it.
func (g group) set(frozen bool) error {
	value, on := "0", "1"
	if g.isV1() {
		value, on = "THAWED", "FROZEN"
	}
	if frozen {
		value = on
	}
	f, err := os.OpenFile(string(g), os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(value)
		err = errors.Join(err, f.Close())
	}
	return ignoreGone(err)
}

// frozen reports whether no process in the cgroup can run. That is also true for a removed cgroup.
func (g group) frozen() (bool, error) {
	path, want := filepath.Join(filepath.Dir(string(g)), "cgroup.events"), "frozen 1"
	if g.isV1() {
		path, want = string(g), "FROZEN"
	}
	state, err := os.ReadFile(path)
	if err != nil {
		err = ignoreGone(err)
		return err == nil, err
	}
	return strings.Contains(string(state), want), nil
}

// thawed reports whether the request to freeze was withdrawn. It differs from !frozen while a killed process exits.
func (g group) thawed() (bool, error) {
	state, err := os.ReadFile(string(g))
	return string(state) == "THAWED\n" || string(state) == "0\n", ignoreGone(err)
}

// mayBeFrozen reports whether the cgroup exists, and is not known to be thawed.
func (g group) mayBeFrozen() bool {
	if _, err := os.Stat(string(g)); err != nil {
		return ignoreGone(err) != nil
	}
	thawed, err := g.thawed()
	return err != nil || !thawed
}
