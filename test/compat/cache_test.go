//go:build lab

package compat

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"shoal/internal/durable"
)

// resultCache keeps a release's results between runs of the test, because they take most of its CPU time.
type resultCache struct {
	mu sync.Mutex
	// Inputs identifies the files that affect the results.
	Inputs  string
	Results map[string]json.RawMessage
}

// openCache loads the cache of a build, and saves it at the end of the test.
func openCache(t *testing.T, b build) *resultCache {
	inputs := sha256.New()
	for _, file := range []string{"daemon_test.go", "netctl_test.go", "recording_test.go", recordingFile,
		"testdata/probe/probe.go", "testdata/probe/templates.go"} {
		raw, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		inputs.Write(raw)
	}
	path, want := filepath.Join(filepath.Dir(b.program), "netctl-results.json"), fmt.Sprintf("%x", inputs.Sum(nil))
	c := &resultCache{}
	if raw, err := os.ReadFile(path); err != nil || json.Unmarshal(raw, c) != nil || c.Inputs != want {
		c = &resultCache{Inputs: want, Results: map[string]json.RawMessage{}}
	}
	t.Cleanup(func() {
		if err := durable.WritePlain(path, encode(c), 0o600); err != nil {
			t.Error(err)
		}
	})
	return c
}

func cacheKey(l line) string { return fmt.Sprintf("%.12x", sha256.Sum256([]byte(l.String()))) }

func (c *resultCache) get(l line) (r result, found bool) {
	c.mu.Lock()
	raw := c.Results[cacheKey(l)]
	c.mu.Unlock()
	return r, raw != nil && json.Unmarshal(raw, &r) == nil
}

func (c *resultCache) put(l line, r result) {
	raw := encode(r)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Results[cacheKey(l)] = raw
}
