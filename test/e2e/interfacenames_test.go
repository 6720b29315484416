//go:build lab

package e2e

import (
	"errors"
	"net/http"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// interfaceNames: an interface has the name that a driver option chooses, in tasks of services and in containers
// outside them, and all traffic goes on.
func interfaceNames(w *world) {
	chosen := map[string]string{api.InterfaceNameOption: "overlay0"}
	app := w.attachableNetwork("ifname-net")
	tasks := w.start("ifname", 2, published(8297, network.TCP), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: app, DriverOpts: chosen}}
	})
	for _, task := range tasks {
		w.hasLinks(pid(task), "lo", "eth0", "overlay0", "eth1") // the ingress network, the chosen one, the way out
		if out, err := inside(task, "get", "http://ifname"); err != nil {
			w.Error(out, err)
		}
	}
	w.answered(ask, w.lab.Hosts(), 8297, 4, "task", []string{"ifname.1", "ifname.2"})

	var made container.CreateResponse
	w.must(w.call(http.MethodPost, "/containers/create?name=ifname-alone", container.CreateRequest{
		Config: &container.Config{Image: "shoal/whoami"}, HostConfig: &container.HostConfig{NetworkMode: "ifname-net"},
		NetworkingConfig: &network.NetworkingConfig{
			EndpointsConfig: map[string]*network.EndpointSettings{"ifname-net": {DriverOpts: chosen}}},
	}, &made))
	defer func() { w.must(w.call(http.MethodDelete, "/containers/"+made.ID+"?force=true", nil, nil)) }()
	w.must(w.call(http.MethodPost, "/containers/"+made.ID+"/start", nil, nil))
	var alone container.InspectResponse
	w.eventually(20*time.Second, "the container runs", func() error {
		err := w.call(http.MethodGet, "/containers/"+made.ID+"/json", nil, &alone)
		if err == nil && (alone.State == nil || alone.State.Pid == 0) {
			err = errors.New("it has no process")
		}
		return err
	})
	w.hasLinks(alone.State.Pid, "lo", "overlay0", "eth0")
	w.undrifted()
}

// hasLinks checks the names of the interfaces that a process sees.
func (w *world) hasLinks(pid int, want ...string) {
	w.Helper()
	out, err := exec.CommandContext(w.Context(), "nsenter", "-t", strconv.Itoa(pid), "-n", "ip", "-br", "link").Output()
	w.must(err)
	var got []string
	for line := range strings.Lines(string(out)) {
		name, _, _ := strings.Cut(strings.Fields(line)[0], "@")
		got = append(got, name)
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		w.Errorf("the interfaces are %q, want %q", got, want)
	}
}
