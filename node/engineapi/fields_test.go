package engineapi

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api/apitest"
	"shoal/node/containers"
	"shoal/node/runtime"
)

// unread has the fields of a request that rightly change nothing about a container, and why.
var unread = map[string]string{
	"AttachStdin": "clients attach by themselves", "AttachStdout": "clients attach by themselves",
	"AttachStderr": "clients attach by themselves", "HostConfig.ContainerIDFile": "clients write the file",
	"HostConfig.ConsoleSize": "clients set the size of a terminal when they attach to it",
	"ExposedPorts":           "docker ps and docker inspect show them, see TestServicelessDetails",
	"ArgsEscaped":            "it is for images that are made of the container",
	"OnBuild":                "it is for images that are made of the container",
	"Shell":                  "it is for images that are made of the container",
}

// answered are the fields of a container's place on a network that Docker tells, and does not read.
var answered = []string{"NetworkID", "EndpointID", "Gateway", "IPAddress", "IPPrefixLen", "IPv6Gateway",
	"GlobalIPv6Address", "GlobalIPv6PrefixLen", "DNSNames"}

// values has a value in JSON for the fields that do not take just any text.
var values = map[string]string{
	"ExposedPorts": `{"80/tcp":{}}`, "HostConfig.PortBindings": `{"80/tcp":[]}`, "HostConfig.DNS": `["192.0.2.1"]`,
	"IPAMConfig.IPv4Address": `"192.0.2.1"`, "IPAMConfig.IPv6Address": `"2001:db8::1"`,
	"IPAMConfig.LinkLocalIPs": `["169.254.1.1"]`, "MacAddress": `"02:42:0a:00:00:01"`,
	"Gateway": `"192.0.2.1"`, "IPv6Gateway": `"2001:db8::1"`, "GlobalIPv6Address": `"2001:db8::1"`,
	"IPAddress": `"192.0.2.1"`, "HostConfig.ConsoleSize": `[24,80]`,
	"HostConfig.Tmpfs": `{"/x":""}`, "Volumes": `{"/x":{}}`, "HostConfig.ExtraHosts": `["x:192.0.2.1"]`,
}

// TestContainerFields: every field that docker run can send changes the container, or is refused.
func TestContainerFields(t *testing.T) {
	none, changed, refused := runOf(t, func(*container.CreateRequest) {}), 0, 0
	for _, path := range apitest.Fields(reflect.TypeFor[container.CreateRequest](), "") {
		if strings.HasPrefix(path, "NetworkingConfig") || strings.HasPrefix(path, "HostConfig.Mounts") {
			continue // the first is below; TestFields in control/dockerapi covers the second
		}
		got := runOf(t, func(r *container.CreateRequest) { apitest.Set(t, reflect.ValueOf(r), path, values[path]) })
		switch _, known := unread[path]; {
		case known != (got == none):
			t.Errorf("%s changes nothing: %v, which is right: %v", path, got == none, known)
		case strings.HasPrefix(got, "{"):
			changed++
		default:
			refused++
		}
	}
	for _, path := range apitest.Fields(reflect.TypeFor[network.EndpointSettings](), "") {
		got := runOf(t, func(r *container.CreateRequest) {
			e := &network.EndpointSettings{}
			apitest.Set(t, reflect.ValueOf(e), path, values[path])
			r.NetworkingConfig = &network.NetworkingConfig{
				EndpointsConfig: map[string]*network.EndpointSettings{"open": e}}
		})
		if right := slices.Contains(answered, path); right != (got == none) {
			t.Errorf("%s of a network changes nothing: %v, which is right: %v", path, got == none, right)
		}
	}
	t.Logf("%d fields change a container, %d are refused, %d do neither", changed, refused, len(unread))
}

// runOf returns what becomes of a container, as JSON, or why it is refused.
func runOf(t *testing.T, change func(*container.CreateRequest)) string {
	t.Helper()
	w, err := containers.NewRequest("box", asked(func(r *container.CreateRequest) {
		r.HostConfig.Binds = []string{"data:/data"}
		change(r)
	}))
	if err != nil {
		return err.Error()
	}
	var c runtime.Container
	w.Customize(&c)
	// node/containers reads these at each start. The rest is what docker inspect shows.
	later := []any{w.Host.VolumesFrom, w.Host.PortBindings, w.Host.PublishAllPorts, w.Host.RestartPolicy,
		w.Config.Healthcheck}
	w.Config, w.Host = nil, nil
	raw, err := json.Marshal(map[string]any{"request": w, "container": c, "later": later})
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}
