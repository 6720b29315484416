//go:build lab

package upgrade

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
	"shoal/test/framework/testbed"
)

var recordMissing = flag.Bool("record", false, "record the state directories of releases that have no recording")

// TestStoredState starts the current daemon on the state directories that each release wrote. All objects and data
// must be intact, and no task that had ended may run again.
func TestStoredState(t *testing.T) {
	labtest.Features(t)
	need.Feature(t, "clock", lab.HaveClock(labtest.Daemon(t)))
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	for i, release := range labtest.Releases {
		t.Run(release.Commit[:7], func(t *testing.T) { openRecording(t, loadRecording(t, release, i+1)) })
	}
}

// storedLab returns two hosts with the sample image and without a cluster. Recordings contain its addresses.
func storedLab(t *testing.T, shoald string) *lab.Lab {
	l := labtest.Up(t, lab.Config{Hosts: 2, Dir: "/run/shoal-stored", Prefix: "stored", Subnet: "10.78.96.0/24",
		Disk: "ext4", Shoald: shoald, NoCluster: true})
	for _, h := range l.Hosts() {
		must(t, h.LoadImage(t.Context(), labtest.Program(t, "whoami.tar")))
	}
	return l
}

func openRecording(t *testing.T, r recording) {
	ctx, l := t.Context(), storedLab(t, labtest.Daemon(t))
	manager := l.Hosts()[0]
	for _, h := range l.Hosts() {
		must(t, l.StopDaemon(ctx, h))
		writeDirectory(t, h.State, r.Directories[h.Name])
		// The recorded certificates would otherwise expire one day.
		must(t, l.SetClock(h, time.Until(r.Time.Add(time.Minute))))
		must(t, l.StartDaemon(ctx, h))
	}
	if r.UnlockKey != "" {
		must(t, manager.Call(ctx, http.MethodPost, "/swarm/unlock", swarm.UnlockRequest{UnlockKey: r.UnlockKey}, nil))
	}
	must(t, l.Ready(ctx))
	for _, h := range l.Hosts() {
		for path, want := range r.Responses[h.Name] {
			var got any
			must(t, h.Call(ctx, http.MethodGet, path, nil, &got))
			for _, difference := range lostValues(h.Name+" "+path, want, got) {
				t.Error(difference)
			}
		}
	}
	// The service may be pinned to the sample image as it was at the time of the recording.
	must(t, netctl(labtest.Program(t, "netctl")).run(ctx, manager, "service update --detach --force shop"))
	for _, h := range l.Hosts() {
		must(t, testbed.Await(ctx, "the stored data through "+h.Name, func(ctx context.Context) error {
			return serves(ctx, h, r.Texts)
		}))
	}
	_, err := ranAgain(ctx, &testbed.Testbed{Lab: l}, r.Ended)
	must(t, err)
}

// changingFields describe the running cluster instead of what a user stored.
var changingFields = []string{"Version", "UpdatedAt", "Description", "Status", "ManagerStatus", "Containers", "Peers"}

// lostValues describes each value of a release's JSON response that the current response lacks or has changed. The
// current response may have more fields, and may fill in fields that were empty.
func lostValues(path string, want, got any) (differences []string) {
	switch want := want.(type) {
	case nil:
		return nil
	case map[string]any:
		object, _ := got.(map[string]any)
		for name, value := range want {
			if !slices.Contains(changingFields, name) {
				differences = append(differences, lostValues(path+"."+name, value, object[name])...)
			}
		}
		return differences
	case []any:
		if list, _ := got.([]any); len(list) == len(want) {
			for i := range want {
				differences = append(differences, lostValues(fmt.Sprintf("%s[%d]", path, i), want[i], list[i])...)
			}
			return differences
		}
	default:
		if want == got || reflect.ValueOf(want).IsZero() {
			return nil
		}
	}
	return []string{fmt.Sprintf("%s was %v, and is now %v", path, want, got)}
}

// serves checks that the response at the service's published port contains the texts.
func serves(ctx context.Context, h lab.Host, texts []string) error {
	url := fmt.Sprintf("http://%s:%d/show", h.Address, upgradePort)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: labtest.Within(time.Second)}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	for _, text := range texts {
		if err == nil && !strings.Contains(string(body), text) {
			err = fmt.Errorf("the response %q lacks %q", body, text)
		}
	}
	return err
}
