package dispatch

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// Limits of what a node may send, in addition to those of validate.Reported.
const (
	// nameMax is the maximum length in bytes of names and ids that a node chooses.
	nameMax = 255
	// aliasesMax is how many networks a standalone container may use, and how many aliases it may have on each.
	aliasesMax = 64
	// resourceMax is more than any machine has of a resource, and small enough that sums cannot overflow.
	resourceMax = 1 << 53
	// usageMax is the same for the load of a service on one node, which is summed over all nodes.
	usageMax = 1 << 48
	// standbyErrorMax is the length in bytes to which the error of a standby copy is cut.
	standbyErrorMax = 300
	// rejectionLogPause is the minimum time between two log messages about refusals of one node.
	rejectionLogPause = 10 * time.Second
)

// reportedStates lists the task states that nodes report. Managers set all other states.
var reportedStates = []swarm.TaskState{
	swarm.TaskStateAssigned, swarm.TaskStateAccepted, swarm.TaskStatePreparing, swarm.TaskStateReady,
	swarm.TaskStateStarting,
	swarm.TaskStateRunning, swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed,
	swarm.TaskStateRejected,
}

// checkReport refuses a report that exceeds the limits of validate.Reported. It skips the tasks' statuses, which
// checkStatus checks one by one.
func checkReport(r api.Report) error {
	r.Tasks = nil
	if r.DiskCounter > api.DiskCounterMax {
		return api.Errorf(api.Invalid, "the reported disk counter %d is out of range", r.DiskCounter)
	}
	for _, u := range r.Usage {
		amounts := []int64{int64(u.Tasks), u.NanoCPUs, u.MemoryBytes, u.Connections,
			int64(min(max(u.Requests, -1), usageMax+1))}
		if slices.Min(amounts) < 0 || slices.Max(amounts) > usageMax {
			return api.Errorf(api.Invalid, "the reported load of service %.64q is out of range: %v",
				u.ServiceID, amounts)
		}
	}
	if r.Node != nil { // long messages are shortened, not refused: they may quote other programs
		node := *r.Node
		node.Message, node.Capabilities.Messages, node.Capabilities.Missing = "", nil, nil
		node.Capabilities.Conditions, node.Standbys = nil, nil
		r.Node = &node
	}
	return validate.Reported("report", r)
}

// checkStatus returns the status with shortened messages, or an error if a node may not report it.
func checkStatus(s swarm.TaskStatus) (swarm.TaskStatus, error) {
	if !slices.Contains(reportedStates, s.State) {
		return s, api.Errorf(api.Invalid, "a node is not allowed to report the task state %.64q", s.State)
	}
	s.Message, s.Err = validate.SanitizeMessage(s.Message), validate.SanitizeMessage(s.Err)
	rest := s
	rest.Timestamp = time.Time{} // nodeClock converts it
	if err := validate.Reported("the task status", rest); err != nil {
		return s, err
	}
	return s, validate.ReportedSize("the task status", rest)
}

// checkNode checks a node's description and returns its data path address. It shortens the messages of the node's
// self-tests.
func checkNode(r *api.NodeReport) (dataPath netip.Addr, err error) {
	if len(r.Description.Hostname) > nameMax {
		return dataPath, api.Errorf(api.Invalid, "the hostname is %d bytes long, the maximum is %d",
			len(r.Description.Hostname), nameMax)
	}
	for _, amount := range []int64{r.Description.Resources.NanoCPUs, r.Description.Resources.MemoryBytes} {
		if amount < 0 || amount > resourceMax {
			return dataPath, api.Errorf(api.Invalid, "the reported resource amount %d is out of range", amount)
		}
	}
	if r.RaftAddr != "" {
		if _, _, err := net.SplitHostPort(r.RaftAddr); err != nil {
			return dataPath, api.Errorf(api.Invalid, "invalid control address: %w", err)
		}
	}
	if r.DataPathAddr != "" {
		if dataPath, err = netip.ParseAddr(r.DataPathAddr); err != nil {
			return dataPath, api.Errorf(api.Invalid, "invalid data path address: %w", err)
		}
		if dataPath.IsUnspecified() || dataPath.IsMulticast() || dataPath.Zone() != "" {
			return dataPath, api.Errorf(api.Invalid, "data path address %s is not a valid unicast address", dataPath)
		}
	}
	if r.Volumes != nil && !(isSet(r.Volumes.Local) && isSet(r.Volumes.Shared) && isSet(r.Volumes.FailedOver)) {
		return dataPath, api.Errorf(api.Invalid, "the reported volume names are not sorted and unique")
	}
	r.Message, r.Capabilities = validate.SanitizeMessage(r.Message), cutMessages(r.Capabilities)
	r.Standbys = cutStandbys(r.Standbys)
	return dataPath, validate.ReportedSize("the node description", r)
}

// cutStandbys omits invalid and surplus copies, and shortens errors. A damaged file must not take its node down.
func cutStandbys(reports []api.StandbyReport) (kept []api.StandbyReport) {
	invalid := func(name string) bool { return len(name) > nameMax || !plainName.MatchString(name) }
	cut := func(text string) string {
		return validate.SanitizeMessage(strings.ToValidUTF8(text[:min(len(text), standbyErrorMax)], ""))
	}
	room := api.MaxStandbys
	for _, r := range reports {
		r.Error, r.ImageError = cut(r.Error), cut(r.ImageError)
		if len(r.Volumes) == 0 || len(r.Volumes) > room || !isSet(r.Volumes) || r.Size < 0 || r.Size > resourceMax ||
			slices.ContainsFunc(r.Volumes, invalid) || invalid(r.ID) || invalid(r.From) ||
			len(r.Failure) > nameMax || validate.Reported("standby copy", r) != nil {
			continue
		}
		kept, room = append(kept, r), room-len(r.Volumes)
	}
	return kept
}

// plainName matches IDs and volume names, which problem reports put into commands.
var plainName = regexp.MustCompile(`^[a-zA-Z0-9][\w.-]*$`)

// isSet reports whether the names are in strictly ascending order.
func isSet(names []string) bool {
	return slices.IsSorted(names) && len(slices.Compact(slices.Clone(names))) == len(names)
}

// cutCode bounds the length of a code. It accepts unknown codes, because the node may run a later release.
func cutCode(code api.ProblemCode) api.ProblemCode {
	return api.ProblemCode(fmt.Sprintf("%.64s", code))
}

func cutMessages(c api.Capabilities) api.Capabilities {
	messages := slices.Clone(c.Messages[:min(len(c.Messages), aliasesMax)])
	for i := range messages {
		messages[i] = validate.SanitizeMessage(messages[i])
	}
	c.Messages = messages
	c.Conditions = slices.Clone(c.Conditions[:min(len(c.Conditions), aliasesMax)])
	for i, old := range c.Conditions {
		c.Conditions[i] = api.Condition{Code: cutCode(old.Code), Object: validate.SanitizeMessage(old.Object),
			Message: validate.SanitizeMessage(old.Message)}
	}
	if c.Missing == nil {
		return c
	}
	names := slices.Sorted(maps.Keys(c.Missing))
	missing := make(map[string]string, len(names))
	for _, name := range names[:min(len(names), aliasesMax)] {
		missing[validate.SanitizeMessage(name)] = validate.SanitizeMessage(c.Missing[name])
	}
	c.Missing = missing
	return c
}

// checkAttach refuses a request with too many networks or aliases, or with names that are too long.
func checkAttach(r api.AttachRequest) error {
	if len(r.Networks) > aliasesMax {
		return api.Errorf(api.Invalid, "the container has %d networks, the maximum is %d", len(r.Networks), aliasesMax)
	}
	names := []string{r.TaskID, r.ContainerID, r.Name}
	for _, n := range r.Networks {
		if len(n.Aliases) > aliasesMax {
			return api.Errorf(api.Invalid, "the container has %d aliases on network %.64q, the maximum is %d",
				len(n.Aliases), n.Target, aliasesMax)
		}
		names = append(append(names, n.Target), n.Aliases...)
	}
	for _, name := range names {
		if len(name) > nameMax {
			return api.Errorf(api.Invalid, "a container name, network name or alias is %d bytes long, the "+
				"maximum is %d: %.64q", len(name), nameMax, name)
		}
	}
	if _, err := api.InterfaceNames(r.Networks); err != nil {
		return err
	}
	return validate.Reported("request", r)
}

// logRejection logs that the leader has refused a node's report or request, at most once per rejectionLogPause and
// node.
func (d *Dispatcher) logRejection(nodeID string, err error) {
	if !d.refusals.First(nodeID, time.Now()) {
		return
	}
	d.cfg.Logger.Warn("failed to accept a report from a node", "node", nodeID, "hostname",
		d.cfg.Store.View().Hostname(nodeID), "error", err)
}
