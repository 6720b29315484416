package standby

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"shoal/control/api"
	"shoal/node/agent"
)

// allMoves returns a move in every state, with the standby copy "copy" and with another copy.
func allMoves() (moves []api.VolumeMove) {
	for _, phase := range []api.VolumeMovePhase{api.MoveCopying, api.MoveStopping, api.MoveCommitted, api.MoveAborted} {
		for _, standby := range []string{"copy", "other"} {
			for _, failover := range []bool{false, true} {
				move := api.VolumeMove{From: "source", To: "target", Phase: phase, Standby: standby, Failover: failover}
				moves = append(moves, move)
				if !move.Undecided() {
					move.Finished = true
					moves = append(moves, move)
				}
			}
		}
	}
	return moves
}

// No command lists a discarded copy, so it must not keep its disk space unless a failover can still activate it. The
// restore of a disk image can bring back any earlier state of the copy, even after its failover has finished.
func TestDiscardWaitsOnlyForAnUnfinishedFailover(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	p.stopTarget()
	original := p.target.copies["copy"]
	p.standby.Discard = true
	for name, edit := range map[string]func(*Keeper, *replica) error{
		"complete": func(*Keeper, *replica) error { return nil },
		"in its first round": func(k *Keeper, c *replica) error {
			return k.save(c, func(s *state) { s.Generations = [2]*contents{} })
		},
		"partly activated": func(_ *Keeper, c *replica) error { return os.RemoveAll(c.tree(c.Newest, 0)) },
		"activated":        func(_ *Keeper, c *replica) error { return os.RemoveAll(c.root(c.Newest)) },
	} {
		for _, move := range allMoves() {
			k, stop := p.start("target", t.TempDir())
			stop()
			dir := filepath.Join(k.cfg.Volumes.StandbyDir(), "copy")
			p.must(os.CopyFS(dir, os.DirFS(original.dir)))
			p.must(edit(k, k.load("copy")))
			k.copies["copy"] = k.load("copy")

			var running sync.WaitGroup
			k.reconcile(t.Context(), &Member{NodeID: "target", Assigned: func() agent.Assigned {
				return agent.Assigned{
					VolumeStandbys: map[string]*api.VolumeStandby{"copy": &p.standby},
					VolumeMoves:    map[string]*api.VolumeMove{"move": &move},
				}
			}}, &running)
			running.Wait()

			pending := move.Failover && move.Standby == "copy" && move.Phase != api.MoveAborted && !move.Finished
			if want := pending && name != "activated"; exists(dir) != want {
				t.Errorf("the copy is %s, and the move is %+v: kept is %t, want %t", name, move, !want, want)
			}
		}
	}
}
