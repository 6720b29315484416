package containerd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
)

const describedDevice = `{"cdiVersion": "0.6.0", "kind": "vendor.com/gpu", "devices": [{"name": "0", "containerEdits": {
	"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/null"}], "env": ["GPU=zero"]}}]}`

func TestDevices(t *testing.T) {
	dir := t.TempDir()
	devices, err := openDevices([]string{dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := devices.Configure(cdi.WithAutoRefresh(false)); err != nil {
			t.Error(err)
		}
	}()
	r := &Runtime{devices: devices}
	if err := r.addDevices(&specs.Spec{}, []string{"vendor.com/gpu=0"}); err == nil ||
		!strings.Contains(err.Error(), "device vendor.com/gpu=0 was not found on this node") {
		t.Errorf("a device that is not there: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "gpu.json"), []byte(describedDevice), 0o600); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(time.Minute); !slices.Equal(r.Devices(), []string{"vendor.com/gpu=0"}); {
		if time.Now().After(end) {
			t.Fatalf("devices %q, errors %v", r.Devices(), devices.GetErrors())
		}
		time.Sleep(5 * time.Millisecond)
	}
	s := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{}}
	if err := r.addDevices(s, []string{"vendor.com/gpu=0"}); err != nil {
		t.Fatal(err)
	}
	if len(s.Linux.Devices) != 1 || s.Linux.Devices[0].Path != "/dev/gpu0" ||
		!slices.Contains(s.Process.Env, "GPU=zero") || len(s.Linux.Resources.Devices) != 1 {
		t.Errorf("%+v %+v", s.Linux, s.Process)
	}
}
