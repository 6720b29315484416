package logopts

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// Limits is how much of a container's output its node keeps, and where it goes besides. The zero value leaves it to
// the node.
type Limits struct {
	// MaxSize is the size of one file, in bytes. The oldest of MaxFiles files goes when the newest is full.
	MaxSize  int64 `json:",omitempty"`
	MaxFiles int   `json:",omitempty"`
	// Compress is set if full files are compressed.
	Compress bool `json:",omitempty"`
	// Discard is set if nothing is kept.
	Discard bool `json:",omitempty"`
	// Buffer is how much output may wait in memory until it is written, in bytes. More than that is dropped. If it is
	// 0, the container waits instead.
	Buffer int64 `json:",omitempty"`
	// Driver is the log driver that Docker's own code runs, with its options: one that sends the output elsewhere, or
	// json-file if it notes something about the container with each line. It is nil for any other.
	Driver *swarm.Driver `json:",omitempty"`
}

// Drivers returns the names of the log drivers, sorted.
func Drivers() []string { return slices.Sorted(maps.Keys(logDrivers)) }

// Docker's log drivers that only keep files on the node. The format of the files is that of json-file: of Docker's
// "local", only its options and defaults are promised.
const (
	logJSONFile = "json-file"
	logLocal    = "local"
	logNone     = "none"
)

const (
	// maxLogFiles is the highest number of files that a container's log can have.
	maxLogFiles = 100
	// DefaultBuffer is Docker's size of the buffer for output, in bytes.
	DefaultBuffer = 1e6
	// CachePrefix begins the options of the files that a node keeps besides sending the output elsewhere.
	CachePrefix = "cache-"
)

// LimitsOf returns the limits that a log driver and its options stand for. d may be nil. The error is of kind
// Unimplemented for a driver that Shoal does not have, and Invalid for an option.
func LimitsOf(d *swarm.Driver) (Limits, error) {
	if d == nil {
		return Limits{}, nil
	}
	if d.Name == logNone {
		return Limits{Discard: true}, nil
	}
	if err := CheckDriver(d.Name); err != nil {
		return Limits{}, err
	}
	driver, options := cmp.Or(d.Name, logJSONFile), map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(d.Options)) {
		value, err := CheckOption(driver, name, d.Options[name])
		if err != nil {
			return Limits{}, err
		}
		options[name] = value
	}
	for _, name := range logDrivers[driver].required {
		if options[name] == "" {
			return Limits{}, api.Errorf(api.Invalid, "log driver %s requires the option %s", driver, name)
		}
	}
	return logLimits(driver, options)
}

// logLimits takes what concerns the node's own files out of options that were checked.
func logLimits(driver string, options map[string]string) (Limits, error) {
	var l Limits
	take := func(name string) string {
		value := options[name]
		delete(options, name)
		return value
	}
	size, files, compress := take("max-size"), take("max-file"), take("compress")
	cacheSize, cacheFiles, cacheCompress := take(CachePrefix+"max-size"), take(CachePrefix+"max-file"),
		take(CachePrefix+"compress")
	noCache := take(CachePrefix+"disabled") == "true"
	mode, buffer := take("mode"), take("max-buffer-size")
	if driver != logJSONFile && driver != logLocal || len(options) > 0 {
		l.Driver = &swarm.Driver{Name: driver, Options: options}
	}
	switch driver {
	case logJSONFile:
		if size != "" {
			l.MaxFiles = 1 // as in Docker
		}
	case logLocal:
		l.MaxSize, l.MaxFiles = 20<<20, 5 // as in Docker
		compress = cmp.Or(compress, strconv.FormatBool(files != "1"))
	default:
		l.Discard = noCache
		size, files, compress = cmp.Or(cacheSize, size), cmp.Or(cacheFiles, files), cmp.Or(cacheCompress, compress)
	}
	if size != "" {
		l.MaxSize, _ = units.FromHumanSize(size) // it was checked, as the others
	}
	if files != "" {
		l.MaxFiles, _ = strconv.Atoi(files)
	}
	if l.Compress = compress == "true"; l.Compress && l.MaxFiles == 1 {
		return l, api.Errorf(api.Invalid, "log option compress applies only to rotated files: set max-file=2 or more")
	}
	if mode == logNonBlocking {
		l.Buffer = DefaultBuffer
	} else if buffer != "" {
		return l, api.Errorf(api.Invalid, "log option max-buffer-size requires mode=%s", logNonBlocking)
	}
	if buffer != "" {
		l.Buffer, _ = units.RAMInBytes(buffer)
	}
	return l, nil
}
