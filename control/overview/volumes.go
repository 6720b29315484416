package overview

import (
	"fmt"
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
	if i := slices.IndexFunc(c.tasks, func(t *api.Task) bool { return notes[t.ID].Note != "" }); i >= 0 {
		t := c.tasks[i]
		c.add("/copy", Problem{
			Severity: Notice, Kind: KindVolume, Since: t.StartedAt, Reason: notes[t.ID].Note,
			Title: c.name + " has an unused copy of its volume on another node", Advice: c.copyAdvice(notes[t.ID]),
		})
	}
}

func (c *survey) copyAdvice(other localvolumes.OtherCopy) string {
	first := ""
	if !c.s.StaysWithVolumes(c.view.Cluster()) {
		first = "add the label " + labels.Volume + "=" + labels.VolumeStay + " and "
	}
	return fmt.Sprintf("If the task has moved without its data, it may have started with an empty volume. To use "+
		"the other copy, %[3]srun netctl volume move --no-copy %[1]s %[2]s. If you are sure that the other copy is "+
		"not needed, run netctl volume rm %[1]s on %[2]s.", other.Volume, other.Hostname, first)
}

// awaitsVolume reports pending tasks that wait for their volumes. It returns false if they wait for something else.
func (c *survey) awaitsVolume(q queue) bool {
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
