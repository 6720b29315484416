package runtime

import "shoal/node/runtime/logfile"

// LogTarget returns the path, the limits and the driver of the container's log.
func (c *Container) LogTarget() logfile.Target {
	l := c.LogLimits
	t := logfile.Target{Path: c.LogPath, Limits: logfile.Limits{
		MaxSize: l.MaxSize, MaxFiles: l.MaxFiles, Compress: l.Compress, Discard: l.Discard, Buffer: l.Buffer,
	}}
	if l.Driver != nil {
		t.Limits.Driver = &logfile.Driver{Name: l.Driver.Name, Options: l.Driver.Options}
	}
	return t
}
