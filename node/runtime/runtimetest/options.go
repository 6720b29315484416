package runtimetest

import (
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/node/runtime"
)

// testJoin: a container joins the namespaces of one that runs, and the IPC namespace only if that is shareable.
func testJoin(c *Case) {
	giver, joiner, refused := c.Container("run"), c.Container("exit", "3"), c.Container("exit", "3")
	giver.IPCMode = container.IPCModeShareable
	joiner.PIDMode, joiner.IPCMode = container.PidMode("container:"+giver.ID), container.IpcMode("container:"+giver.ID)
	c.must(c.Runtime.Create(c.Ctx(), joiner))
	_, err := c.Runtime.Start(c.Ctx(), joiner.ID)
	c.refused(err, errdefs.ErrInvalidArgument, api.Invalid)
	c.Start(giver)
	_, err = c.Runtime.Start(c.Ctx(), joiner.ID)
	c.must(err)
	if code := c.End(joiner.ID).ExitCode; code != 3 {
		c.Errorf("exit code %d", code)
	}
	private := c.Container("run")
	c.Start(private)
	refused.IPCMode = container.IpcMode("container:" + private.ID)
	c.must(c.Runtime.Create(c.Ctx(), refused))
	_, err = c.Runtime.Start(c.Ctx(), refused.ID)
	c.refused(err, errdefs.ErrInvalidArgument, api.Invalid)
}

// testOptionRefusals: what the node cannot give is refused, and leaves no container.
func testOptionRefusals(c *Case) {
	for what, spoil := range map[string]func(*runtime.Container){
		"device":    func(s *runtime.Container) { s.NodeDevices = []container.DeviceMapping{{PathOnHost: "/dev/no"}} },
		"rule":      func(s *runtime.Container) { s.DeviceRules = []string{"c 1 r"} },
		"processor": func(s *runtime.Container) { s.Limits.CPUs = "99999" },
		"profile":   func(s *runtime.Container) { s.SeccompProfile = "{" },
		"GPU": func(s *runtime.Container) {
			s.DeviceRequests = []container.DeviceRequest{{Driver: "nobody", Capabilities: [][]string{{"gpu"}}}}
		},
	} {
		bad := c.Container("run")
		spoil(&bad)
		if err := c.Runtime.Create(c.Ctx(), bad); api.KindOf(err) != api.Invalid {
			c.Errorf("bad %s: %v", what, err)
		}
		_, err := c.Runtime.Get(c.Ctx(), bad.ID)
		c.refused(err, errdefs.ErrNotFound, api.NotFound)
	}
	spec := c.Container("run")
	c.must(c.Runtime.Create(c.Ctx(), spec))
	c.refused(c.Runtime.UpdateLimits(c.Ctx(), spec.ID, runtime.Limits{CPUShares: 1}), errdefs.ErrInvalidArgument,
		api.Invalid)
}
