package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// dockerSockets are the paths at which programs look for the API of Docker.
var dockerSockets = []string{"/var/run/docker.sock", "/run/docker.sock"}

// IsDockerSocket reports whether a program looks for the API of Docker at the path.
func IsDockerSocket(path string) bool { return slices.Contains(dockerSockets, filepath.Clean(path)) }

// engineSocket returns the file for a bind mount of source, and what to tell the user. For Docker's socket,
// chooseSocket says which.
func (w *taskRunner) engineSocket(t *api.Task, source string) (path, warning string) {
	if w.a.cfg.Socket == "" || !IsDockerSocket(source) {
		return source, ""
	}
	return chooseSocket(source, w.a.cfg.Socket, labels.Value(t.ServiceLabels, labels.Socket) == labels.OwnSocket)
}

// socketWarning returns what to tell the user of a task about the sockets that it mounts, "" for nothing.
func (w *taskRunner) socketWarning(t *api.Task) string {
	x := expander{w: w, t: t}
	for _, m := range t.Spec.ContainerSpec.Mounts {
		if _, warning := w.engineSocket(t, x.expand(m.Source)); m.Type == mount.TypeBind && warning != "" {
			return warning
		}
	}
	return ""
}

// chooseSocket returns own, the socket of this node, if the service wants that or if no other daemon has one at docker.
// Otherwise it returns docker, and what to tell the user.
func chooseSocket(docker, own string, wantsOwn bool) (path, warning string) {
	there, err := os.Stat(docker)
	mine, ownErr := os.Stat(own)
	switch {
	case ownErr != nil, err == nil && os.SameFile(there, mine):
		return docker, ""
	case err != nil || wantsOwn:
		return own, ""
	}
	return docker, fmt.Sprintf("warning: %s belongs to another daemon on this node and shows that daemon's "+
		"containers: add the service label %s=%s to use Shoal's socket", docker, labels.Socket, labels.OwnSocket)
}
