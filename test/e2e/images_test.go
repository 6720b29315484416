//go:build lab

package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing/fstest"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// bigImage is the size of the image whose transfer is disturbed, in bytes.
const bigImage = 96 << 20

// imageFromOneHost: an image that is loaded on one host runs on all, and when a
// host that sends it is killed in the middle, the others send the rest.
func imageFromOneHost(w *world) {
	path := w.buildImage("lab/big:1")
	for _, n := range []int{1, 2} {
		w.must(w.host(n).LoadImage(w.Context(), path))
	}
	w.api = w.host(2)
	receiver := w.host(3)
	before := w.received(receiver)
	w.create("big", 0, global, ofImage("lab/big:1"), published(8260, network.TCP))
	w.eventually(20*time.Second, "a part of the image is at h3", func() error {
		if got := w.received(receiver) - before; got < bigImage/6 {
			return fmt.Errorf("%d bytes", got)
		}
		return nil
	})
	if w.hasImage(receiver, "lab/big") {
		w.Fatal("the image was at h3 before anybody could be killed")
	}
	w.must(w.lab.KillDaemon(w.Context(), w.host(1)))
	w.eventually(60*time.Second, "the image is at h3", func() error {
		if !w.hasImage(receiver, "lab/big") {
			return fmt.Errorf("it is not; %d bytes came", w.received(receiver)-before)
		}
		return nil
	})
	w.must(w.lab.Heal(w.Context()))
	w.running("big", len(w.lab.Hosts()), 30*time.Second)
}

// ofImage runs another image.
func ofImage(name string) option {
	return func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = name }
}

// buildImage makes an archive of the sample program and bytes that nobody can compress.
func (w *world) buildImage(name string) string {
	w.Helper()
	program, err := os.ReadFile(labtest.Program(w, "whoami"))
	w.must(err)
	ballast := make([]byte, bigImage)
	_, err = rand.Read(ballast)
	w.must(err)
	path := filepath.Join(w.TempDir(), "big.tar")
	file, err := os.Create(path)
	w.must(err)
	config := dockerspec.DockerOCIImageConfig{}
	config.Entrypoint, config.ExposedPorts = []string{"/whoami"}, map[string]struct{}{"80/tcp": {}}
	files := fstest.MapFS{"whoami": {Data: program, Mode: 0o755}, "ballast": {Data: ballast, Mode: 0o644}}
	w.must(runtimetest.WriteImage(file, files, config, name))
	w.must(file.Close())
	return path
}

// hasImage reports whether a host has an image of the repository. A host that fetches a pinned image gets no tag.
func (w *world) hasImage(h lab.Host, repository string) bool {
	w.Helper()
	var all []image.Summary
	w.must(h.Call(w.Context(), http.MethodGet, "/images/json?all=1", nil, &all))
	for _, i := range all {
		for _, name := range i.RepoDigests {
			if strings.HasPrefix(name, repository+"@") {
				return true
			}
		}
	}
	return false
}

// received is how many bytes have come to a host over the cable.
func (w *world) received(h lab.Host) (sum int64) {
	w.Helper()
	out, err := h.Command(w.Context(), "cat", "/proc/self/net/dev").Output()
	w.must(err)
	for _, line := range strings.Split(string(out), "\n") {
		name, counters, is := strings.Cut(line, ":")
		fields := strings.Fields(counters)
		if !is || len(fields) == 0 || strings.TrimSpace(name) == "lo" {
			continue
		}
		bytes, err := strconv.ParseInt(fields[0], 10, 64)
		w.must(err)
		sum += bytes
	}
	return sum
}

// missingImage: an update to an image that does not exist stops no task and loses no request.
func missingImage(w *world) {
	before := ids(w.start("missing-web", 3, published(8261, network.TCP)))
	w.eventually(10*time.Second, "the mesh answers", func() error { _, err := ask(w.host(1), 8261); return err })
	end := w.startLoad(8261, w.lab.Hosts()...)
	s, err := w.service("missing-web")
	w.must(err)
	s.Spec.TaskTemplate.ContainerSpec.Image = "lab/nothing:v9"
	w.must(w.call(http.MethodPost, fmt.Sprintf("/services/%s/update?version=%d", s.ID, s.Version.Index), s.Spec, nil))
	w.eventually(30*time.Second, "the update is paused", func() error {
		s, err := w.service("missing-web")
		if err == nil && (s.UpdateStatus == nil || s.UpdateStatus.State != swarm.UpdateStatePaused) {
			err = fmt.Errorf("update status %+v", s.UpdateStatus)
		}
		return err
	})
	asked, failed := end()
	w.Logf("%d requests during an update to an image that does not exist, %d failed", asked, len(failed))
	if len(failed) > 0 {
		w.Errorf("%d of %d requests failed: %q", len(failed), asked, failed)
	}
	if after := ids(w.running("missing-web", 3, time.Second)); fmt.Sprint(after) != fmt.Sprint(before) {
		w.Errorf("the tasks were %v and are %v", before, after)
	}
}
