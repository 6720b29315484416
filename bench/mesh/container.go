package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/test/framework/lab"
)

// The scenarios with a port of docker run -p.
const (
	runOutside  = "run-outside"
	runLoopback = "run-loopback"
)

const (
	containerPath = "/containers/" + containerName
	containerName = "published"
	containerPort = 8401
	dockerdHost   = 31 // the last byte of its address
)

// dockerdUp starts dockerd and its container, with a server in the container's namespace and a client in the host's.
func (r *rig) dockerdUp(o options) (err error) {
	s := r.site
	if r.dockerd, err = startDockerd(s, o, "d1", "d1", dockerdHost); err != nil {
		return err
	}
	s.client("d1", path("d1"))
	if _, err := runContainer(s.ctx, r.dockerd.Host); err != nil {
		return err
	}
	if r.proxies["d1"], err = findProxy(path("d1")); err != nil {
		return err
	}
	at, err := r.dockerd.sandbox(s.ctx, containerName)
	if err != nil {
		return err
	}
	s.tune(at)
	s.server("d1/"+containerName, at)
	return s.err
}

// findProxy returns the docker-proxy that listens for IPv4 in a namespace. dockerd starts another one for IPv6.
func findProxy(namespace string) (int, error) {
	want, err := os.Stat(namespace)
	if err != nil {
		return 0, fmt.Errorf("find docker-proxy: %w", err)
	}
	pids, err := processes("cmdline", func(line string) bool {
		return strings.Contains(line, "docker-proxy\x00") && strings.Contains(line, "-host-ip\x000.0.0.0\x00")
	})
	for _, pid := range pids {
		if own, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", pid)); err == nil && os.SameFile(own, want) {
			return pid, nil
		}
	}
	return 0, errors.Join(fmt.Errorf("no docker-proxy runs in %s", namespace), err)
}

// runContainer does what docker run -d -p does with the sample image, on dockerd or on Shoal.
func runContainer(ctx context.Context, api lab.Host) (made container.InspectResponse, err error) {
	port := network.MustParsePort(strconv.Itoa(portServer))
	request := container.CreateRequest{
		Config: &container.Config{Image: "shoal/whoami", ExposedPorts: network.PortSet{port: {}}},
		HostConfig: &container.HostConfig{
			PortBindings: network.PortMap{port: {{HostPort: strconv.Itoa(containerPort)}}}},
	}
	if err := api.Call(ctx, http.MethodPost, "/containers/create?name="+containerName, request, nil); err != nil {
		return made, err
	}
	if err := api.Call(ctx, http.MethodPost, containerPath+"/start", nil, nil); err != nil {
		return made, err
	}
	err = api.Call(ctx, http.MethodGet, containerPath+"/json", nil, &made)
	return made, err
}

// publish starts the container on the first host, with a server in its namespace and a client in the host's.
func (h *shoal) publish() error {
	host := h.lab.Hosts()[0]
	made, err := runContainer(h.site.ctx, host)
	if err != nil {
		return err
	}
	at := fmt.Sprintf("/proc/%d/ns/net", made.State.Pid)
	h.site.tune(at)
	h.site.server(h.name+"/"+containerName, at)
	h.site.client(h.name+"/"+host.Name, filepath.Join(netnsDir, host.Namespace))
	return h.site.err
}

// containerScenarios compares the ports of docker run -p, for a client on another host and for one on the same.
func (r *rig) containerScenarios() []scenario {
	addr, loopback := netip.MustParseAddr, netip.MustParseAddr("127.0.0.1")
	const process = "a process of the host itself"
	outside := scenario{Name: runOutside, What: "outside to a port of docker run -p", contenders: []contender{
		r.way(nameDirect, process, "out", "h1", addr(underlay(plainHost1)), portServer)}}
	local := scenario{Name: runLoopback, What: "the host itself to a port of docker run -p, at 127.0.0.1",
		contenders: []contender{r.way(nameDirect, process, "h1", "h1", loopback, portServer)}}
	if r.dockerd != nil {
		server := "d1/" + containerName
		outside.contenders = append(outside.contenders, r.way(nameDockerd, "dockerd's DNAT rules of iptables", "out",
			server, addr(underlay(dockerdHost)), containerPort))
		local.contenders = append(local.contenders, r.way(nameDockerd, "docker-proxy", "d1",
			server, loopback, containerPort, r.proxies["d1"]))
	}
	for _, h := range r.clusters() {
		const what = "a container of Shoal on the default bridge"
		host, server := h.lab.Hosts()[0], h.name+"/"+containerName
		ways := h.named(
			r.way(nameShoal, what, h.outside(), server, host.Address, containerPort),
			r.way(nameShoal, what, h.name+"/"+host.Name, server, loopback, containerPort),
		)
		outside.contenders, local.contenders = append(outside.contenders, ways[0]), append(local.contenders, ways[1])
	}
	return []scenario{outside, local}
}
