//go:build lab

package compat

import (
	"bytes"
	"encoding/json"
	"flag"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api/routes"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

const recordingFile = "testdata/responses.json"

var record = flag.String("record", "", "rewrite "+recordingFile+" from the new one-host lab with this `socket`")

// recording contains responses by route, or by path for an object that differs from the others.
type recording map[string]json.RawMessage

func loadRecording(t *testing.T) (r recording) {
	t.Helper()
	raw, err := os.ReadFile(recordingFile)
	if err == nil {
		err = json.Unmarshal(raw, &r)
	}
	if err != nil {
		t.Fatal(err)
	}
	for route, object := range map[*routes.Route]any{
		routes.ContainerInspect: &container.InspectResponse{}, routes.ImageInspect: &image.InspectResponse{},
		routes.NetworkInspect: &network.Inspect{}, routes.VolumeInspect: &volume.Volume{},
		routes.ServiceInspect: &swarm.Service{}, routes.TaskInspect: &swarm.Task{}, routes.NodeInspect: &swarm.Node{},
		routes.SecretInspect: &swarm.Secret{}, routes.ConfigInspect: &swarm.Config{}, routes.Info: &system.Info{},
		routes.DiskUsage: &struct {
			LayersSize int64
			Images     []image.Summary
		}{},
	} {
		fill(reflect.ValueOf(object).Elem())
		full := encode(merge(decode(r[route.String()]), decode(encode(object))))
		r[route.String()+" "+string(filled)] = expectedCommit.ReplaceAll(full, []byte(`$1"Expected":"a",`))
	}
	return r
}

// expectedCommit matches a field that Docker's current types lack, and that shoald always sets to the commit's ID.
var expectedCommit = regexp.MustCompile(`(Commit":\{)("Expected":"[^"]*",)?`)

// decode returns nil for text that is not JSON.
func decode(raw []byte) (v any) {
	if json.Valid(raw) {
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		_ = d.Decode(&v) // the text is valid
	}
	return v
}

// samples contains values of the types that fill cannot derive from their kind.
var samples = []any{
	netip.MustParseAddr("10.0.0.5"), netip.MustParsePrefix("10.0.0.0/24"), network.MustParsePort("80/tcp"),
	network.HardwareAddr{2, 0, 0, 0, 0, 7}, time.Unix(1e9, 0).UTC(), json.RawMessage("1"),
}

// fill sets every field, so that templates reach the types that the recorded objects do not use.
func fill(v reflect.Value) {
	if i := slices.IndexFunc(samples, func(s any) bool { return reflect.TypeOf(s) == v.Type() }); i >= 0 {
		v.Set(reflect.ValueOf(samples[i]))
		return
	}
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for f, field := range v.Fields() {
			if f.IsExported() {
				fill(field)
			}
		}
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case kind == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key)
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case kind == reflect.String:
		v.SetString("a")
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	}
}

// merge returns over, with the fields that only under has.
func merge(under, over any) any {
	a, _ := under.(map[string]any)
	b, isObject := over.(map[string]any)
	if a == nil || !isObject {
		return over
	}
	a = maps.Clone(a)
	for name, value := range b {
		a[name] = merge(a[name], value)
	}
	return a
}

// recordedObjects creates an object named web of every kind.
var recordedObjects = []string{
	"image tag shoal/whoami:latest web",
	"image rm shoal/whoami:latest", // netctl lists the repositories of an image in random order
	"network create -d overlay --attachable --label a=b web",
	"volume create --label a=b web",
	"secret create --label a=b web -",
	"config create --label a=b web -",
	"remote enable",
	"user create --role reader web",
	"service create -q --no-resolve-image --name web --label com.docker.stack.namespace=web --network web -p 80:80 " +
		"--secret web --config web --mount src=web,dst=/data --dns 10.0.0.5 web",
	"run -d --name web --label a=b -p 81:80 -v web:/data web",
}

// recordResponses rewrites the recording. Its times are moved far into the past, so that the ages that netctl prints do
// not change between two runs.
func recordResponses(t *testing.T, socket string) {
	netctl := func(args string) string {
		cmd := exec.Command(labtest.Program(t, "netctl"), strings.Fields("-H unix://"+socket+" "+args)...)
		cmd.Stdin, cmd.Stderr, cmd.Env = strings.NewReader("a"), os.Stderr, []string{"HOME=" + t.TempDir()}
		cmd.Dir = t.TempDir()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("netctl %s: %v", args, err)
		}
		return strings.TrimSpace(string(out))
	}
	for _, args := range recordedObjects {
		netctl(args)
	}
	task, node := netctl("service ps -q web"), netctl("node ls -q")
	r := recording{}
	get := func(key, path string) {
		resp, err := lab.Host{Socket: socket}.Client().Get("http://shoal/v1.51" + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK || !strings.Contains(resp.Header.Get("Content-Type"), "json") {
			return
		}
		var first json.RawMessage // of a stream
		if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&first) == nil {
			r[key] = first
		}
	}
	queries := map[*routes.Route]string{
		routes.ServiceList: "?status=true", routes.ContainerStats: "?stream=false", routes.ContainerList: "?size=1",
		routes.Events: `?since=1&filters={"type":["container"]}`,
	}
	for _, route := range allRoutes {
		name := "web"
		if strings.HasPrefix(route.Pattern, "/tasks") {
			name = task
		} else if strings.HasPrefix(route.Pattern, "/nodes") {
			name = node
		}
		variables := strings.Count(route.Pattern, "{")
		if route.Method == http.MethodGet && variables < 2 && !unrecorded.MatchString(route.Pattern) {
			get(route.String(), route.Path(slices.Repeat([]string{name}, variables)...)+queries[route])
		}
	}
	get("GET /containers/task/json", "/containers/"+task+"/json")
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(r)) {
		lines = append(lines, string(encode(key))+":"+string(encode(r[key])))
	}
	text := strings.ReplaceAll("{\n"+strings.Join(lines, ",\n")+"\n}\n", filepath.Dir(filepath.Dir(socket)), "/lab")
	for pattern, replacement := range map[string]string{
		`"2\d{3}(-\d\d-\d\dT)`: `"2001$1`, `("Created"|"time"|"timeNano"):\d{10}`: "$1:1000000000",
		`SWMTKN-[\w-]+`: "SWMTKN-1-a-b", `("KernelVersion"):"[^"]*"`: `$1:"6.1.0"`,
	} {
		text = regexp.MustCompile(pattern).ReplaceAllString(text, replacement)
	}
	if err := os.WriteFile(recordingFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// unrecorded matches the routes that contact a registry, wait, or return a download.
var unrecorded = regexp.MustCompile(`distribution|search|privileges|pprof|logs|attach|export|/get$|watch`)
