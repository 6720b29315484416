package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"shoal/control/api/labels"
)

// addition is something that the Raft log can contain since a certain protocol version.
type addition struct {
	since int
	// what names the addition in errors, in the plural: "secrets".
	what string
}

// additions lists everything that was added after version 1. The keys are:
//
//	KIND               a kind of object, from Kinds
//	KIND.FIELD.FIELD   a field by its names in JSON; one in a list counts for all elements
//
// A manager of an older version cannot apply an entry that contains one of them.
var additions = withKinds(map[string]addition{
	"cluster.CARotation":     {2, "certificate authority rotations"},
	"cluster.ClusterVersion": {2, "cluster versions"},
	"cluster.GossipPort":     {2, "custom gossip ports"},
	"cluster.UnlockKey":      {2, "unlock keys (autolock)"},
	"node.EndpointKey":       {2, "signed endpoint records"},
	"node.Tunnel.Keys.Proof": {2, "encryption key proofs"},

	"node.VolumeResults": {2, "cluster volumes"},

	"service.RegistryAuth":         {2, "registry credentials"},
	"service.PreviousRegistryAuth": {2, "registry credentials"},
	"task.RegistryAuth":            {2, "registry credentials"},
	// Managers of version 1 know the modes, but run no jobs.
	"service.Spec.Mode.ReplicatedJob": {2, "jobs"},
	"service.Spec.Mode.GlobalJob":     {2, "jobs"},
	"service.Job":                     {2, "jobs"},
	"service.Rotated":                 {2, "secrets and configs with the label " + labels.Rotate},

	"service.Scaled": {3, "services with the label " + labels.Scale},
	"task.Standby":   {StandbyVersion, "services that scale to zero"},
	"task.Move":      {MoveVersion, "start-first task moves"},
	"task.Observed":  {3, "task observations"},
	"node.Busy":      {3, "node usage limits"},

	"task.Attach": {AttachVersion, "static addresses on overlay networks"},

	"node.Volumes":           {LocalVolumeVersion, "volume inventories"},
	"node.VolumeMoveResults": {LocalVolumeVersion, "volume moves"},

	"node.Volumes.Created":   {5, "creation times of volumes"},
	"node.Volumes.Prefilled": {5, "origins of volumes"},

	"cluster.HTTP":    {HTTPVersion, "HTTP proxy settings"},
	"user.Spec.Hosts": {HTTPVersion, "host name grants"},

	"cluster.Remote":               {TeamVersion, "remote access settings"},
	"node.Capabilities.RemotePort": {TeamVersion, "remote access settings"},
	"cluster.HTTP.UICA":            {TeamVersion, "shared web UIs"},
	"user.Sessions":                {TeamVersion, "web UI sessions"},

	"cluster.HTTP.ProxyProtocol": {ProxyProtocolVersion, "load balancers with the PROXY protocol"},

	"cluster.HTTP.ACME.NextKey":        {KeyRotationVersion, "rotations of the ACME account key"},
	"cluster.HTTP.ACME.KeyChange":      {KeyRotationVersion, "rotations of the ACME account key"},
	"cluster.HTTP.NextInternalCA":      {KeyRotationVersion, "rotations of the internal CA"},
	"cluster.HTTP.InternalCARotations": {KeyRotationVersion, "rotations of the internal CA"},
	"certificate.InternalCARotations":  {KeyRotationVersion, "rotations of the internal CA"},
	"certificate.Revocations":          {KeyRotationVersion, "certificate revocations"},
	"certificate.Revoked":              {KeyRotationVersion, "certificate revocations"},
	"certificate.Warning":              {KeyRotationVersion, "certificate warnings"},

	"cluster.HTTP.DNS01":     {WildcardVersion, "DNS providers"},
	"certificate.Records":    {WildcardVersion, "DNS providers"},
	"certificate.SharedFrom": {WildcardVersion, "wildcard host names"},

	"cluster.NodeTunnels": {NodeTunnelVersion, "tunnel settings"},
	"node.Tunneled":       {NodeTunnelVersion, "tunnel nodes"},
	"node.TunnelIdentity": {NodeTunnelVersion, "tunnel nodes"},

	"node.Survivors": {SurvivorVersion, "running tasks of nodes that are down"},
	"node.Kept":      {KeptVersion, "waiting tasks of nodes that are down"},

	"node.Addresses": {AddressVersion, "floating addresses"},

	"task.Observed.FilesReplaced": {labels.ProjectVersion, "project files"},

	"node.DevicePaths": {DeviceVersion, "device inventories"},

	"node.Paths": {labels.ProjectVersion, "reports of bind sources"},

	"node.Standbys":       {labels.StandbyCopyVersion, "standby copies"},
	"volumemove.Standby":  {labels.StandbyCopyVersion, "standby copies"},
	"volumemove.Failover": {labels.StandbyCopyVersion, "standby copies"},

	"node.Volumes.FailedOver": {labels.StandbyCopyVersion, "standby copies"},

	"node.Standbys.Round":          {StandbyRoundVersion, "numbered rounds of standby copies"},
	"node.Standbys.FirstRound":     {StandbyRoundVersion, "numbered rounds of standby copies"},
	"node.Standbys.FetchingImages": {StandbyRoundVersion, "reports of the images of standby copies"},
	"node.Standbys.ImageError":     {StandbyRoundVersion, "reports of the images of standby copies"},
	"volumestandby.Round":          {StandbyRoundVersion, "numbered rounds of standby copies"},
	"volumestandby.NextRound":      {StandbyRoundVersion, "numbered rounds of standby copies"},
	"volumestandby.Origins.Moved":  {StandbyRoundVersion, "numbered rounds of standby copies"},
	"node.OutdatedVolumes":         {StandbyRoundVersion, "numbered rounds of standby copies"},
	"volumestandby.Rate":           {StandbyRoundVersion, "rate limits of standby copies"},
	"volumestandby.AcceptShrink":   {StandbyRoundVersion, "standby copies of shrinking volumes"},

	"node.ContainerFailures": {ContainerFailureVersion, "reports of failing containers"},

	"service.ImageDigests":         {ImageDigestVersion, "pinned image tags"},
	"service.PreviousImageDigests": {ImageDigestVersion, "pinned image tags"},
	"service.ImageCheck":           {ImageUpdateVersion, "automatic image updates"},
	rolledBackDigests:              {ImageUpdateVersion, "automatic image updates"},
	"service.AutoUpdate":           {AutoUpdateVersion, "records of automatic image updates"},
	"task.ImageDigests":            {ImageDigestVersion, "pinned image tags"},
	"task.Observed.NodeFailure":    {5, "reports of node failures"},

	"node.Capabilities.Conditions": {5, "problem codes"},
	taskCause:                      {5, "problem codes"},

	"node.DiskCounter": {DiskVersion, "disk counters"},

	"cluster.RemovedNodes": {RemovalVersion, "records of removed nodes"},

	"service.Losses":            {labels.LossVersion, "records of lost data"},
	"service.FormerlyWritable":  {labels.LossVersion, "records of earlier mounts"},
	"volumebinding.Live":        {labels.ExclusionVersion, "live backups"},
	"volumebinding.Removed":     {labels.LossVersion, "records of earlier mounts"},
	"service.ConfirmedArchives": {labels.LossVersion, "confirmed uploads"},
	"task.Observed.FilesKept":   {labels.LossVersion, "confirmed uploads"},

	"service.Stopped":    {LifecycleVersion, "stopped services"},
	"service.Starts":     {LifecycleVersion, "restarts of services"},
	"task.Starts":        {LifecycleVersion, "restarts of services"},
	"service.Deployment": {LifecycleVersion, "records of deployments"},

	"task.ServiceAddrs": {labels.AddressVersion, "static addresses of services"},
	"node.LAN":          {labels.AddressVersion, "reports of parent interfaces"},
	"node.DNSServers":   {labels.AddressVersion, "reports of DNS servers"},
})

// taskCause is removed from every operation instead of blocking it, because the task's status has the same information.
const taskCause = "task.Cause"

// rolledBackDigests is removed likewise, so that it never blocks a rollback. A snapshot can restore a service with
// labels.Update while some managers are older.
const rolledBackDigests = "service.RolledBackDigests"

// withKinds adds the kinds of object that version 1 did not have.
func withKinds(table map[string]addition) map[string]addition {
	for _, k := range Kinds {
		if k.Since > firstVersion {
			table[string(k.Kind)] = addition{k.Since, string(k.Kind) + "s"}
		}
	}
	return table
}

// CompatibleOps returns the operations in a form that every manager of the cluster understands. It refuses an
// operation that an older manager does not understand; the error names the managers to upgrade. From a node's report
// (ActionStatus) it removes the new fields instead: the node reports them again when the cluster version has risen.
func CompatibleOps(ops []Op, cluster *Cluster, nodes func() []*Node) ([]Op, error) {
	if err := checkWildcardOps(ops, cluster, nodes); err != nil {
		return nil, err
	}
	return compatibleOps(additions, ops, cluster, nodes)
}

func compatibleOps(table map[string]addition, ops []Op, cluster *Cluster, nodes func() []*Node) ([]Op, error) {
	version := cluster.AgreedVersion().Managers
	for i := range ops {
		if c, ok := ops[i].Object.(*Cluster); ok {
			version = max(version, c.AgreedVersion().Managers) // this operation may itself raise the version
		}
	}
	var newer []string
	for key, a := range table {
		if a.since > version {
			newer = append(newer, key)
		}
	}
	if len(newer) == 0 {
		return ops, nil
	}
	slices.Sort(newer)
	fitted := slices.Clone(ops)
	for i, op := range ops {
		kind, fields, changed := string(op.Object.ObjectKind()), decoded(op.Object), false
		for _, key := range newer {
			path := strings.Split(key, ".")
			if path[0] != kind || len(path) > 1 && !cut(fields, path[1:]) {
				continue
			}
			if op.Action != ActionStatus && key != taskCause && key != rolledBackDigests || len(path) == 1 {
				a := table[key]
				required := Requirement{Feature: a.what, Plural: true, Since: a.since, ManagersOnly: true}
				return nil, required.Check(cluster, nodes)
			}
			changed = true
		}
		if changed {
			fitted[i].Object = op.Object.ObjectKind().Info().New()
			copyInto(fields, fitted[i].Object)
		}
	}
	return fitted, nil
}

// decoded returns the object as its JSON says it.
func decoded(o any) (fields any) {
	raw, err := json.Marshal(o)
	if err == nil {
		numbers := json.NewDecoder(bytes.NewReader(raw))
		numbers.UseNumber() // a float64 would round large ones
		err = numbers.Decode(&fields)
	}
	if err != nil {
		panic(fmt.Sprintf("api: JSON round trip of %T failed: %v", o, err))
	}
	return fields
}

// cut removes the field at the path from an object's decoded JSON, in a list from every element. It reports whether the
// field was there: additions are left out of the JSON while they have no value.
func cut(v any, path []string) (found bool) {
	switch v := v.(type) {
	case []any:
		for _, element := range v {
			found = cut(element, path) || found
		}
	case map[string]any:
		field, has := v[path[0]]
		if len(path) > 1 {
			return cut(field, path[1:])
		}
		delete(v, path[0])
		return has
	}
	return found
}
