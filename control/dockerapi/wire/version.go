package wire

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/routes"
)

// Version is a version of the Engine API, such as 1.41.
type Version struct{ Major, Minor int }

// The lowest and the highest version that are served. Clients use the lower of Max and their own highest version.
// Below 1.30 a client leaves registry work to the server that newer ones do themselves.
var (
	Min = Version{1, 24}
	Max = Version{1, 56}
)

// maxVersionText is how many bytes of text parseVersion accepts.
const maxVersionText = 16

// parseVersion reads "1.41", without a leading v. A major or minor above 9999
// is refused.
func parseVersion(text string) (Version, error) {
	major, minor, ok := strings.Cut(text, ".")
	if !ok || len(text) > maxVersionText {
		return Version{}, api.Errorf(api.Invalid, "invalid API version %q", clip(text))
	}
	a, errA := versionPart(major)
	b, errB := versionPart(minor)
	if errA != nil || errB != nil {
		return Version{}, api.Errorf(api.Invalid, "invalid API version %q", clip(text))
	}
	return Version{a, b}, nil
}

func versionPart(text string) (int, error) {
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil || n > 9999 || strconv.FormatUint(n, 10) != text {
		return 0, strconv.ErrSyntax
	}
	return int(n), nil
}

func clip(text string) string {
	if len(text) > maxVersionText {
		return text[:maxVersionText] + "…"
	}
	return text
}

// String writes the version as a client sends it, without a leading v.
func (v Version) String() string {
	return strconv.Itoa(v.Major) + "." + strconv.Itoa(v.Minor)
}

// Less reports whether v is older than o.
func (v Version) Less(o Version) bool {
	return v.Major < o.Major || v.Major == o.Major && v.Minor < o.Minor
}

// check returns Docker's error for a version that is not served.
func (v Version) check() error {
	if Max.Less(v) {
		return api.Errorf(api.Invalid, "client version %s is too new. Maximum supported API version is %s", v, Max)
	}
	if v.Less(Min) {
		return api.Errorf(api.Invalid,
			"client version %s is too old. Minimum supported API version is %s, please upgrade your client to a "+
				"newer version",
			v, Min)
	}
	return nil
}

type versionKey struct{}

// VersionOf returns the API version of the request: the one in its path, or Max if the path has none.
func VersionOf(r *http.Request) Version {
	if v, ok := r.Context().Value(versionKey{}).(Version); ok {
		return v
	}
	return Max
}

// withVersion returns the request with the API version v.
func withVersion(r *http.Request, v Version) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), versionKey{}, v))
}

// splitVersion cuts "/v1.41" off the front of a path. Without such a prefix it
// returns the path and Max.
func splitVersion(path string) (string, Version, error) {
	if len(path) < 3 || !strings.HasPrefix(path, "/v") || path[2] < '0' || path[2] > '9' {
		return path, Max, nil
	}
	text, rest, ok := strings.Cut(path[2:], "/")
	if !ok {
		return path, Max, nil
	}
	v, err := parseVersion(text)
	if err != nil {
		// This is no version, so the path belongs to no route.
		return path, Max, nil
	}
	return "/" + rest, v, v.check()
}

// swarmHeader returns the value of the Swarm header of /_ping, which is the node's part in a cluster: inactive,
// pending, error, locked, active/worker or active/manager.
func swarmHeader(info swarm.Info) string {
	if info.LocalNodeState != swarm.LocalNodeStateActive {
		return string(info.LocalNodeState)
	}
	if info.ControlAvailable {
		return "active/manager"
	}
	return "active/worker"
}

// BuilderVersion is the header of /_ping that is 2 if the node has BuildKit. Who wraps the route may set it.
const BuilderVersion = "Builder-Version"

// ping returns the handler of GET and HEAD /_ping, which clients call first on every run. info must not block.
func ping(info func() swarm.Info) Handler {
	return func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		h := w.Header()
		h.Set("Docker-Experimental", "false")
		// Without BuildKit clients use /build, whose error explains what to do.
		h.Set(BuilderVersion, cmp.Or(h.Get(BuilderVersion), "1"))
		h.Set("Swarm", swarmHeader(info()))
		h.Set("Cache-Control", "no-cache, no-store, must-revalidate")
		h.Set("Pragma", "no-cache")
		h.Set("Content-Type", "text/plain; charset=utf-8")
		if r.Method == http.MethodHead {
			h.Set("Content-Length", "0")
			return nil
		}
		_, err := io.WriteString(w, "OK")
		return err
	}
}

// HandlePing adds /_ping to a router.
func HandlePing(rt *Router, info func() swarm.Info) {
	rt.Handle(routes.Ping, ping(info))
	rt.Handle(routes.PingHead, ping(info))
}
