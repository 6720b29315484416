//go:build lab

package volumes

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestVolumes follows one database through its life. Each part continues with the state that the previous part left.
func TestVolumes(t *testing.T) {
	c := newCluster(t)
	for _, part := range []struct {
		name string
		run  func(*cluster)
	}{
		{"ComposeProjectBecomesAStack", (*cluster).deployOnExistingData},
		{"DrainWaitsAndMoves", (*cluster).drain},
		{"BindingOutlivesThePolicy", (*cluster).losePolicy},
		{"FailedMovesKeepTheSource", (*cluster).abortMoves},
		{"PowerCuts", (*cluster).cutPowerDuringMoves},
		{"ExportAndImport", (*cluster).restoreOnAnotherNode},
		{"DataLeftBehind", (*cluster).leaveDataBehind},
	} {
		if !t.Run(part.name, func(t *testing.T) { part.run(c.in(t)) }) {
			return
		}
	}
}

func (c *cluster) deployOnExistingData() {
	c.must(c.run("h4", nil, true, "", "volume", "create", "--label", "com.docker.compose.project=shop", "shop_data"),
		os.WriteFile(c.dataOn("h4", "shop_data")+"/table", bytes.Repeat([]byte("row\n"), 8<<20), 0o600))
	c.eventually(`shop_data +h4 +33.6MB +- +unbound`, "volume", "ls", "--all-nodes")
	script, err := json.Marshal(strings.ReplaceAll(writer, "$", "$$"))
	file := filepath.Join(c.TempDir(), "stack.yml")
	c.must(err, os.WriteFile(file, fmt.Appendf(nil, `
services:
  db:
    image: busybox
    command: [/bin/sh, -c, %s]
    volumes: [data:/data, %s:/journal]
    deploy: {restart_policy: {delay: 100ms}}
volumes: {data: {}}
`, script, c.journal), 0o600))
	c.ok("service shop_db: volume shop_data is stored on one node.* shoal.volume=stay", "stack", "deploy", "-c",
		file, "shop")
	c.awaitTask("shop_db", "^h4 Running.*: $")
	c.awaitWrites()
	c.fails("is not bound to it: first add .* in the stack file", "volume", "move", "shop_data", "h5")
	c.ok("^stay$", "volume", "default-policy", "stay")
	c.eventually(`shop_data +h4 +\S+ +shop_db +bound`, "volume", "ls", "--all-nodes")
}

func (c *cluster) drain() {
	c.fails("(?s)shop_data: the tasks of shop_db wait for it.*cannot schedule shop_db.1: volume shop_data is on node "+
		"h4, which is drained: run `netctl volume move shop_data NODE`", "node", "drain", "h4")
	c.must(c.run("h4", nil, true, "Total reclaimed space: 0B", "volume", "prune", "--all", "--force"))
	labtest.Eventually(c, time.Minute, "the status", func() error {
		return c.run("h1", nil, false, "error: shop_db is waiting for its volume.*\n.*node h4, which is drained",
			"status")
	})
	for _, manager := range []string{"h1", "h2", "h3"} {
		c.ok("", "node", "update", "--availability", "pause", manager)
	}
	c.ok(`(?s)the active copy of shop_data is now on h5.*shop_data.moved-\S+: old copy`, "node", "drain",
		"--move-volumes", "h4")
	c.awaitWrites()
	c.ok("", "node", "update", "--availability", "active", "h4")
	c.ok("(?s)stopping the tasks.*is now on h4", "volume", "move", "shop_data", "h4")
	c.awaitWrites()
	c.must(c.run("h4", nil, true, "^shop$", "volume", "inspect", "-f",
		`{{index .Labels "com.docker.compose.project"}}`, "shop_data"))
	c.removeOldCopies()
}

// losePolicy leaves the service without the policy stay, so the later parts rely on its binding alone.
func (c *cluster) losePolicy() {
	c.ok("", "service", "update", "--detach", "--label-add", "shoal.volume=stay", "shop_db")
	c.ok("^move$", "volume", "default-policy", "move")
	c.ok("", "service", "rollback", "--detach", "shop_db")
	c.ok(`shop_data +h4 +\S+ +shop_db +bound`, "volume", "ls", "--all-nodes")
}

func (c *cluster) abortMoves() {
	filler, err := os.Create(filepath.Join(c.host("h5").State, "filler"))
	var disk unix.Statfs_t
	c.must(err, unix.Statfs(filler.Name(), &disk))
	c.must(unix.Fallocate(int(filler.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-(60<<20)), filler.Close())
	c.fails("(?s)no space left on device: the copy needs .*the active copy of shop_data is still on h4",
		"volume", "move", "shop_data", "h5")
	var large bytes.Buffer
	export := c.command("h1", "volume", "export", "--live", "shop_data")
	export.Stdout = &large
	c.must(export.Run(), c.run("h1", &large, false, "the disk is nearly full", "volume", "import", "copy", "h5"),
		os.Remove(filler.Name()))

	// Ctrl-C after the task was told to stop.
	move := c.command("h1", "volume", "move", "shop_data", "h5")
	var message bytes.Buffer
	move.Stderr = &message
	out, err := move.StdoutPipe()
	c.must(err, move.Start())
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "stopping") {
			c.must(move.Process.Signal(os.Interrupt))
		}
	}
	// On a busy machine, the signal can arrive after the commit. The message must be true in both cases.
	err = move.Wait()
	canceled := strings.Contains(message.String(), "canceled by the user\nthe active copy of shop_data is still on h4")
	if active := c.activeCopy("shop_data"); canceled != (active == "h4") || canceled != (err != nil) {
		c.Fatalf("the volume is on %s after %v: %s", active, err, &message)
	}
	c.awaitWrites()
}

// cutPowerDuringMoves runs two of the nine combinations. SHOAL_VOLUME_FAULTS=all runs all of them.
func (c *cluster) cutPowerDuringMoves() {
	for _, phase := range []api.VolumeMovePhase{api.MoveCopying, api.MoveStopping, api.MoveCommitted} {
		for _, victim := range []string{"leader", "source", "target"} {
			if os.Getenv("SHOAL_VOLUME_FAULTS") == "all" || phase == api.MoveStopping && victim != "source" {
				c.Run(victim+"-"+string(phase), func(t *testing.T) { c.in(t).cutPowerIn(phase, victim) })
			}
		}
	}
}

func (c *cluster) cutPowerIn(phase api.VolumeMovePhase, victim string) {
	ctx, source := c.Context(), c.activeCopy("shop_data")
	leader, err := c.lab.Leader(ctx)
	c.must(err)
	var move api.VolumeMoveStatus
	labtest.Eventually(c, time.Minute, "the start of the move", func() error {
		return leader.Call(ctx, http.MethodPost, "/shoal/volumes/moves?name=shop_data&node="+other(source), nil, &move)
	})
	path := "/shoal/volumes/moves/" + move.ID
	// A busy machine can miss a short phase. The power is then cut in a later phase.
	reached := func() bool {
		return move.Phase == api.MoveCommitted ||
			move.Progress.Checked > 0 && (move.Phase == phase || phase == api.MoveCopying)
	}
	for end := labtest.End(c, time.Minute); !reached(); time.Sleep(2 * time.Millisecond) {
		c.must(leader.Call(ctx, http.MethodGet, path, nil, &move))
		if move.Phase == api.MoveAborted || time.Now().After(end) {
			c.Fatalf("the move did not reach the phase: %+v", move)
		}
	}
	if phase == api.MoveStopping { // before the task has stopped, or during the last pass
		time.Sleep(rand.N(800 * time.Millisecond))
	}
	seen := move.Phase
	c.must(c.lab.PowerCut(ctx, map[string]lab.Host{
		"leader": leader, "source": c.host(source), "target": c.host(other(source)),
	}[victim]))
	await := func(what string, done func() bool) {
		labtest.Eventually(c, time.Minute, what, func() error {
			if err := c.lab.Call(ctx, http.MethodGet, path, nil, &move); err != nil || !done() {
				return fmt.Errorf("%+v: %v", move, err)
			}
			return nil
		})
	}
	await("a decision", func() bool { return move.Phase == api.MoveCommitted || move.Phase == api.MoveAborted })
	c.must(c.lab.Heal(ctx))
	await("the cleanup", func() bool { return move.Finished })
	want := map[api.VolumeMovePhase]string{api.MoveCommitted: move.To, api.MoveAborted: move.From}[move.Phase]
	if active := c.activeCopy("shop_data"); active != want {
		c.Fatalf("the volume is on %s after %+v", active, move)
	}
	c.awaitTask("shop_db", "^"+want+" Running")
	c.awaitWrites()
	c.Logf("cut in the phase %s: %s on %s %s", seen, move.Phase, want, move.Error)
	c.removeOldCopies()
}

func (c *cluster) restoreOnAnotherNode() {
	source := c.activeCopy("shop_data")
	target := other(source)
	c.fails("is in use, so the archive could be inconsistent", "volume", "export", "shop_data")
	c.ok("", "service", "scale", "--detach", "shop_db=0")
	var archive []byte
	labtest.Eventually(c, time.Minute, "an export", func() (err error) {
		archive, err = c.command("h2", "volume", "export", "shop_data").Output()
		return err
	})
	for want, input := range map[string]io.Reader{
		"the archive is truncated": bytes.NewReader(archive[:len(archive)-1024]),
		"not a valid tar archive":  bytes.NewReader(archive[700:]), // rejected while most of it is still being sent
	} {
		c.must(c.run("h3", input, false, "volume shop_data was not created: .*"+want, "volume", "import",
			"shop_data", target))
	}
	if active := c.activeCopy("shop_data"); active != source {
		c.Fatalf("the volume is on %s", active)
	}
	c.must(c.run(source, nil, true, "", "volume", "rm", "shop_data"))
	c.eventually("shop_data +"+source+" .* missing", "volume", "ls", "--all-nodes")
	c.ok("", "service", "scale", "--detach", "shop_db=1")
	c.awaitTask("shop_db", "Pending.*volume shop_data is missing from node "+source)
	c.must(c.run("h3", bytes.NewReader(archive), true, "instead of the copy on "+source, "volume", "import",
		"shop_data", target))
	c.awaitTask("shop_db", "^"+target+" Running")
	c.awaitWrites()
}

func (c *cluster) leaveDataBehind() {
	source := c.activeCopy("shop_data")
	c.fails("is using volume shop_data", "volume", "release", "shop_data")
	c.ok("", "service", "update", "--detach", "--label-add", "shoal.volume=move", "shop_db")
	c.ok("these volumes stay on "+source+":\n  shop_data: ", "node", "drain", source)
	note := "volume shop_data also exists on node " + source
	c.awaitTask("shop_db", "^"+other(source)+" Running.*"+note)
	c.ok("", "service", "update", "--detach", "--label-rm", "shoal.volume", "shop_db")
	back := []string{"volume", "move", "--no-copy", "--from", other(source), "shop_data", source}
	labtest.Eventually(c, time.Minute, "the error", func() error {
		return c.run("h1", nil, false, "(?s)error: shop_db started on a new volume.*"+strings.Join(back, " "), "status")
	})
	// This also proves that the writer notices an empty volume.
	labtest.Eventually(c, time.Minute, "the writer's complaint", func() error {
		_, err := os.Stat(filepath.Join(c.journal, "stale"))
		return err
	})
	c.ok("", "node", "update", "--availability", "active", source)
	c.ok("the copy on "+other(source)+" was released", back...)
	c.awaitTask("shop_db", "^"+source+" Running")
	c.eventually("shop_data +"+other(source)+" .* released", "volume", "ls", "--all-nodes")
	c.eventually("", "status")
}
