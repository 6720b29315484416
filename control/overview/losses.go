package overview

import (
	"path"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/orchestrate/loss"
)

// losses reports the losses that no user has confirmed, for as long as they last.
func (c *serviceCheck) losses() {
	for _, l := range c.s.Losses {
		c.ReadsNodes = true
		if l.Kind == api.LossSecondWriter {
			c.Awaits = append(c.Awaits, l.Writer())
		}
	}
	for _, l := range loss.Lasting(c.view, c.s) {
		p := Problem{Code: problem.DataDetached, Reason: l.Message, Since: c.s.UpdatedAt}
		if l.Kind == api.LossSecondWriter {
			p.Code = problem.SecondWriter
		} else if l.Empty {
			p.Code = problem.StorageDetached
		}
		c.add(path.Join("/loss", l.Name, l.Subpath), p,
			problem.Args{"advice": l.Advice, "name": localvolumes.Arg(l.Name)})
	}
}

// keptFiles reports an upload that a node has not applied completely.
func (c *serviceCheck) keptFiles() {
	i := slices.IndexFunc(c.tasks, func(t *api.Task) bool { return t.Observed.FilesKept && !c.outdated(t) })
	if i < 0 {
		return
	}
	var volumes []string
	for _, m := range api.Mounts(&c.s.Spec) {
		if slices.ContainsFunc(api.FileRefs(c.s.Spec.TaskTemplate.ContainerSpec), func(ref api.FileRef) bool {
			return ref.ArchiveTarget() == path.Clean(m.Target)
		}) {
			volumes = append(volumes, m.Source)
		}
	}
	c.add("/kept", Problem{Code: problem.FilesKept, Since: c.tasks[i].CreatedAt, NodeID: c.tasks[i].NodeID},
		problem.Args{"name": strings.Join(volumes, ",")})
}
