//go:build lab

package upgrade

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/testbed"
)

const enableStandbys = "volume default-standby 15m"

// netctl is the path of the current client.
type netctl string

func (n netctl) run(ctx context.Context, h lab.Host, line string) error {
	args := append([]string{"-H", "unix://" + h.Socket}, strings.Fields(line)...)
	if out, err := exec.CommandContext(ctx, string(n), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("netctl %s: %w: %s", line, err, out)
	}
	return nil
}

// standbysAreRejected expects an old manager to suggest the upgrade, and an upgraded manager to name the old node.
func (n netctl) standbysAreRejected(ctx context.Context, s *testbed.Testbed, upgraded, old lab.Host) error {
	versions, err := versions(ctx, s)
	if err != nil || versions[old.Name] >= labels.StandbyCopyVersion {
		return err
	}
	for h, want := range map[lab.Host]string{old: "run netctl upgrade", upgraded: old.Name} {
		for _, line := range []string{enableStandbys, "volume sync data", "volume failover data"} {
			if got := n.run(ctx, h, line); got == nil || !strings.Contains(got.Error(), want) {
				err = errors.Join(err, fmt.Errorf("%s on %s: got %v, want an error with %q", line, h.Name, got, want))
			}
		}
	}
	return err
}

// standbysWork copies a volume in the upgraded cluster.
func (n netctl) standbysWork(ctx context.Context, h lab.Host) error {
	for _, line := range []string{
		enableStandbys,
		"service create --detach --no-resolve-image --name db --label shoal.volume=stay --mount src=data,dst=/data " +
			"shoal/whoami:latest",
		"volume sync data",
	} {
		if err := testbed.Await(ctx, line, func(ctx context.Context) error { return n.run(ctx, h, line) }); err != nil {
			return err
		}
	}
	return nil
}

// TestStandbyCopySurvivesUpgradeAndRollback lets the previous release create a copy. Both builds then update that copy
// in turn, also while they are mixed, and the new build fails over to it.
func TestStandbyCopySurvivesUpgradeAndRollback(t *testing.T) {
	labtest.Features(t)
	previous, current := labtest.PreviousProtocol().Daemon(t), labtest.Daemon(t)
	l := labtest.Up(t, lab.Config{
		Dir: "/var/tmp/shoal-upgrade-standby", Prefix: "upg", Subnet: "10.78.9.0/24", Shoald: previous,
		RuntimeTmpfs: true, Heartbeat: 2 * time.Second,
	}, "whoami.tar")
	v := &copiedVolume{t: t, lab: l, client: netctl(labtest.Program(t, "netctl"))}
	v.must("create the copy", v.client.standbysWork(t.Context(), l.Hosts()[0]))
	v.original = v.standby()
	v.changeAndCopy("the release", 2)

	v.beginUpgrade()
	v.replaceDaemons("the upgrade", current, v.original.To, v.original.From)
	v.replaceDaemons("the rollback", previous, v.original.To, v.original.From)
	v.replaceDaemons("the second upgrade", current, v.original.From, v.original.To)
	v.run("upgrade --finish")
	v.changeAndCopy("the finished upgrade", 3)

	want := v.files(v.original.From)
	v.must("cut the power", l.PowerCut(t.Context(), v.host(v.original.From)))
	v.run("volume failover --yes data")
	v.compare("the failover", v.files(v.original.To), want)
}

// copiedVolume is the volume of standbysWork. Its methods end the test after an error.
type copiedVolume struct {
	t        *testing.T
	lab      *lab.Lab
	client   netctl
	original api.StandbyStatus
	rounds   int
}

func (v *copiedVolume) must(what string, err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatalf("%s: %v", what, err)
	}
}

func (v *copiedVolume) host(name string) lab.Host {
	h, err := v.lab.Host(name)
	v.must("find the host", err)
	return h
}

// run repeats a command until it succeeds, because the nodes reconnect after each restart.
func (v *copiedVolume) run(line string) {
	v.t.Helper()
	v.must(line, testbed.Await(v.t.Context(), line,
		func(ctx context.Context) error { return v.client.run(ctx, v.host(v.original.To), line) }))
}

func (v *copiedVolume) standby() api.StandbyStatus {
	var copies []api.StandbyStatus
	v.must("list the copies", v.lab.Call(v.t.Context(), http.MethodGet, routes.VolumeStandbyList.Path(), nil, &copies))
	if len(copies) != 1 || copies[0].Time.IsZero() || v.original.ID != "" && copies[0].ID != v.original.ID {
		v.t.Fatalf("got the copies %+v, want only the complete copy %s", copies, v.original.ID)
	}
	return copies[0]
}

// beginUpgrade keeps the cluster at its protocol version, as netctl upgrade does.
func (v *copiedVolume) beginUpgrade() {
	var s swarm.Swarm
	v.must("inspect the swarm", v.lab.Call(v.t.Context(), http.MethodGet, "/swarm", nil, &s))
	s.Spec.Labels[api.LabelUpgrade] = time.Now().UTC().Format(time.RFC3339)
	v.must("begin the upgrade",
		v.lab.Call(v.t.Context(), http.MethodPost, fmt.Sprint("/swarm/update?version=", s.Version.Index), s.Spec, nil))
}

// replaceDaemons updates both generations while only the first host has the build, and again when all hosts have it.
func (v *copiedVolume) replaceDaemons(when, build, first, second string) {
	replace := func(h lab.Host) {
		v.must(when, errors.Join(v.lab.ReplaceDaemon(v.t.Context(), h, build), v.lab.Ready(v.t.Context())))
	}
	replace(v.host(first))
	v.standby()
	v.changeAndCopy(when+" of "+first, 2)
	for _, h := range v.lab.Hosts() {
		if h.Name != first && h.Name != second {
			replace(h)
		}
	}
	replace(v.host(second))
	v.changeAndCopy(when, 2)
}

func (v *copiedVolume) dir(host string) string {
	var volume struct{ Mountpoint string }
	v.must("inspect the volume", v.host(host).Call(v.t.Context(), http.MethodGet, "/volumes/data", nil, &volume))
	return volume.Mountpoint
}

// changeAndCopy runs rounds, and compares the copy with the volume after each round.
func (v *copiedVolume) changeAndCopy(when string, rounds int) {
	for range rounds {
		v.rounds++
		v.must("change the files", changeFiles(v.dir(v.original.From), v.rounds))
		v.run("volume sync data")
		v.standby()
		v.compare(fmt.Sprintf("round %d, after %s", v.rounds, when), v.exported(), v.files(v.original.From))
	}
}

// changeFiles adds a file in each round. Each other change follows rounds in which its file did not change, so that
// generations may share that file.
func changeFiles(dir string, round int) error {
	name := func(age int) string { return filepath.Join(dir, fmt.Sprint("file", round-age)) }
	err := os.WriteFile(name(0), bytes.Repeat([]byte(rand.Text()), 20_000), 0o644)
	for age, change := range map[int]func(string) error{
		3: func(name string) error {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt([]byte(rand.Text()), 300_000)
			return errors.Join(err, f.Close())
		},
		6:  func(name string) error { return os.Chmod(name, 0o600) },
		9:  func(name string) error { return os.Truncate(name, 1000) },
		12: func(name string) error { return os.Rename(name, name+"-renamed") },
	} {
		if round > age {
			err = errors.Join(err, change(name(age)))
		}
	}
	return err
}

func describeFile(mode fs.FileMode, content []byte) string {
	return fmt.Sprintf("%s, %d bytes, %.6x", mode.Perm(), len(content), sha256.Sum256(content))
}

// files describes the files of the volume on a host, by name.
func (v *copiedVolume) files(host string) map[string]string {
	dir, files := v.dir(host), map[string]string{}
	entries, err := os.ReadDir(dir)
	v.must("list the volume", err)
	for _, e := range entries {
		info, statErr := e.Info()
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		v.must("read the volume", errors.Join(statErr, err))
		files[e.Name()] = describeFile(info.Mode(), content)
	}
	return files
}

// exported describes the files of the standby copy, by name.
func (v *copiedVolume) exported() map[string]string {
	var stderr bytes.Buffer
	export := exec.CommandContext(v.t.Context(), string(v.client), "-H", "unix://"+v.host(v.original.To).Socket,
		"volume", "export", "--standby", "data")
	export.Stderr = &stderr
	archive, err := export.Output()
	v.must("export the copy: "+stderr.String(), err)
	files := map[string]string{}
	for reader := tar.NewReader(bytes.NewReader(archive)); ; {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		v.must("read the archive", err)
		content, err := io.ReadAll(reader)
		v.must("read the archive", err)
		if header.Typeflag == tar.TypeReg {
			files[path.Base(header.Name)] = describeFile(header.FileInfo().Mode(), content)
		}
	}
}

func (v *copiedVolume) compare(when string, got, want map[string]string) {
	all := maps.Clone(got)
	maps.Copy(all, want)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if got[name] != want[name] {
			v.t.Errorf("%s: %s is %q, want %q", when, name, got[name], want[name])
		}
	}
	if v.t.Failed() {
		v.t.FailNow()
	}
}
