package validate

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
)

func TestCheckMounts(t *testing.T) {
	bind := func(o mount.BindOptions) mount.Mount {
		return mount.Mount{Type: mount.TypeBind, Source: "/a", Target: "/b", BindOptions: &o}
	}
	volume := func(source string, o mount.VolumeOptions) mount.Mount {
		return mount.Mount{Type: mount.TypeVolume, Source: source, Target: "/b", VolumeOptions: &o}
	}
	driver := func(pairs ...string) mount.VolumeOptions {
		options := map[string]string{}
		for i := 0; i < len(pairs); i += 2 {
			options[pairs[i]] = pairs[i+1]
		}
		return mount.VolumeOptions{DriverConfig: &mount.Driver{Options: options}}
	}
	for _, tt := range []struct {
		mount mount.Mount
		why   string // "" if it is accepted
	}{
		{bind(mount.BindOptions{Propagation: "rslave", NonRecursive: true}), ""},
		{bind(mount.BindOptions{Propagation: "odd"}), "invalid propagation mode: odd"},
		{bind(mount.BindOptions{ReadOnlyForceRecursive: true}), "mount options conflict"},
		{mount.Mount{Type: "bind", Source: "a", Target: "/b"}, "'a' mount path must be absolute"},
		{mount.Mount{Type: "bind", Source: "{{.Node.ID}}", Target: "/{{.Task.Slot}}"}, ""},
		{mount.Mount{Type: "bind", Target: "/b"}, "field Source must not be empty"},
		{mount.Mount{Type: "tmpfs"}, "field Target must not be empty"},
		{mount.Mount{Type: "tmpfs", Target: "/x/.."}, "destination can't be '/'"},
		{mount.Mount{Type: "tmpfs", Source: "x", Target: "/b"}, "field Source must not be specified"},
		{mount.Mount{Type: "tmpfs", Target: "/b", TmpfsOptions: &mount.TmpfsOptions{
			Options: [][]string{{"exec"}, {"uid", "7"}}}}, ""},
		{mount.Mount{Type: "tmpfs", Target: "/b", TmpfsOptions: &mount.TmpfsOptions{
			Options: [][]string{{"uid", "7,dev"}}}}, "invalid option: uid=7,dev"},
		{mount.Mount{Type: "npipe", Source: "x", Target: "/b"}, "only supported on Windows"},
		{mount.Mount{Type: "volume", Target: "/b", ReadOnly: true}, "must not set ReadOnly mode"},
		{volume("", mount.VolumeOptions{Subpath: "x"}), "must not set Subpath"},
		{volume("v", mount.VolumeOptions{Subpath: "../x"}), "subpath must be a relative path within the volume"},
		{volume("v", mount.VolumeOptions{Subpath: "x", NoCopy: true}), ""},
		{volume("v", driver("type", "nfs", "o", "addr=192.0.2.1,rw", "device", ":/x")), ""},
		{volume("v", driver("type", "tmpfs", "o", "size=1m", "device", "tmpfs")), ""},
		{volume("v", driver("type", "nfs", "o", "addr=192.0.2.1")), `volume v: missing required option: "device"`},
		{volume("v", driver("size", "1g")), "with the option o: size=1g"},
		{volume("v", mount.VolumeOptions{DriverConfig: &mount.Driver{
			Name: "other", Options: map[string]string{"any": "thing"}}}), ""},
	} {
		err := Mounts([]mount.Mount{tt.mount})
		if tt.why == "" && err != nil || tt.why != "" && (err == nil || !strings.Contains(err.Error(), tt.why)) {
			t.Errorf("%+v: %v, not %q", tt.mount, err, tt.why)
		}
	}
	twice := []mount.Mount{{Type: "tmpfs", Target: "/a"}, {Type: "tmpfs", Target: "/a/"}}
	if err := Mounts(twice); err == nil || !strings.Contains(err.Error(), "duplicate mount point: /a/") {
		t.Errorf("twice: %v", err)
	}
}
