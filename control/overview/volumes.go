package overview

import (
	"fmt"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
)

// volumes reports tasks that wait for the node with their volumes, and tasks that have left data on another node.
func (c *serviceCheck) volumes() {
	if len(api.LocalVolumeMounts(&c.s.Spec.TaskTemplate)) == 0 {
		return
	}
	c.ReadsNodes = true
	waits := func(t *api.Task) bool { return localvolumes.WaitNote(c.view, c.s, t) != "" }
	if i := slices.IndexFunc(c.tasks, waits); i >= 0 {
		t, title := c.tasks[i], " is waiting for the node that stores its data"
		if c.view.Node(t.NodeID).HasSurvivor(t.ID) {
			title = " is running on a node whose shoald is down, and is not restarted if it fails"
		}
		c.add("/node", Problem{
			Severity: Error, Kind: KindVolume, Since: c.view.Node(t.NodeID).DownSince, NodeID: t.NodeID,
			Title:  c.name + title,
			Reason: localvolumes.WaitNote(c.view, c.s, t),
		})
	}
	notes := localvolumes.OtherCopies(c.view, c.s, c.tasks)
	if i := slices.IndexFunc(c.tasks, func(t *api.Task) bool { return notes[t.ID].LeftBehind }); i >= 0 {
		c.leftBehind(c.tasks[i], notes[c.tasks[i].ID])
	} else if i := slices.IndexFunc(c.tasks, func(t *api.Task) bool { return notes[t.ID].Note != "" }); i >= 0 {
		t := c.tasks[i]
		other := notes[t.ID]
		c.add("/copy", Problem{
			Severity: Notice, Kind: KindVolume, Since: t.StartedAt, Reason: other.Note,
			Title: c.name + " has an unused copy of its volume on another node",
			Advice: fmt.Sprintf("To use the other copy, run %s. If you are sure that the other copy is not needed, "+
				"run netctl volume rm %s on %s.", c.switchCommand(t, other), other.Volume, other.Hostname),
		})
	}
}

// leftBehind reports a task that has a new volume instead of its data.
func (c *serviceCheck) leftBehind(t *api.Task, other localvolumes.OtherCopy) {
	p := Problem{
		Severity: Error, Kind: KindVolume, Since: t.CreatedAt, Reason: other.Note,
		Title:  c.name + " started on a new volume, and its older data is on " + other.Hostname,
		Remedy: SwitchVolume, Volume: other.Volume, NodeID: other.NodeID, CurrentNodeID: t.NodeID,
		Advice: "To switch back to the older copy, run " + c.switchCommand(t, other) + ". ",
	}
	if c.s.VolumePolicy() == labels.VolumeMove && !orchestrate.Stays(c.view, c.s) {
		p.Severity = Notice // the operator has allowed this in advance, as for a cache
	}
	if n := c.view.Node(other.NodeID); orchestrate.Down(n) {
		p.Advice += "The task then waits until " + other.Hostname + " is up and active. "
	} else if !orchestrate.Available(n) {
		p.Advice += "Then run netctl node update --availability active " + other.Hostname + ". "
	}
	p.Advice += fmt.Sprintf("To keep the new copy, run netctl volume release --from %s %s. Neither command deletes "+
		"data.", other.Hostname, other.Volume)
	c.add("/older", p)
}

func (c *serviceCheck) switchCommand(t *api.Task, other localvolumes.OtherCopy) string {
	from := t.NodeID
	if n := c.view.Node(t.NodeID); n != nil {
		from = n.Description.Hostname
	}
	return fmt.Sprintf("netctl volume move --no-copy --from %s %s %s", from, other.Volume, other.Hostname)
}

// awaitsVolume reports pending tasks that wait for their volumes. It returns false if they wait for something else.
func (c *serviceCheck) awaitsVolume(q queue) bool {
	location := localvolumes.Locate(c.view, q.first)
	if location.Wait == "" {
		return false
	}
	p := Problem{
		Severity: Error, Kind: KindVolume, Since: q.since, Reason: location.Wait,
		Title: c.some(q.count, "is waiting for its volume", "are waiting for their volumes"),
	}
	if location.Moving {
		p.Severity = Notice
	}
	c.add("/pending", p)
	return true
}
