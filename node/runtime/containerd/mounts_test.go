package containerd

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/node/runtime"
)

func targets(mounts []specs.Mount) (list []string) {
	for _, m := range mounts {
		list = append(list, m.Destination)
	}
	return list
}

// A mount comes after those that it is below, and the container's names come after a mount over /etc.
func TestMountOrder(t *testing.T) {
	c := &runtime.Container{
		Hosts: "/n/hosts", ResolvConf: "/n/resolv.conf", HostnameFile: "/n/hostname",
		Mounts: []runtime.Mount{
			{Type: "bind", Source: "/p", Target: "/srv/site/plugins"},
			{Type: "bind", Source: "/s", Target: "/srv/site/"},
			{Type: "bind", Source: "/h", Target: "/etc/hostname"}, {Type: "bind", Source: "/e", Target: "/etc"},
		},
	}
	got, err := (&Runtime{}).bindMounts(c)
	want := []string{"/etc", "/srv/site", "/etc/hostname", "/etc/resolv.conf", "/etc/hosts", "/srv/site/plugins"}
	if err != nil || !slices.Equal(targets(got), want) || got[2].Source != "/h" {
		t.Errorf("mounts %+v: %v", got, err)
	}
}

func TestDefaultMountsAreReplaced(t *testing.T) {
	defaults := []specs.Mount{
		{Destination: "/proc"}, {Destination: "/dev"}, {Destination: "/dev/shm"}, {Destination: "/dev/pts"},
		{Destination: "/run"},
	}
	for target, want := range map[string]string{
		"/data": "/proc /dev /dev/shm /dev/pts /sys/fs/cgroup", "/dev/shm/": "/proc /dev /dev/pts /sys/fs/cgroup",
		"/dev": "/proc /sys/fs/cgroup",
	} {
		c := &runtime.Container{Mounts: []runtime.Mount{{Type: "tmpfs", Target: target}}}
		if got := strings.Join(targets(baseMounts(defaults, c)), " "); got != want {
			t.Errorf("with a mount at %s: %s, not %s", target, got, want)
		}
	}
}

func TestMountOptions(t *testing.T) {
	for _, tt := range []struct {
		mount   runtime.Mount
		able    bool // the node can make mounts read-only with all below them
		options string
	}{
		{runtime.Mount{Type: "bind"}, true, "rbind rprivate"},
		{runtime.Mount{Type: "bind", Propagation: "rslave", ReadOnly: true}, true, "rbind rslave rro"},
		{runtime.Mount{Type: "bind", ReadOnly: true}, false, "rbind rprivate ro"},
		{runtime.Mount{Type: "bind", ReadOnly: true, ReadOnlyNonRecursive: true}, true, "rbind rprivate ro"},
		{runtime.Mount{Type: "bind", ReadOnly: true, NonRecursive: true}, true, "bind rprivate rro"},
		{runtime.Mount{Type: "bind", ReadOnly: true, ReadOnlyForceRecursive: true}, true, "rbind rprivate rro"},
		{runtime.Mount{Type: "tmpfs", Size: 9, Mode: 0o1777, Options: "exec,uid=7", ReadOnly: true}, true,
			"nosuid nodev noexec size=9 mode=1777 exec uid=7 ro"},
	} {
		got, err := (&Runtime{recursiveReadOnly: tt.able}).ociMount(tt.mount)
		if err != nil || strings.Join(got.Options, " ") != tt.options {
			t.Errorf("%+v: %q, not %q: %v", tt.mount, got.Options, tt.options, err)
		}
	}
	all := runtime.Mount{Type: "bind", ReadOnly: true, ReadOnlyForceRecursive: true}
	if _, err := (&Runtime{}).ociMount(all); !errdefs.IsInvalidArgument(err) {
		t.Errorf("a node that cannot make all read-only says %v", err)
	}
}
