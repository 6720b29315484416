package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/distribution/reference"
	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/util/entitlements"
)

// plainOptions maps the parameters of /build to the options of the builder for Dockerfiles that take the same values.
var plainOptions = map[string]string{
	"dockerfile": "filename", "target": "target", "platform": "platform", "cgroupparent": "cgroup-parent",
	"cpusetcpus": "cpusetcpus", "cpusetmems": "cpusetmems",
}

// numberOptions are the same for numbers, of which clients send 0 for none.
var numberOptions = map[string]string{
	"shmsize": "shm-size", "memory": "memory", "memswap": "memswap", "cpushares": "cpushares",
	"cpuperiod": "cpuperiod", "cpuquota": "cpuquota",
}

// jsonOptions are the parameters of /build that are JSON.
type jsonOptions struct {
	// A nil value is --build-arg NAME without a value in the client's environment.
	args, labels map[string]*string
	cacheFrom    []string
	ulimits      []struct {
		Name       string
		Soft, Hard int64
	}
	outputs []struct {
		Type  string
		Attrs map[string]string
	}
}

// solveRequest translates the query of /build. shoald has refused the options that BuildKit does not have.
func solveRequest(q url.Values, hostGateway string) (*controlapi.SolveRequest, error) {
	var o jsonOptions
	for name, to := range map[string]any{
		"buildargs": &o.args, "labels": &o.labels, "cachefrom": &o.cacheFrom, "ulimits": &o.ulimits,
		"outputs": &o.outputs,
	} {
		if text := q.Get(name); text != "" && json.Unmarshal([]byte(text), to) != nil {
			return nil, fmt.Errorf("invalid JSON in the parameter %s", name)
		}
	}
	for _, image := range o.cacheFrom {
		if _, err := reference.ParseAnyReference(image); err != nil && image != "" {
			return nil, fmt.Errorf("invalid --cache-from %q: use an image reference: %w", image, err)
		}
	}
	names, err := fullNames(q["t"])
	if err != nil {
		return nil, err
	}
	r := &controlapi.SolveRequest{
		Frontend: dockerfileFrontend, FrontendAttrs: o.frontendAttrs(q, hostGateway), Session: q.Get("session"),
		Cache: &controlapi.CacheOptions{},
	}
	if q.Get("networkmode") == "host" {
		r.Entitlements = []string{string(entitlements.EntitlementNetworkHost)}
	}
	if truth(r.FrontendAttrs["build-arg:BUILDKIT_INLINE_CACHE"]) {
		r.Cache.Exports = []*controlapi.CacheOptionsEntry{{Type: "inline"}}
	}
	if len(o.outputs) == 0 {
		r.Exporters = []*controlapi.Exporter{{Type: mobyExporter}}
	}
	for _, output := range o.outputs {
		if output.Type != "cacheonly" {
			r.Exporters = append(r.Exporters, &controlapi.Exporter{Type: output.Type, Attrs: output.Attrs})
		}
	}
	for _, x := range r.Exporters {
		if (x.Type == mobyExporter || x.Type == client.ExporterImage) && len(names) > 0 {
			if x.Attrs == nil {
				x.Attrs = map[string]string{}
			}
			x.Attrs["name"] = strings.Join(names, ",")
		}
	}
	return r, nil
}

func (o jsonOptions) frontendAttrs(q url.Values, hostGateway string) map[string]string {
	attrs := map[string]string{"image-resolve-mode": "local"}
	set := func(key string, values ...string) {
		if text := strings.Join(values, ","); text != "" {
			attrs[key] = text
		}
	}
	for from, to := range plainOptions {
		set(to, q.Get(from))
	}
	for from, to := range numberOptions {
		if q.Get(from) != "0" {
			set(to, q.Get(from))
		}
	}
	if truth(q.Get("pull")) {
		attrs["image-resolve-mode"] = "pull"
	}
	if truth(q.Get("nocache")) {
		attrs["no-cache"] = ""
	}
	if mode := q.Get("networkmode"); mode == "host" || mode == "none" {
		attrs["force-network-mode"] = mode
	}
	if remote := q.Get("remote"); remote != "client-session" {
		set("context", remote)
	}
	for prefix, values := range map[string]map[string]*string{"build-arg:": o.args, "label:": o.labels} {
		for name, value := range values {
			if value != nil {
				attrs[prefix+name] = *value
			}
		}
	}
	var hosts, ulimits []string
	for _, entry := range q["extrahosts"] {
		name, address, _ := strings.Cut(entry, ":")
		if address == "host-gateway" {
			address = hostGateway
		}
		hosts = append(hosts, name+"="+address)
	}
	for _, l := range o.ulimits {
		ulimits = append(ulimits, fmt.Sprintf("%s=%d:%d", l.Name, l.Soft, l.Hard))
	}
	set("add-hosts", hosts...)
	set("ulimit", ulimits...)
	set("cache-from", o.cacheFrom...)
	return attrs
}
