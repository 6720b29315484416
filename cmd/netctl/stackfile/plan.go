package stackfile

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aymanbagabas/go-udiff"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api/labels"
)

// Plan is what a deployment would change.
type Plan struct {
	// Changes are sorted by name, the services first.
	Changes []Change `json:",omitempty"`
	Notes   []string `json:",omitempty"`
}

// Change is what becomes of one object.
type Change struct {
	// Kind is service, network, secret or config. Action is create, update or keep; for a service that the files lack
	// it is leave, or with pruning remove. The action build applies to the kind image.
	Kind, Name, Action string
	// Restarts is set if the update replaces the service's tasks. Fields are those of its specification that differ.
	Restarts bool     `json:",omitempty"`
	Fields   []string `json:",omitempty"`
	// Lines have the whole object in the form of a Compose file, and never the content of a secret.
	Lines []Line `json:",omitempty"`
}

// Line is one line of a difference. Op is "+", "-" or " ".
type Line struct{ Op, Text string }

// Plan returns what Deploy would change. It only reads. Check tells whether the managers would accept it.
func (s *Stack) Plan(ctx context.Context, c client.APIClient, o Options) (Plan, error) {
	r := &preview{stack: s.name, plan: Plan{Notes: slices.Clone(s.Notes)}}
	var warnings strings.Builder
	o.Progress, o.Warnings = nil, &warnings
	if err := s.deployment(c, o, r).run(ctx); err != nil {
		return Plan{}, err
	}
	for line := range strings.Lines(warnings.String()) {
		r.plan.Notes = append(r.plan.Notes, strings.TrimSpace(line))
	}
	if err := r.addUntouched(ctx, c); err != nil {
		return Plan{}, err
	}
	s.previewBuilds(&r.plan)
	apispec.SortBy(r.plan.Changes, func(c Change) string {
		return fmt.Sprint(slices.Index([]string{"service", "network", "secret", "config"}, c.Kind), c.Name)
	})
	for i, c := range r.plan.Changes {
		lines, err := s.conceal(c.Lines)
		if err != nil {
			return Plan{}, fmt.Errorf("hide the variables of %s %s: %w", c.Kind, c.Name, err)
		}
		for j := range lines {
			lines[j].Text = s.Redact(lines[j].Text)
		}
		r.plan.Changes[i].Lines = lines
	}
	for i, note := range r.plan.Notes {
		r.plan.Notes[i] = s.Redact(note)
	}
	return r.plan, nil
}

func (p *Plan) add(c Change, before, after string) {
	if c.Action != "keep" {
		c.Lines = linesOf(before, after)
	}
	p.Changes = append(p.Changes, c)
}

// linesOf returns all lines of two texts that end with a line end.
func linesOf(before, after string) (lines []Line) {
	add := func(op, text string) {
		for line := range strings.Lines(text) {
			lines = append(lines, Line{op, strings.TrimSuffix(line, "\n")})
		}
	}
	done := 0
	for _, edit := range udiff.Lines(before, after) {
		add(" ", before[done:edit.Start])
		add("-", before[edit.Start:edit.End])
		add("+", edit.New)
		done = edit.End
	}
	add(" ", before[done:])
	return lines
}

func (r *preview) writer() writer { return newWriter(running{name: r.stack}) }

func textOf(m mapping) (string, error) {
	text, err := style{short: true, escaped: true}.encode(m)
	return string(text), err
}

// serviceText returns a service as in a file, and the volumes that it declares: their options are part of the service.
func (r *preview) serviceText(spec swarm.ServiceSpec) (service, volumes string, err error) {
	s, err := apispec.Normalize(spec)
	if err != nil {
		return "", "", err
	}
	w := r.writer()
	w.service(s)
	if service, err = textOf(w.top.at("services")); err == nil && w.top["volumes"] != nil {
		volumes, err = textOf(mapping{"volumes": w.top["volumes"]})
	}
	return service, volumes, err
}

func (r *preview) compareService(current, next swarm.ServiceSpec, recreate bool) error {
	fields, err := apispec.Differences(current, next)
	if err != nil {
		return fmt.Errorf("invalid value in the service: %w", err)
	}
	if recreate {
		fields = append(fields, "TaskTemplate.ForceUpdate")
	}
	before, volumesBefore, err := r.serviceText(current)
	if err != nil {
		return err
	}
	after, volumesAfter, err := r.serviceText(next)
	if volumesBefore != volumesAfter {
		before, after = before+volumesBefore, after+volumesAfter
	}
	c := Change{Kind: "service", Name: next.Name, Action: "keep", Fields: fields}
	for _, field := range fields {
		c.Action = "update"
		if field == "TaskTemplate.Placement.Constraints" {
			r.plan.Notes = append(r.plan.Notes, "service "+c.Name+
				": tasks are rescheduled if their node does not satisfy the new constraints")
		} else if strings.HasPrefix(field, "TaskTemplate.") || strings.HasPrefix(field, "EndpointSpec.Ports") {
			c.Restarts = true
		}
	}
	if labels.UsesProxy(next.Labels) && !labels.UsesProxy(current.Labels) && !inRoutingMesh(current) {
		c.Restarts = true // the tasks join the ingress network
	}
	c.Restarts = c.Restarts || !labels.SameTasks(current.Labels, next.Labels) || changesAddressMode(current, next)
	if next.Mode.ReplicatedJob != nil || next.Mode.GlobalJob != nil {
		r.plan.Notes = append(r.plan.Notes, "service "+c.Name+": jobs run again on every deployment")
	}
	r.plan.add(c, before, after)
	return err
}

func inRoutingMesh(spec swarm.ServiceSpec) bool {
	return spec.EndpointSpec != nil && slices.ContainsFunc(spec.EndpointSpec.Ports,
		func(p swarm.PortConfig) bool { return p.PublishMode != swarm.PortConfigPublishModeHost })
}

func (r *preview) networkText(n network.Network) (string, error) {
	w := r.writer()
	w.networks = map[string]network.Network{n.Name: n}
	w.network(n.Name)
	return textOf(w.top.at("networks"))
}

// compareFile adds a config, or a secret without its content. have is nil for a new one.
func (r *preview) compareFile(kind string, have *swarm.ConfigSpec, next swarm.ConfigSpec) (err error) {
	c, before := Change{Kind: kind, Name: next.Name, Action: "create"}, ""
	if have != nil {
		c.Action = "update"
		if before, err = r.fileText(*have); err != nil {
			return err
		}
	}
	after, err := r.fileText(next)
	if before == after {
		c.Action = "keep"
	}
	r.plan.add(c, before, after)
	return err
}

func (r *preview) fileText(c swarm.ConfigSpec) (string, error) {
	if !utf8.Valid(c.Data) || slices.Contains(c.Data, 0) {
		c.Data = fmt.Appendf(nil, "%d bytes of binary data, SHA-256 %x", len(c.Data), sha256.Sum256(c.Data))
	}
	return textOf(mapping{r.writer().key(c.Name): always{configBody(c)}})
}

// otherContent says what the managers do with new content for a secret or config.
func otherContent(set map[string]string) string {
	if labels.Rotates(set) {
		return "the services that use it will be updated"
	}
	return "the deployment will fail: rename it, or add the label " + labels.Rotate + "=true"
}

// scales reports whether the load of a service with these labels decides its replicas, and not its file.
func scales(set map[string]string) bool { return set[labels.Scale] != "" }
