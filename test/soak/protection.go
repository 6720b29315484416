package soak

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
)

// protectiveLabels restrict who can reach a service, or what it can reach.
var protectiveLabels = []string{"shoal.allow.from", "shoal.allow.to", "shoal.http.auth", "shoal.http.clients"}

// transcript is the output of the commands of one step.
type transcript struct {
	mu   sync.Mutex
	text []byte
}

func (t *transcript) add(output []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, output...)
}

func (t *transcript) take() (text []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	text, t.text = t.text, nil
	return text
}

// protections returns the protective labels of each service.
func (c *cluster) protections(ctx context.Context) (map[string][]string, error) {
	services, err := lab.List[swarm.Service](ctx, c.manager(), "/services", nil)
	all := map[string][]string{}
	for _, s := range services {
		all[s.Spec.Name] = slices.DeleteFunc(slices.Clone(protectiveLabels),
			func(label string) bool { return s.Spec.Labels[label] == "" })
	}
	return all, err
}

// lostProtectionsWereReported exempts faults, which can interrupt a command before it has printed its warning.
func (c *cluster) lostProtectionsWereReported(ctx context.Context, o *outcome) error {
	said := c.said.take()
	now, err := c.protections(ctx)
	if err != nil || o.Fault != "" || c.runsRelease() {
		return err
	}
	for service, labels := range now {
		for _, label := range o.protections[service] {
			warning := regexp.MustCompile(service + " is no longer protected by .*" + label)
			if !slices.Contains(labels, label) && !warning.Match(said) {
				return fmt.Errorf("service %s has lost the label %s", service, label)
			}
		}
	}
	return nil
}
