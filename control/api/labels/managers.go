package labels

// StandbyManager selects whether one of exactly two managers is a standby manager, which stores the cluster's state but
// does not count toward the quorum. `netctl swarm standby-manager` sets it.
// Values: `on`, `off`
// Default: both managers count toward the quorum
const StandbyManager = "shoal.manager.standby"

// StandbyManagerVersion is the protocol version that introduced StandbyManager.
const StandbyManagerVersion = 7

var managerTopic = topic{"Managers", "[Run a cluster of two servers](../operations/two-servers.md)", []Label{
	{Name: StandbyManager, On: Swarm, Since: StandbyManagerVersion, spell: onOff, parse: oneOf(On, Off)},
}}

// AllowsStandbyManager reports whether the labels of a swarm turn StandbyManager on.
func AllowsStandbyManager(swarmLabels map[string]string) bool {
	return Value(swarmLabels, StandbyManager) == On
}
