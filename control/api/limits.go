package api

import (
	"strconv"
	"time"

	"shoal/control/api/labels"
	"shoal/internal/input"
)

// Unit is the unit of a Limit's numbers.
type Unit int

// The units of limits.
const (
	Count    Unit = iota // things, or the number itself
	Bytes                // of a text, or of an object as managers store it
	Duration             // nanoseconds
)

// Limit bounds one value that users can set. Managers can store, plan, show and remove everything that is within all
// limits. docs/reference/limits.md lists them for users.
type Limit struct {
	// What names the value that is bounded.
	What string
	// Least and Most are the lowest and the highest value that is allowed.
	Least, Most int64
	Unit        Unit
	// Why tells what the limit protects, Instead what a user who needs more can do.
	Why, Instead string
}

const (
	kib  = 1 << 10
	mib  = 1 << 20
	hour = int64(time.Hour)
	year = 365 * 24 * hour
)

// Limits of the cluster as a whole, and of what one object asks for. Kinds limits the number of objects of each kind.
var (
	LimitReplicas = Limit{"replicas of a service", 0, labels.MaxReplicas, Count,
		"every manager holds each task in memory", "make several services"}
	LimitTasks = Limit{"tasks of all services together, a global service counting each node", 0, 50_000, Count,
		"every manager holds each task in memory", "scale other services down, or make another swarm"}
	LimitFiles = Limit{"secrets, and as many configs, with the versions kept for rollbacks", 0, 2_000, Count,
		"every manager holds them in memory", "remove some, or put several into one"}
	LimitFileBytes = Limit{"contents of all secrets and configs together", 0, 256 * mib, Bytes,
		"every manager holds them in memory", "remove some, or put large files into volumes"}
	LimitTaskBytes = Limit{"replicas times the size of a task's specification", 0, 256 * mib, Bytes,
		"each task carries its specification", "use fewer replicas, or move texts into files that tasks mount"}
	LimitAttempts = Limit{"replicas times `--restart-max-attempts`", 0, 100_000, Count,
		"attempts are counted by the tasks that ended, which are kept", "lower one of them"}
	LimitObject = Limit{"specification of a service, network, node or swarm, as stored", 0, mib, Bytes,
		"every change of an object writes the whole of it to all managers",
		"move long texts into files that tasks mount"}
)

// Limits of single fields. A field that is not in fieldLimits has the limit of its type: LimitText, LimitList,
// LimitDuration or LimitNumber.
var (
	LimitText = Limit{"any other text, such as a label, an option or a path", 0, 64 * kib, Bytes,
		"the whole text is written with every change", "put it into a file that tasks mount"}
	LimitSecret = Limit{"the content of a secret", 0, 500*kib - 1, Bytes,
		"the whole is written with every change", "put it into a volume"}
	LimitConfig = Limit{"the content of a config", 0, 1000*kib - 1, Bytes,
		"the whole is written with every change", "put it into a volume"}
	LimitArgument = Limit{"an environment variable or an argument of a command", 0, 128*kib - 1, Bytes,
		"Linux starts no program with a longer one", "put it into a file that tasks mount"}
	LimitName = Limit{"a network alias, or the name of a port or host", 0, 253, Bytes,
		"no name in the DNS is longer (RFC 1035)", "choose a shorter name"}
	LimitList = Limit{"entries of any other list: labels, variables, arguments, mounts, constraints", 0, 2_000, Count,
		"the whole list is written with every change", "leave some out"}
	LimitPorts = Limit{"published ports of a service", 0, 1_000, Count,
		"each is a rule on every node", "publish fewer ports, or use `--network host`"}
	LimitAttachments = Limit{"networks of a service", 0, 100, Count,
		"each is an interface in every task", "use fewer networks"}
	LimitAliases = Limit{"aliases of a service on one network", 0, 100, Count,
		"each node tells all others the names of its tasks", "use fewer aliases"}
	LimitSubnets = Limit{"subnets of a network", 0, 100, Count,
		"each is compared with those of all networks", "use larger subnets"}
	LimitDuration = Limit{"any other duration: delays, windows, grace periods, health checks", 0, year, Duration,
		"times that are added must not overflow", "choose a duration within these bounds"}
	LimitHeartbeat = Limit{"`--dispatcher-heartbeat`", int64(100 * time.Millisecond), int64(time.Minute), Duration,
		"a node that is silent for three of them is down", "choose a duration within these bounds"}
	LimitCertificate = Limit{"`--cert-expiry`", hour, 20 * year, Duration,
		"the swarm's own certificate ends then", "choose a duration within these bounds"}
	LimitHistory = Limit{"`--task-history-limit`; -1 means as many as allowed", -1, 100, Count,
		"every manager holds each task in memory", "choose a number within these bounds"}
	LimitSnapshotEntries = Limit{"`--snapshot-interval`, and the log entries that are kept for managers that lag", 1,
		1_000_000, Count, "each manager keeps them on its disk", "choose a number within these bounds"}
	LimitOldSnapshots = Limit{"`--max-snapshots`", 0, 100, Count,
		"each has the whole state of the swarm", "keep copies with `netctl snapshot save`"}
	LimitMaxAttempts = Limit{"`--restart-max-attempts`", 0, 10_000, Count,
		"attempts are counted by the tasks that ended, which are kept", "leave it out to restart for ever"}
	LimitNumber = Limit{"any other number: bytes, billionths of a CPU, counters", 0, 1 << 50, Count,
		"sums of them must not overflow", "choose a number within these bounds"}
	LimitOOMScore = Limit{"`--oom-score-adj`", -1_000, 1_000, Count,
		"Linux knows no other", "choose a number within these bounds"}
	LimitOrUnset = Limit{"swap, swappiness, and ulimits; -1 means none", -1, 1 << 50, Count,
		"sums of them must not overflow", "choose a number within these bounds"}
)

// Check returns an Invalid error if the value is outside the limit. The error names the field, the value, the limit
// and what to do instead.
func (l *Limit) Check(field string, value int64) error {
	switch {
	case value < l.Least:
		return Errorf(Invalid, "%s is %s, at least %s is needed", field, l.Unit.Text(value), l.Unit.Text(l.Least))
	case value > l.Most:
		return Errorf(Invalid, "%s is %s, at most %s is allowed: %s", field, l.Unit.Text(value), l.Unit.Text(l.Most),
			l.Instead)
	}
	return nil
}

// Text formats a value with its unit for documents and messages.
func (u Unit) Text(value int64) string {
	switch {
	case u == Duration:
		return input.FormatDuration(time.Duration(value))
	case u == Bytes && value >= mib && value%mib == 0:
		return strconv.FormatInt(value/mib, 10) + " MiB"
	case u == Bytes && value >= kib && value%kib == 0:
		return strconv.FormatInt(value/kib, 10) + " KiB"
	case u == Bytes && value != 0:
		return strconv.FormatInt(value, 10) + " bytes"
	}
	return strconv.FormatInt(value, 10)
}
