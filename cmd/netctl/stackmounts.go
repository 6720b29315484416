package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"shoal/cmd/netctl/mountplan"
	"shoal/cmd/netctl/stackfile"
)

func (d *stackDeployer) planMounts(ctx context.Context, s *stackfile.Stack) error {
	if d.docker.In().IsTerminal() && !d.dryRun {
		s.Ask = func(question string) bool { return ctx.Err() == nil && confirm(ctx, d.docker, question) }
	}
	for _, allowed := range d.allowUpload {
		name, err := filepath.Abs(allowed)
		if err != nil {
			return err
		}
		s.AllowedUploads = append(s.AllowedUploads, name)
	}
	return s.PlanMounts(ctx, d.docker.Client(), untimedClient(d.docker), d.uploadApproval(ctx))
}

// uploadApproval returns the function that approves uploads from outside the project.
func (d *stackDeployer) uploadApproval(ctx context.Context) func(outside []string) error {
	return func(outside []string) error {
		for _, allowed := range d.allowUpload {
			dir, err := filepath.Abs(allowed)
			if err != nil {
				return err
			}
			outside = slices.DeleteFunc(outside, func(name string) bool { return mountplan.Contains(dir, name) })
		}
		question := fmt.Sprintf("Upload %q from outside the project to the cluster?", outside)
		if len(outside) == 0 || confirm(ctx, d.docker, question) {
			return nil
		}
		return fmt.Errorf("nothing was deployed, because the stack would upload %q from outside the project: "+
			"confirm each path with --allow-upload PATH", outside)
	}
}
