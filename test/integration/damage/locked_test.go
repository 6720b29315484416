//go:build lab

package damage

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// lockedFiles are those that autolock adds, or writes in another form.
var lockedFiles = []string{"autolock.json", "certificates/identity.pem", "raft/keys.json"}

// damageLocked damages the files of a node that is locked. With the right unlock key it says which file is damaged,
// and has all again once the file is back.
func (n *node) damageLocked() {
	n.start()
	n.whole("after")
	n.updateAutolock(true, false)
	old := n.files()
	n.updateAutolock(true, true)
	var key swarm.UnlockKeyResponse
	n.call(http.MethodGet, "/swarm/unlockkey", nil, &key)
	n.stop()
	now := n.files()
	for _, path := range lockedFiles {
		for _, way := range ways {
			bad := way.do(now[path], old[path])
			if bytes.Equal(bad, now[path]) {
				continue
			}
			if said := n.saysLocked(path, bad, now[path], key.UnlockKey); !n.named(said, path) ||
				!strings.Contains(said, "again") {
				n.Errorf("%s, %s: the locked node does not say so, with what helps: %s", path, way.name, said)
			}
		}
	}
	n.start()
	n.call(http.MethodPost, "/swarm/unlock", swarm.UnlockRequest(key), nil)
	n.whole("after")
	n.updateAutolock(false, false)
	n.stop()
}

// saysLocked is saysOf, with an unlock before the node is asked.
func (n *node) saysLocked(path string, bad, whole []byte, key string) string {
	n.Helper()
	defer n.write(path, whole)
	n.write(path, bad)
	before := n.log()
	n.start()
	defer n.kill()
	said := ""
	if n.info().LocalNodeState == swarm.LocalNodeStateLocked {
		if err := n.host.Call(n.Context(), http.MethodPost, "/swarm/unlock", swarm.UnlockRequest{UnlockKey: key},
			nil); err != nil {
			said = err.Error()
		}
	}
	return said + n.info().Error + n.log()[len(before):]
}

func (n *node) updateAutolock(on, rotate bool) {
	n.Helper()
	var s swarm.Swarm
	n.call(http.MethodGet, "/swarm", nil, &s)
	s.Spec.EncryptionConfig.AutoLockManagers = on
	n.call(http.MethodPost, fmt.Sprintf("/swarm/update?version=%d&rotateManagerUnlockKey=%t", s.Version.Index, rotate),
		s.Spec, nil)
}
