package overview

import (
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate/localvolumes"
)

// volumes reports tasks that wait for the node with their volumes, and tasks that have left data on another node.
func (c *survey) volumes() {
	if len(api.LocalVolumeMounts(&c.s.Spec.TaskTemplate)) == 0 {
		return
	}
	c.ReadsNodes = true
	waits := func(t *api.Task) bool { return localvolumes.WaitNote(c.view, c.s, t) != "" }
	if i := slices.IndexFunc(c.tasks, waits); i >= 0 {
		t := c.tasks[i]
		c.add("/node", Problem{
			Severity: Error, Kind: KindVolume, Since: c.view.Node(t.NodeID).DownSince, NodeID: t.NodeID,
			Title:  c.name + " is waiting for the node that stores its data",
			Reason: localvolumes.WaitNote(c.view, c.s, t),
		})
	}
	notes := localvolumes.OtherCopies(c.view, c.s, c.tasks)
	if i := slices.IndexFunc(c.tasks, func(t *api.Task) bool { return notes[t.ID] != "" }); i >= 0 {
		t := c.tasks[i]
		c.add("/copy", Problem{
			Severity: Notice, Kind: KindVolume, Since: t.StartedAt, Reason: notes[t.ID],
			Title: c.name + " may have left its data on another node",
			Advice: "To use that data, add the label " + labels.Volume + "=" + labels.VolumeStay + " and run netctl " +
				"volume move --no-copy VOLUME NODE. If the data is not needed, remove the volume on that node.",
		})
	}
}

// awaitsVolume reports pending tasks that wait for their volumes. It returns false if they wait for something else.
func (c *survey) awaitsVolume(q queue) bool {
	wait := localvolumes.Locate(c.view, q.first).Wait
	if wait == "" {
		return false
	}
	p := Problem{
		Severity: Error, Kind: KindVolume, Since: q.since, Reason: wait,
		Title: c.some(q.count, "is waiting for its volume", "are waiting for their volumes"),
	}
	if localvolumes.IsTemporary(wait) {
		p.Severity = Notice
	}
	c.add("/pending", p)
	return true
}
