package runtimetest

import (
	"path/filepath"
	"slices"
	"time"

	"shoal/control/api/logopts"
)

// testLogLimits: the log has as many files as the container's limits allow, none if nothing is to be kept, and all
// outlive the container.
func testLogLimits(c *Case) {
	for want, limits := range map[int]logopts.Limits{
		5: {MaxSize: 500, MaxFiles: 5}, 1: {MaxSize: 500, MaxFiles: 1}, 0: {Discard: true},
	} {
		spec := c.Container("print", "hello", "100")
		spec.LogLimits = limits
		c.Start(spec)
		c.End(spec.ID)
		for ctx := c.Ctx(); ; time.Sleep(5 * time.Millisecond) { // the log's writer may end after the container
			files, err := logFiles(filepath.Join(filepath.Dir(spec.LogPath), "*"))
			c.must(err)
			if len(files) == want {
				break
			}
			if ctx.Err() != nil {
				c.Fatalf("with %+v the log has %q", limits, files)
			}
		}
		c.must(c.Runtime.Remove(c.Ctx(), spec.ID))
		if files, err := logFiles(spec.LogPath + "*"); err != nil || len(files) != want {
			c.Errorf("of the log of a removed container there is %q %v", files, err)
		}
	}
}

// logFiles returns the files that match a pattern, without the link that a log with one file keeps for its followers.
func logFiles(pattern string) ([]string, error) {
	files, err := filepath.Glob(pattern)
	return slices.DeleteFunc(files, func(name string) bool { return filepath.Ext(name) == ".previous" }), err
}
