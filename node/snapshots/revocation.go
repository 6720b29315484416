package snapshots

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/store"
)

// grants contains the digest of each credential and permission that a restore of a state would accept.
type grants map[[sha256.Size]byte]bool

func grantsOf(v *store.View) grants {
	g := grants{}
	add := func(values ...any) { g[sha256.Sum256(fmt.Appendln(nil, values...))] = true }
	c := v.Cluster()
	add(c.JoinTokens.Worker, c.JoinTokens.Manager, c.CACert)
	if len(c.HTTP.InternalCA.Chain) > 0 {
		add(c.HTTP.InternalCA.Chain)
	}
	for _, n := range v.Nodes() {
		if add(n.ID); n.Spec.Role == swarm.NodeRoleManager {
			add(n.ID, n.Spec.Role)
		}
	}
	for _, u := range store.All[*api.User](v) {
		s := u.Spec
		add(u.ID, s.Role, s.Stacks, s.Networks, s.Hosts, s.Expires.Unix(), s.Certificate, s.TokenDigest)
	}
	return g
}

// exceeds reports whether g contains a grant that other lacks.
func (g grants) exceeds(other grants) bool {
	for grant := range g {
		if !other[grant] {
			return true
		}
	}
	return false
}

// saveRevocation saves a snapshot if the newest snapshot would readmit a node, a user or a token.
func (k *Keeper) saveRevocation(now time.Time, view *store.View) error {
	list, err := k.scan()
	if err != nil || len(list) == 0 {
		return err
	}
	if k.saved == nil {
		k.saved = k.readGrants(list[0].Path)
	}
	if k.saved != nil && !k.saved.exceeds(grantsOf(view)) {
		return nil
	}
	if c := view.Cluster(); c.UpgradePending() && c.AgreedVersion().Managers < api.RemovalVersion {
		return k.save(list, now, scheduled, view) // the previous release neither lists nor deletes other files
	}
	return k.save(list, now, revocation, view)
}

// readGrants returns nil if the snapshot cannot be read. A new snapshot is then due in any case.
func (k *Keeper) readGrants(path string) grants {
	content, err := os.ReadFile(path)
	plain, opened := openWith(content, [][]byte{k.key})
	if err != nil || !opened {
		return nil
	}
	saved, err := backup.Read(bytes.NewReader(plain))
	if err != nil {
		return nil
	}
	return grantsOf(saved.View())
}
