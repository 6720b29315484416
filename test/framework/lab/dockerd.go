package lab

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
)

// startDockerds starts dockerd on every host and waits until it serves requests. Each dockerd uses the socket, the
// containerd namespace and the cgroups that the host's shoald would use, so that Down finds its containers.
func (l *Lab) startDockerds(ctx context.Context) error {
	for _, h := range l.Hosts() {
		// Without this setting, dockerd 20.10 writes a key to the machine's /etc/docker.
		settings := fmt.Appendf(nil, `{"deprecated-key-path": %q}`, filepath.Join(h.Dir, "key.json"))
		if err := os.WriteFile(h.settingsFile(), settings, 0o600); err != nil {
			return fmt.Errorf("write the settings of dockerd on %s: %w", h.Name, err)
		}
		cmd := h.Command(context.WithoutCancel(ctx), filepath.Join(l.cfg.Dockerd, "dockerd"),
			"--config-file", h.settingsFile(), "--host", "unix://"+h.Socket, "--storage-driver", "overlay2",
			"--data-root", filepath.Join(h.State, "docker"), "--exec-root", filepath.Join(h.Dir, "exec"),
			"--pidfile", filepath.Join(h.Dir, "dockerd.pid"), "--cgroup-parent", "/shoal/"+h.Namespace,
			"--containerd", l.containerdSocket(), "--containerd-namespace", h.Namespace)
		cmd.Env = searchFirst(l.cfg.Dockerd)
		if err := l.launch(cmd, h.pidFile(), h.LogFile()); err != nil {
			return fmt.Errorf("start dockerd on %s: %w", h.Name, err)
		}
		if err := l.answers(ctx, h.Socket, h.pidFile(), h.LogFile()); err != nil {
			return fmt.Errorf("dockerd on %s: %w", h.Name, err)
		}
		// dockerd listens before it has initialized, and may still fail.
		err := WaitFor(ctx, l.cfg.Timeout, "dockerd on "+h.Name, func(ctx context.Context) error {
			return h.Call(ctx, http.MethodGet, "/_ping", nil, nil)
		})
		if err != nil {
			return fmt.Errorf("%w%s", err, tail(h.LogFile()))
		}
	}
	return nil
}
