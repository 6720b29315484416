package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"shoal/test/framework/lab"
)

// profileSeconds is the length of one CPU profile. The duration of a measurement is not known in advance, so it is
// covered by several profiles, which `go tool pprof` merges.
const profileSeconds = 4

// profileLeader writes CPU profiles of the leader until stop is called, if the flag -leader-profile is set.
func (c *cluster) profileLeader(ctx context.Context, what string) (stop func() error) {
	if c.profile == "" {
		return func() error { return nil }
	}
	measuring, end := context.WithCancel(ctx)
	var group errgroup.Group
	group.Go(func() error {
		leader, err := c.lab.Leader(ctx)
		for i := 0; err == nil && measuring.Err() == nil; i++ {
			name := fmt.Sprintf("%d-%s-%d.pprof", c.size, strings.ReplaceAll(what, " ", "-"), i)
			err = saveProfile(ctx, leader, filepath.Join(c.profile, name))
		}
		return err
	})
	return func() error {
		end()
		return group.Wait()
	}
}

func saveProfile(ctx context.Context, h lab.Host, path string) error {
	url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%d", h.Name, profileSeconds)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := h.Client().Do(request)
	if err != nil {
		return fmt.Errorf("profile %s: %w", h.Name, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("profile %s: %s", h.Name, response.Status)
	}
	profile, err := io.ReadAll(response.Body)
	if err != nil {
		return fmt.Errorf("profile %s: %w", h.Name, err)
	}
	return os.WriteFile(path, profile, 0o644)
}
