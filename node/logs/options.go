// Package logs serves container logs. It parses the options of a log request, formats the response, and merges the logs
// of a service's tasks from all nodes into one stream. It never writes or removes log files.
package logs

import (
	"net/http"
	"strconv"
	"time"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime/logfile"
)

// Options says what a client wants of a log.
type Options struct {
	Stdout, Stderr bool
	// Since and Until bound the times of the lines; zero means no bound.
	Since, Until time.Time
	// Tail is the number of lines at the end of each container's log, -1 for all. It counts lines of both streams and
	// of all times.
	Tail int
	// Follow is set if the client also wants what comes later.
	Follow              bool
	Timestamps, Details bool
}

// ParseOptions reads the options of Docker's routes for logs.
func ParseOptions(r *http.Request) (o Options, err error) {
	o = Options{
		Stdout: wire.Bool(r, "stdout"), Stderr: wire.Bool(r, "stderr"), Follow: wire.Bool(r, "follow"),
		Timestamps: wire.Bool(r, "timestamps"), Details: wire.Bool(r, "details"),
	}
	if !o.Stdout && !o.Stderr {
		return o, api.Errorf(api.Invalid, "Bad parameters: you must choose at least one stream")
	}
	if o.Tail, err = strconv.Atoi(r.URL.Query().Get("tail")); err != nil || o.Tail < 0 {
		o.Tail = -1 // "", "all", and what Docker takes for that
	}
	if o.Since, err = wire.Time(r, "since"); err == nil {
		o.Until, err = wire.Time(r, "until")
	}
	return o, err
}

// wants reports whether the client has asked for the entry's stream and time.
func (o Options) wants(e logfile.Entry) bool {
	stream := o.Stdout
	if e.Stream == stderr {
		stream = o.Stderr
	}
	return stream && !e.Time.Before(o.Since) && (o.Until.IsZero() || !e.Time.After(o.Until))
}

// Over reports whether nothing that is written from now on can be wanted.
func (o Options) Over() bool { return !o.Follow || !o.Until.IsZero() && time.Now().After(o.Until) }
