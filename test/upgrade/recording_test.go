//go:build lab

package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/testbed"
)

// recording is what a release stored on a manager and a worker. Its keys and tokens protect nothing.
type recording struct {
	Time      time.Time
	UnlockKey string
	// Responses contains the release's API responses, by host name and path.
	Responses map[string]map[string]any
	// Texts lists what the service "shop" reads from its secret, config and volume.
	Texts []string
	// Ended contains the tasks that had ended, by ID.
	Ended map[string]swarm.Task
	// Directories contains the state directories, by host name.
	Directories map[string][]storedFile
}

// storedFile is a file or a directory. Data omits trailing zeros, because Raft preallocates its log.
type storedFile struct {
	Path string
	Mode fs.FileMode
	Size int64  `json:",omitempty"`
	Data []byte `json:",omitempty"`
}

const secretText, configText, volumeText = "stored secret", "stored config", "stored row"

// record runs a release as a manager and a worker, creates objects of each kind that it has, and returns their state.
func record(t *testing.T, release labtest.Release, protocol int) recording {
	ctx, l := t.Context(), storedLab(t, release.Daemon(t))
	manager, worker := l.Hosts()[0], l.Hosts()[1]
	post := func(h lab.Host, path string, body any) string {
		t.Helper()
		var created struct{ ID string }
		must(t, h.Call(ctx, http.MethodPost, path, body, &created))
		return created.ID
	}
	var r recording
	init := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: manager.Address.String()}
	init.AutoLockManagers = protocol >= 2
	init.Spec.Labels = map[string]string{"site": "test"}
	must(t, manager.Call(ctx, http.MethodPost, "/swarm/init", init, nil))
	if init.AutoLockManagers {
		must(t, manager.Call(ctx, http.MethodGet, "/swarm/unlockkey", nil, &struct{ UnlockKey *string }{&r.UnlockKey}))
	}
	var cluster swarm.Swarm
	must(t, manager.Call(ctx, http.MethodGet, "/swarm", nil, &cluster))
	must(t, worker.Call(ctx, http.MethodPost, "/swarm/join", swarm.JoinRequest{
		ListenAddr: init.ListenAddr, AdvertiseAddr: worker.Address.String(),
		RemoteAddrs: []string{manager.Address.String() + ":2377"}, JoinToken: cluster.JoinTokens.Worker}, nil))
	must(t, l.Ready(ctx))

	post(manager, "/networks/create", network.CreateRequest{Name: "back", Driver: "overlay", Attachable: true,
		Labels: map[string]string{"tier": "back"}})
	shop := lab.Service("shop", 1, lab.On(worker.Name), lab.Attached("back", "store"),
		lab.Published(upgradePort, network.TCP))
	shop.Labels = map[string]string{"team": "sales"}
	paths := map[string][]string{manager.Name: {"/swarm", "/services/shop", "/networks/back", "/networks/ingress",
		"/nodes/" + manager.Name, "/nodes/" + worker.Name}}
	hasData := protocol >= 2 // the first release has no secrets, configs or volumes
	if hasData {
		mountData(shop.TaskTemplate.ContainerSpec, post(manager, "/secrets/create",
			swarm.SecretSpec{Annotations: swarm.Annotations{Name: "password"}, Data: []byte(secretText)}),
			post(manager, "/configs/create",
				swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "settings"}, Data: []byte(configText)}))
		post(worker, "/volumes/create", map[string]any{"Name": "unused", "Labels": map[string]string{"keep": "yes"}})
		paths[manager.Name] = append(paths[manager.Name], "/secrets/password", "/configs/settings")
		paths[worker.Name] = []string{"/volumes/data", "/volumes/unused"}
		r.Texts = []string{secretText, configText, volumeText}
	}
	post(manager, "/services/create", shop)
	s := &testbed.Testbed{Lab: l}
	_, err := s.Running(ctx, "shop", 1)
	must(t, err)
	if hasData {
		must(t, os.WriteFile(filepath.Join(worker.State, "volumes/data/_data/row"), []byte(volumeText), 0o644))
	}
	r.Ended, err = runOneShots(ctx, s, release.Jobs)
	must(t, err)

	r.Responses, r.Directories = map[string]map[string]any{}, map[string][]storedFile{}
	for _, h := range l.Hosts() {
		r.Responses[h.Name] = map[string]any{}
		for _, path := range paths[h.Name] {
			var response any
			must(t, h.Call(ctx, http.MethodGet, path, nil, &response))
			r.Responses[h.Name][path] = response
		}
	}
	for _, h := range l.Hosts() {
		must(t, l.StopDaemon(ctx, h))
		r.Directories[h.Name] = readDirectory(t, h.State)
	}
	r.Time = time.Now().UTC()
	return r
}

// mountData adds a secret, a config and a volume, whose contents the sample image then serves at /show.
func mountData(container *swarm.ContainerSpec, secretID, configID string) {
	container.Env = []string{"SHOW=/run/secrets/password:/settings:/data/row"}
	container.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}
	container.Secrets = []*swarm.SecretReference{{SecretID: secretID, SecretName: "password",
		File: &swarm.SecretReferenceFileTarget{Name: "password", UID: "0", GID: "0", Mode: 0o444}}}
	container.Configs = []*swarm.ConfigReference{{ConfigID: configID, ConfigName: "settings",
		File: &swarm.ConfigReferenceFileTarget{Name: "/settings", UID: "0", GID: "0", Mode: 0o444}}}
}

// readDirectory returns the directories and regular files below dir, parents first.
func readDirectory(t *testing.T, dir string) (files []storedFile) {
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if info.IsDir() {
			files = append(files, storedFile{Path: path, Mode: info.Mode()})
		} else if info.Mode().IsRegular() {
			var data []byte
			data, err = os.ReadFile(filepath.Join(dir, path))
			files = append(files, storedFile{path, info.Mode(), info.Size(), bytes.TrimRight(data, "\x00")})
		}
		return err
	}))
	return files
}

// writeDirectory replaces the contents of dir, which is a mount point.
func writeDirectory(t *testing.T, dir string, files []storedFile) {
	entries, err := os.ReadDir(dir)
	must(t, err)
	for _, entry := range entries {
		must(t, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	for _, file := range files {
		path := filepath.Join(dir, file.Path)
		if file.Mode.IsDir() {
			must(t, os.MkdirAll(path, file.Mode.Perm()))
			continue
		}
		must(t, os.WriteFile(path, file.Data, file.Mode.Perm()))
		must(t, os.Truncate(path, file.Size))
	}
}

// loadRecording reads the recording of a release. With -record, it creates a missing recording first.
func loadRecording(t *testing.T, release labtest.Release, protocol int) (r recording) {
	path := filepath.Join("testdata", fmt.Sprintf("%.8s.json", release.Commit))
	if _, err := os.Stat(path); err != nil && *recordMissing {
		t.Run("record", func(t *testing.T) {
			text, err := json.MarshalIndent(record(t, release, protocol), "", "\t")
			must(t, err)
			must(t, os.WriteFile(path, append(text, '\n'), 0o644))
		})
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v: run go test -tags lab ./test/upgrade -run TestStoredState -record", err)
	}
	must(t, json.Unmarshal(text, &r))
	return r
}
