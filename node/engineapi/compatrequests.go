package engineapi

import (
	"cmp"
	"net"
	"net/http"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
)

// kernelMemory are limits that clients could ask for before API 1.42, and that kernels no longer have.
type kernelMemory struct{ KernelMemory, KernelMemoryTCP int64 }

func (k kernelMemory) check() error {
	if k != (kernelMemory{}) {
		return api.Errorf(api.Invalid, "--kernel-memory is not supported, because the kernel no longer has this "+
			"limit: use --memory, which includes kernel memory")
	}
	return nil
}

// endpointHardwareAddr is the first API version in which clients can ask for a hardware address on one network. Before,
// the field was only an answer.
var endpointHardwareAddr = wire.Version{Major: 1, Minor: 44}

// readCreate reads a request for a new container. Docker's types lack what only old clients send, so readCreate
// translates or refuses that.
func readCreate(r *http.Request) (container.CreateRequest, error) {
	var body struct {
		container.CreateRequest
		MacAddress string // before API 1.44, when containers began on one network
		HostConfig *struct {
			container.HostConfig
			kernelMemory
		}
	}
	if err := wire.ReadJSON(r, &body); err != nil {
		return body.CreateRequest, err
	}
	if config := body.NetworkingConfig; config != nil && wire.VersionOf(r).Less(endpointHardwareAddr) {
		for _, e := range config.EndpointsConfig {
			if e != nil {
				e.MacAddress = nil
			}
		}
	}
	if body.HostConfig != nil {
		body.CreateRequest.HostConfig = &body.HostConfig.HostConfig
		if err := body.HostConfig.check(); err != nil {
			return body.CreateRequest, err
		}
	}
	return withHardwareAddr(body.CreateRequest, body.MacAddress)
}

// withHardwareAddr gives the one network of an old client's container the hardware address, unless that is "".
func withHardwareAddr(req container.CreateRequest, text string) (container.CreateRequest, error) {
	if text == "" {
		return req, nil
	}
	mac, err := net.ParseMAC(text)
	if err != nil {
		return req, api.Errorf(api.Invalid, "invalid MAC address %q: use a value such as 02:00:00:00:00:07", text)
	}
	req.NetworkingConfig = cmp.Or(req.NetworkingConfig, &network.NetworkingConfig{})
	ends := req.NetworkingConfig.EndpointsConfig
	name := cmp.Or(string(cmp.Or(req.HostConfig, &container.HostConfig{}).NetworkMode), network.NetworkDefault)
	for only := range ends {
		if len(ends) == 1 {
			name = only
		}
	}
	if ends == nil {
		ends = map[string]*network.EndpointSettings{}
	}
	ends[name] = cmp.Or(ends[name], &network.EndpointSettings{})
	ends[name].MacAddress, req.NetworkingConfig.EndpointsConfig = network.HardwareAddr(mac), ends
	return req, nil
}

// readUpdate reads a request for other limits of a container, as readCreate does.
func readUpdate(r *http.Request) (container.UpdateConfig, error) {
	var body struct {
		container.UpdateConfig
		kernelMemory
	}
	if err := wire.ReadJSON(r, &body); err != nil {
		return body.UpdateConfig, err
	}
	return body.UpdateConfig, body.check()
}
