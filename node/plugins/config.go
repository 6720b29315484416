package plugins

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/node/runtime"
)

// volumeDriver is the capability of the plugins that the node runs.
const volumeDriver = "volumedriver"

// httpProtocol is the only protocol that plugins of volumes speak.
const httpProtocol = "moby.plugins.http/v1"

// insteadOfCSI is for plugins that keep cluster volumes.
const insteadOfCSI = ": run the driver on each node as a service that listens on /run/shoal/csi/NAME.sock"

// insteadOf says what people do without a plugin of another type.
var insteadOf = map[string]string{
	"csinode": insteadOfCSI, "csicontroller": insteadOfCSI,
	"networkdriver": ": create networks with --driver overlay",
	"ipamdriver":    ": remove --ipam-driver, and choose addresses with --subnet and --ip-range",
	"logdriver":     ": use the log driver json-file or local, and collect the logs on the nodes",
	"authz":         ": access to the API socket grants full control, so restrict it with the socket's group",
}

// check refuses a plugin that the node cannot run, or not as its configuration says.
func check(name string, c *plugin.Config) error {
	for _, t := range c.Interface.Types {
		if t.Prefix != "docker" || !strings.EqualFold(t.Capability, volumeDriver) {
			return api.Errorf(api.Unimplemented, "plugin %s has the type %s, but Shoal supports only volume plugins "+
				"(docker.%s)%s", name, t, volumeDriver, insteadOf[strings.ToLower(t.Capability)])
		}
	}
	switch {
	case len(c.Interface.Types) == 0:
		return api.Errorf(api.Invalid, "plugin %s declares no interface types", name)
	case c.Interface.ProtocolScheme != "" && c.Interface.ProtocolScheme != httpProtocol:
		return api.Errorf(api.Unimplemented, "plugin %s uses the protocol %s, but volume plugins must use %s", name,
			c.Interface.ProtocolScheme, httpProtocol)
	case !filepath.IsLocal(c.Interface.Socket):
		return api.Errorf(api.Invalid, "plugin %s: invalid socket name %q", name, c.Interface.Socket)
	case !slices.Contains([]string{"", "none", "null", "bridge", "host"}, c.Network.Type):
		return api.Errorf(api.Unimplemented, "plugin %s requires the network type %s, but only host and none are "+
			"supported", name, c.Network.Type)
	}
	if _, err := settingsOf(c, nil); err != nil {
		return api.Errorf(api.KindOf(err), "plugin %s: %w", name, err)
	}
	return nil
}

// mountOf converts a mount of a plugin's configuration.
func mountOf(m plugin.Mount) (runtime.Mount, error) {
	out := runtime.Mount{Type: m.Type, Target: m.Destination}
	bind := slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind")
	switch {
	case m.Type == "tmpfs":
		out.Options = strings.Join(m.Options, ",")
		return out, nil
	case m.Type != "bind" && !bind:
		return out, api.Errorf(api.Unimplemented, "the mount at %s has the type %q, but plugins support only bind "+
			"and tmpfs mounts", m.Destination, m.Type)
	}
	out.Type, out.NonRecursive = "bind", !slices.Contains(m.Options, "rbind")
	out.Propagation = "rslave" // as in Docker, a plugin sees what is mounted on the node later
	if m.Source != nil {
		out.Source = *m.Source
	}
	if out.Source != "" && !filepath.IsAbs(out.Source) {
		return out, api.Errorf(api.Invalid, "the source of the mount at %s is not an absolute path: %q", m.Destination,
			out.Source)
	}
	var others []string
	for _, option := range m.Options {
		switch option {
		case "bind", "rbind", "rw":
		case "ro":
			out.ReadOnly, out.ReadOnlyNonRecursive = true, true
		case "private", "rprivate", "shared", "rshared", "slave", "rslave":
			out.Propagation = option
		default:
			others = append(others, option)
		}
	}
	out.Options = strings.Join(others, ",")
	return out, nil
}

// privileges returns what a plugin may do on its node, in Docker's words. A user agrees to it before the plugin is
// installed.
func privileges(c *plugin.Config) plugin.Privileges {
	list := plugin.Privileges{}
	add := func(name, description string, values ...string) {
		list = append(list, plugin.Privilege{Name: name, Description: description, Value: values})
	}
	if c.Network.Type == "host" {
		add("network", "permissions to access a network", c.Network.Type)
	}
	if c.IpcHost {
		add("host ipc namespace", "allow access to host ipc namespace", "true")
	}
	if c.PidHost {
		add("host pid namespace", "allow access to host pid namespace", "true")
	}
	for _, m := range c.Mounts {
		if m.Source != nil {
			add("mount", "host path to mount", *m.Source)
		}
	}
	for _, d := range c.Linux.Devices {
		if d.Path != nil {
			add("device", "host device to access", *d.Path)
		}
	}
	if c.Linux.AllowAllDevices {
		add("allow-all-devices", "allow 'rwm' access to all devices", "true")
	}
	if len(c.Linux.Capabilities) > 0 {
		add("capabilities", "list of additional capabilities required", c.Linux.Capabilities...)
	}
	return list
}

// describe lists privileges for people.
func describe(list plugin.Privileges) string {
	if len(list) == 0 {
		return "no privileges"
	}
	var texts []string
	for _, p := range list {
		texts = append(texts, fmt.Sprintf("%s %v", p.Name, p.Value))
	}
	return strings.Join(texts, ", ")
}

// same reports whether two lists have the same privileges, in whatever order.
func same(a, b plugin.Privileges) bool {
	texts := func(list plugin.Privileges) (out []string) {
		for _, p := range list {
			out = append(out, p.Name+"\x00"+strings.Join(p.Value, "\x00"))
		}
		slices.Sort(out)
		return out
	}
	return slices.Equal(texts(a), texts(b))
}
