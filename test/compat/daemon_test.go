//go:build lab

package compat

import (
	"archive/tar"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/term"

	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/containers"
)

// daemonState selects how the mock daemon responds.
type daemonState string

const (
	healthy  daemonState = ""
	absent   daemonState = "no daemon"
	failing  daemonState = "failing daemon"    // fails every request but a ping
	readOnly daemonState = "read-only daemon"  // fails every change
	empty    daemonState = "empty daemon"      // has no objects
	crashing daemonState = "failing container" // containers and execs exit with 3
	filled   daemonState = "all fields set"    // see fill
)

// maxRepeats ends commands that poll until something changes.
const maxRepeats = 6

// request is a request that the daemon has accepted.
type request struct {
	Target string // the method and the path
	Query  map[string][]string
	Body   any
}

func (r request) changes() bool {
	return !strings.HasPrefix(r.Target, "GET ") && !strings.HasPrefix(r.Target, "HEAD ")
}

// daemon replays a real node's responses, whatever object a request names. It accepts every change that shoald can
// decode, and applies none.
type daemon struct {
	recorded recording
	state    daemonState

	mu       sync.Mutex
	requests []request
}

func (d *daemon) received() []request {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.requests)
}

// kernelMemory is a limit that shoald rejects.
type kernelMemory struct{ KernelMemory rejectedNumber }

type rejectedNumber int64

func (*rejectedNumber) UnmarshalJSON(raw []byte) error {
	if string(raw) != "0" {
		return errors.New("not supported")
	}
	return nil
}

// bodies contains the types into which shoald decodes requests. Two bodies are equal if they decode to the same value.
var bodies = map[*routes.Route]func() any{
	routes.ContainerCreate: newOf[createRequest],
	routes.ContainerUpdate: newOf[struct {
		container.UpdateConfig
		kernelMemory
	}],
	routes.ContainerCommit: newOf[container.Config], routes.ExecCreate: newOf[container.ExecCreateRequest],
	routes.ExecStart: newOf[container.ExecStartRequest], routes.NetworkCreate: newOf[network.CreateRequest],
	routes.NetworkConnect: newOf[network.ConnectRequest], routes.NetworkDisconnect: newOf[network.DisconnectRequest],
	routes.ServiceCreate: newOf[swarm.ServiceSpec], routes.ServiceUpdate: newOf[swarm.ServiceSpec],
	routes.SwarmInit: newOf[swarm.InitRequest], routes.SwarmJoin: newOf[swarm.JoinRequest],
	routes.SwarmUpdate: newOf[swarm.Spec], routes.NodeUpdate: newOf[swarm.NodeSpec],
	routes.SecretCreate: newOf[swarm.SecretSpec], routes.ConfigCreate: newOf[swarm.ConfigSpec],
	routes.VolumeCreate: newOf[volume.CreateRequest],
}

func newOf[T any]() any { return new(T) }

type createRequest struct {
	container.CreateRequest
	HostConfig struct {
		container.HostConfig
		kernelMemory
	}
}

// validate applies those checks of shoald that docker/cli 29 has moved to the client. Without them, an invalid value
// would seem to have worked in an earlier release.
func validate(body any) (err error) {
	var endpoints []*network.EndpointSettings
	switch body := body.(type) {
	case *createRequest:
		endpoints = slices.Collect(maps.Values(body.NetworkingConfig.EndpointsConfig))
	case *network.ConnectRequest:
		endpoints = append(endpoints, body.EndpointConfig)
	case *container.ExecCreateRequest:
		return checkDetachKeys(body.DetachKeys)
	}
	for _, e := range endpoints {
		if e != nil && e.IPAMConfig != nil {
			e.IPAMConfig.IPv4Address = e.IPAMConfig.IPv4Address.Unmap()
			_, invalid := containers.NewNetwork("", &network.EndpointSettings{IPAMConfig: e.IPAMConfig})
			err = errors.Join(err, invalid)
		}
	}
	return err
}

func checkDetachKeys(keys string) (err error) {
	if keys != "" {
		_, err = term.ToBytes(keys)
	}
	return err
}

// replies contains the responses to changes, unless a response with an ID suffices.
var replies = map[*routes.Route]string{
	routes.SwarmInit: `"web"`, routes.ImageRemove: `[{"Untagged":"web:latest"}]`,
	routes.ImagePull: `{"status":"done"}`, routes.ImagePush: `{"status":"done"}`, routes.ImageLoad: `{"stream":"done"}`,
	routes.Build: `{"aux":{"ID":"sha256:1234"}}`, routes.ContainerLogs: logLine, routes.ServiceLogs: logLine,
	routes.ContainerExport: "archive", routes.ImageSaveMany: "archive",
}

const logLine = "\x01\x00\x00\x00\x00\x00\x00\x04log\n"

var (
	versionPrefix = regexp.MustCompile(`^/v[0-9.]+`)
	allRoutes     = routes.All()
)

// findRoute returns the route of a request. A fixed path has priority over a pattern.
func findRoute(method, path string) (found *routes.Route) {
	for _, route := range allRoutes {
		if route.Method != method || !strings.HasPrefix(path, route.Pattern[:min(4, len(route.Pattern))]) {
			continue
		}
		if vars, ok := route.Match(method, path); ok && (found == nil || len(vars) == 0) {
			found = route
		}
	}
	return found
}

func (d *daemon) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := versionPrefix.ReplaceAllString(r.URL.Path, "")
	w.Header().Set("Api-Version", wire.Max.String())
	w.Header().Set("Ostype", "linux")
	w.Header().Set("Swarm", "active/manager")
	w.Header().Set("Content-Type", "application/json")
	if path == "/_ping" {
		return
	}
	route := findRoute(r.Method, path)
	if status, err := d.accept(r, path, route); err != nil {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message":%s}`, encode(err.Error()))
		return
	}
	exit := map[daemonState]int{crashing: 3}[d.state]
	switch route {
	case routes.ContainerAttach, routes.ExecStart:
		if r.Header.Get("Upgrade") == "" {
			return
		}
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			fmt.Fprint(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
			_ = conn.(interface{ CloseWrite() error }).CloseWrite() // netctl reports a failure
			_, _ = io.Copy(io.Discard, conn)                        // until netctl closes the connection
			conn.Close()
		}
	case routes.ContainerWait, routes.ExecInspect:
		fmt.Fprintf(w, `{"StatusCode":%d,"ExitCode":%[1]d}`, exit)
	case routes.ArchiveStat, routes.ArchiveGet:
		w.Header().Set("X-Docker-Container-Path-Stat", base64.StdEncoding.EncodeToString([]byte(`{"name":"a"}`)))
		_ = tar.NewWriter(w).WriteHeader(&tar.Header{Name: "a", Mode: 0o600}) // netctl reports a failure
	default:
		fmt.Fprint(w, d.response(route, path))
	}
}

func (d *daemon) response(route *routes.Route, path string) string {
	for _, key := range []string{route.String() + " " + string(d.state), "GET " + path, route.String()} {
		response, found := d.recorded[key]
		if found && d.state == empty && response[0] == '[' {
			return "[]"
		} else if found && route.Method == http.MethodGet {
			return string(response)
		}
	}
	if reply, found := replies[route]; found {
		return reply
	}
	return `{"Id":"web","Name":"web"}`
}

// accept records a request, or returns the status with which the daemon rejects it.
func (d *daemon) accept(r *http.Request, path string, route *routes.Route) (status int, err error) {
	accepted := request{Target: r.Method + " " + path, Query: r.URL.Query()}
	raw, err := io.ReadAll(r.Body)
	if body := bodies[route]; body != nil && len(raw) > 0 && err == nil {
		typed := body()
		if err = json.Unmarshal(raw, typed); err == nil {
			err = validate(typed)
		}
		raw = encode(typed)
	}
	if accepted.Body = decode(raw); accepted.Body == nil && len(raw) > 0 {
		accepted.Body = "data"
	}
	err = errors.Join(err, checkDetachKeys(r.URL.Query().Get("detachKeys")))
	if platform := r.URL.Query().Get("platform"); platform != "" && platform[0] != '{' && err == nil {
		_, err = platforms.Parse(platform)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	repeats := 0
	for _, earlier := range d.requests {
		if earlier.Target == accepted.Target {
			repeats++
		}
	}
	switch {
	case err != nil:
		return http.StatusBadRequest, err
	case route == nil || strings.Contains(path, "/missing") || d.state == empty && strings.Contains(route.Pattern, "{"):
		return http.StatusNotFound, errors.New("no such object")
	case d.state == failing || d.state == readOnly && accepted.changes() || repeats == maxRepeats:
		return http.StatusInternalServerError, errors.New("failed")
	}
	d.requests = append(d.requests, accepted)
	return 0, nil
}
