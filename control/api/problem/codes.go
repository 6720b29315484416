package problem

import "shoal/control/api/labels"

// Advice that several codes share.
const (
	needsQuorum   = "The swarm needs more than half of its managers to be available."
	checkMachine  = "Check that the machine is up and that its network works. " + askNode
	repairDisk    = "Free disk space on the manager, or repair its disk. The manager then recovers automatically."
	removeIfLost  = checkMachine + " If the node is permanently lost, remove it."
	removeNode    = "To do so, run docker node rm {node-id}"
	runDatapath   = "Run netctl datapath on that node for details."
	runDrift      = "For details, run netctl drift and netctl datapath on that node, and check the shoald log."
	onlyIPv6      = "This only affects services that use IPv6."
	updateAgain   = "Fix the cause and update the service again."
	forceUpdate   = "docker service update --force {service}"
	serviceLogs   = "Check the logs for the cause (docker service logs {service})."
	drainNow      = "To stop the node's tasks without waiting for replacements: netctl node drain --now {node-id}"
	unschedulable = "{tasks} cannot be scheduled on {nodes}"
	slowStart     = "{tasks} {is|are} slow to start"
	notPublished  = "Port {port} of {service} is not published on any node"
	recreate      = "run netctl address rm {address} and create it again."
	eligible      = "A node is eligible if it has an interface in the subnet of the address and satisfies the " +
		"constraints."
	multicast = "Check that the switch or hypervisor forwards multicast between the nodes (IP protocol 112 to " +
		"224.0.0.18 or ff02::12)."
	extendIngress = "Every task with a published port or a host name needs an address, and updates need spare " +
		"addresses. Add a subnet without downtime: netctl network extend-ingress"
	newVolume    = "{service} started on a new volume, and its older data is on {node}"
	chooseCopy   = "Switch back to the older copy, or keep the new copy. Neither choice deletes data. {cause}"
	switchVolume = "netctl volume move --no-copy --from {current} {volume} {node}"
	copyCommands = "To switch back, run " + switchVolume + ". To keep the new copy, run netctl volume release " +
		"--from {node} {volume}."
	failOver = "If the data is lost, run netctl volume failover {copy}. This loses the writes since the standby copy."
	limitJob = "Check the logs (docker service logs {service}). To stop runs that hang, set a time limit: docker " +
		"service update --label-add " + labels.JobTimeout + "=DURATION {service}"
	// The managers cannot tell these causes apart.
	askNode = "Run netctl status on that node to see whether shoald is stopped, its certificate has expired, or its " +
		"address has changed."
	reviewDenials = "Review them with netctl allow refused. To enforce the policy, "
)

// Problems of managers.
var (
	NoLeader = define("no-leader", KindManagers, Error, "The swarm has no leader",
		"Tasks keep running, but failed tasks are not replaced and changes are not possible. Bring more than half of "+
			"the managers back online. If they are permanently lost, run netctl install --recover USER@HOST for a "+
			"remaining manager, or docker swarm init --force-new-cluster on that manager.")
	ManagerReadOnly = define("manager-read-only", KindManagers, Error,
		"This manager cannot store changes and is showing the last known state", repairDisk)
	ManagerExcluded = define("manager-excluded", KindManagers, Error, "This manager cannot participate in the swarm",
		"Connect to another manager to see the current state.")
	ManagerUnreachable = define("manager-unreachable", KindManagers, Error, "Manager {node} is unreachable",
		"Check that shoald is running on that node and that the other managers can reach that port. "+needsQuorum)
	TwoManagers = define("two-managers", KindManagers, Notice, "The swarm tolerates no failure of a manager",
		"Promote a third node with docker node promote NODE, or run netctl swarm standby-manager on.")
	// RotationWaiting is reported after 10 minutes.
	RotationWaiting = define("rotation-waiting", KindManagers, Notice, "The rotation of the {keys} is waiting",
		"Check shoald on those nodes. Remove a node that is permanently lost with docker node rm --force.")
	UpgradePending = define("upgrade-pending", KindUpgrade, Notice, "An upgrade is not finished",
		"When all nodes are upgraded and your applications work, run netctl upgrade --finish. To return to the "+
			"previous release, run netctl upgrade --rollback.")
)

// Problems of nodes that are down.
var (
	ManagerDown = define("manager-down", KindNodeDown, Error, "Manager {node} is down",
		checkMachine+" "+needsQuorum+" If this manager is permanently lost, demote and remove it, or rebuild it and "+
			"run netctl install --replace.")
	NodeDown = define("node-down", KindNodeDown, Error, "Node {node} is down", "{cause} "+removeIfLost,
		removeNode)
	DrainedNodeDown = define("drained-node-down", KindNodeDown, Notice, "Node {node} is drained and down",
		removeIfLost, removeNode)
)

// Conditions of tunnels to nodes behind NAT.
var (
	TunnelFailed = define("tunnel-failed", KindNode, Error, "Node {node} cannot configure its tunnel",
		"Until the cause is fixed, the node may not reach tunnel nodes. It sends them no unencrypted traffic.")
	TunnelUnreachable = define("tunnel-unreachable", KindNode, Error, "Node {node} has no tunnel path to some nodes",
		"Allow 7949/udp on one of the two nodes, or on a node that both reach. Run netctl tunnels for details.")
	BehindNAT = define("behind-nat", KindNode, Error, "Node {node} is behind NAT and receives no traffic",
		"Run docker swarm leave on that node, and docker node rm --force {node-id} on a manager. Then join again "+
			"with netctl swarm join --tunnel --token TOKEN HOST:PORT.")
)

// Conditions that nodes report.
var (
	AddressLost = define("address-lost", KindNode, Error, "Node {node} has lost its IP address",
		"Restore the address, or run these commands on that node. If the node joins again, remove its old entry with "+
			"docker node rm --force {node-id}.")
	WorkerExcluded = define("worker-excluded", KindNode, Error, "Worker {node} cannot participate in the swarm",
		"If the worker joins again, remove its old entry with docker node rm --force on a manager.")
	SnapshotFailed = define("snapshot-failed", KindNode, Error, "Node {node} cannot save automatic snapshots",
		repairDisk)
	RaftWriteFailed = define("raft-write-failed", KindNode, Error, "Node {node} cannot store changes to the swarm",
		repairDisk+" "+needsQuorum)
	// DiskNearlyFull is reported at 90% of the space or inodes, unless `--busy-at` sets another limit.
	DiskNearlyFull = define("disk-nearly-full", KindNode, Error, "Node {node} is running out of disk space",
		"Free disk space on that node. Until then, new tasks prefer other nodes. For details, run docker system df "+
			"--verbose there, or du for files outside Shoal.")
	// DataDiskNearlyFull is reported for writable mounts, including NFS. It does not affect scheduling.
	DataDiskNearlyFull = define("data-disk-nearly-full", KindNode, Error,
		"Node {node} is running out of space for a volume or bind mount", "Free space on that file system, or grow it.")
	// DiskUnresponsive is reported after about 30 seconds.
	DiskUnresponsive = define("disk-unresponsive", KindNode, Error,
		"Node {node} has a file system that does not respond",
		"Check the file server or the disk. Containers that use the file system may hang.")
	MetricsUnavailable = define("metrics-unavailable", KindNode, Error, "Node {node} cannot serve metrics",
		"Make the address available, or change metrics-addr and restart shoald.")
	NodeBusy = define("node-busy", KindNode, Notice, "Node {node} is busy",
		"If the node stays busy, add a node, or set resource limits on the services that use the most.")
	// DaemonStarved is reported when timers fire 40 ms late on average. It requires a `cpu` limit in `--busy-at`.
	DaemonStarved = define("daemon-starved", KindNode, Notice, "Node {node} gives shoald too little CPU time",
		"Check the node's CPU credits, steal time, swapping and cgroup limits. Updates and failovers take longer "+
			"until then.")
	// LinkSlow is reported when round trips to most nodes take at least 500 ms.
	LinkSlow = define("link-slow", KindNode, Notice, "Node {node} has a slow link",
		"Check whether uploads or downloads saturate the link. Queue management such as fq_codel on the router "+
			"shortens the delay.")
	// LinkLossy is reported when 10% of the UDP probes fail on paths with a round trip below 100 ms. Probes are small,
	// so they miss the loss of large packets.
	LinkLossy = define("link-lossy", KindNode, Notice, "Node {node} is losing packets",
		"Run ping or mtr from that node to another node, and check that firewalls allow 7946/udp.")
	PortInUse = define("port-in-use", KindNode, Error, "Node {node} cannot publish a port",
		"Stop the process that uses the port, or publish another port.")
	DataPathBroken = define("data-path-broken", KindNode, Error, "Node {node} cannot reach other nodes", runDatapath)
	FirewallBlocks = define("firewall-blocks", KindNode, Error, "Node {node} has a firewall that blocks traffic",
		"Allow this traffic in the firewall. Run netctl drift on that node to see the rules.")
	FirewallDenies = define("firewall-denies", KindNode, Notice,
		"Node {node} has a firewall rule that blocks container traffic",
		"If the rule is intentional, no action is required. Otherwise, remove it from the node's firewall.")
	BanIgnored = define("ban-ignored", KindNode, Notice, "Node {node} has a ban list that published ports ignore",
		"The node forwards these packets, so they do not pass the input hook. Ban the clients in the hook forward. "+
			"For fail2ban, set action = nftables[type=allports, chain=f2b-forward, chain_hook=forward].")
	DirectReturnFailed = define("direct-return-failed", KindNode, Error,
		"Node {node} cannot use direct server return", runDatapath)
	NetworkSetupFailed = define("network-setup-failed", KindNode, Error, "Node {node} cannot configure its network",
		runDrift)
	ParentMissing = define("parent-missing", KindNode, Error, "Node {node} has lost the parent interface of a network",
		"Restore the interface, or move the tasks with netctl node drain {node}.")
	LANAddressInUse = define("lan-address-in-use", KindNode, Error,
		"Node {node} has a task whose LAN address is already in use",
		"Remove the address from that machine and from the DHCP range, or set another address in the label "+
			"shoal.address. If the machine is a node that is down, start its shoald or power it off.")
	LANGatewaySilent = define("lan-gateway-silent", KindNode, Error,
		"Node {node} gets no response from the gateway of a LAN",
		"Check the node's connection to the LAN, and the network's gateway. If the task's previous node is powered "+
			"off, drain that node, and run docker service update --force.")
	OutboundGatewayLost = define("outbound-gateway-lost", KindNode, Error,
		"Node {node} has tasks that lost their outbound gateway",
		"Their outbound connections are rejected. Restore the gateway, or change the label shoal.outbound.")
	OutboundWithoutDNS = define("outbound-without-dns", KindNode, Error,
		"Node {node} has tasks whose outbound gateway provides no DNS server",
		"Set the service's DNS servers with docker service update --dns-add, or with dns in its Compose file.")
	// NetworkRepaired is reported for 10 minutes after a repair.
	NetworkRepaired = define("network-repaired", KindNode, Notice, "Node {node} repaired its network configuration",
		"To list the repairs, run netctl drift --healed --node {node}.")
	NetworkSlow = define("network-slow", KindNode, Notice, "Node {node} has reduced network performance",
		runDatapath)
	BalancerFallback = define("balancer-fallback", KindNode, Notice,
		"Node {node} uses a fallback load balancing method for a service", "Run netctl lb on that node for details.")
	HostSubnetConflict = define("host-subnet-conflict", KindNode, Error,
		"Node {node} uses a subnet that conflicts with the host's network", "")
	OverlaySubnetConflict = define("overlay-subnet-conflict", KindNode, Notice,
		"Node {node} has a route that overlaps an overlay network",
		"This only affects tasks that connect to hosts in that subnet.")
	BridgeAddress = define("bridge-address", KindNode, Notice, "Node {node} uses the address of a container bridge",
		"Before you add nodes, run docker swarm init --force-new-cluster --advertise-addr INTERFACE on it. If the "+
			"swarm has another manager, leave and join again instead.")
	SpoofingPossible = define("spoofing-possible", KindNode, Error, "Node {node} cannot prevent address spoofing", "")
	NoIPv6           = define("no-ipv6", KindNode, Notice, "Node {node} has no IPv6", onlyIPv6)
	NoExternalIPv6   = define("no-external-ipv6", KindNode, Notice, "Node {node} has no external IPv6 connectivity",
		onlyIPv6)
	RemoteAccessFailed = define("remote-access-failed", KindNode, Error, "Manager {node} cannot serve remote access",
		"Stop the process that uses the port, or choose another port: netctl remote enable --port PORT")
	RemovedNodeActive = define("removed-node-active", KindNode, Error,
		"Manager {node} receives requests from a machine that is not in the swarm",
		"That machine may still run tasks and hold floating addresses. Run docker swarm leave --force on it, or shut "+
			"it down.")
	UnknownCondition = define("unknown-condition", KindNode, Error, "Node {node} reports a problem", runDrift)
)

// Problems of floating addresses and of the ingress network.
var (
	AddressWithoutHolder = define("address-without-holder", KindFloatingAddress, Error,
		"No node holds the floating address {address}",
		eligible+" To change the address or its constraints, "+recreate)
	// AddressSplit is reported after a minute.
	AddressSplit = define("address-split", KindFloatingAddress, Error,
		"Several nodes hold the floating address {address}",
		multicast+" If the nodes are on different links, select one link with --constraint.")
	AddressConflict = define("address-conflict", KindFloatingAddress, Error,
		"The floating address {address} conflicts with another machine",
		"To change the address or its VRID, "+recreate+" {cause}")
	AddressDegraded = define("address-degraded", KindFloatingAddress, Notice,
		"The floating address {address} is on a degraded node",
		"The address moves when a healthy node is eligible. Run netctl address ls to list the candidates.")
	AddressWithoutBackup = define("address-without-backup", KindFloatingAddress, Notice,
		"The floating address {address} has no backup node", "The address is unreachable if {node} fails. "+eligible)
	// IngressNearlyFull is reported when 80% of the addresses are in use.
	IngressNearlyFull = define("ingress-nearly-full", KindAddresses, Error, "The ingress network is nearly full",
		extendIngress)
	IngressFull = define("ingress-full", KindAddresses, Error, "The ingress network is full", extendIngress)
)

// Problems of updates and of tasks that fail.
var (
	UpdatePaused = define("update-paused", KindUpdatePaused, Error, "The update of {service} is paused", updateAgain,
		"To roll back: docker service rollback {service}")
	RollbackPaused = define("rollback-paused", KindUpdatePaused, Error, "The rollback of {service} is paused",
		updateAgain)
	// UpdateRolledBack is reported for 15 minutes.
	UpdateRolledBack = define("update-rolled-back", KindUpdatePaused, Notice,
		"The update of {service} failed and was rolled back", updateAgain)
	TaskRestarting = define("task-restarting", KindCrashing, Notice, "{tasks} failed and {is|are} being restarted",
		"{cause}")
	// TaskCrashLoop is reported after two failures in a row. A restart after an exit with status 0 within a minute
	// counts as a failure. The loop ends when a task has run twice as long as the failed tasks, but at least 30 seconds
	// and at most 10 minutes. Detection uses the task history, so the loop may be older than reported. With
	// `--task-history-limit 1`, every restart is an error.
	TaskCrashLoop   = define("task-crash-loop", KindCrashing, Error, "{tasks} {keeps|keep} failing", "{cause}")
	TaskCannotStart = define("task-cannot-start", KindCrashing, Error, "{tasks} cannot start", "{cause}")
	TaskStopped     = define("task-stopped", KindCrashing, Error, "{tasks} failed and will not be restarted",
		"The restart policy allows no more attempts. {cause}", "To restart the service: "+forceUpdate)
	JobFailed = define("job-failed", KindCrashing, Error, "Job {service} failed",
		"Fix the cause, then run the job again.", "To do so, run "+forceUpdate)
	JobSlow         = define("job-slow", KindWaiting, Notice, "Job {service} takes longer than its interval", limitJob)
	JobOverdue      = define("job-overdue", KindWaiting, Error, "Job {service} does not finish", limitJob)
	StandbyNotReady = define("standby-not-ready", KindCrashing, Notice, "{service} cannot scale up from zero yet", "")
	StandbyFailed   = define("standby-failed", KindCrashing, Error, "{service} cannot scale up from zero", "{cause}")
)

// Problems of standalone containers.
var (
	// ContainerCrashLoop is reported after three failures in a row, and ends like `task-crash-loop`. A restart after an
	// exit with status 0 within 10 seconds counts as a failure.
	ContainerCrashLoop = define("container-crash-loop", KindContainer, Error,
		"Container {container} on {node} keeps crashing", "{cause}")
	ContainerUnhealthy = define("container-unhealthy", KindContainer, Error,
		"Container {container} on {node} is unhealthy", "{cause}")
	ContainerRestarted = define("container-restarted", KindContainer, Notice,
		"Container {container} on {node} ran out of memory and was restarted", "{cause}")
	// ContainerStopped is reported unless you stopped the container, or it exited with an error and has no restart
	// policy.
	ContainerStopped = define("container-stopped", KindContainer, Error,
		"Container {container} on {node} has failed and is not restarted",
		"{cause} Then start or remove the container.")
	// ContainersOmitted is reported above 20 containers.
	ContainersOmitted = define("containers-omitted", KindContainer, Error, "More containers on {node} are failing",
		"Run docker ps --all on that node.")
	ContainersUnchecked = define("containers-unchecked", KindContainer, Notice,
		"Node {node} does not report failing containers",
		"Upgrade Shoal on that node. The check also requires that all managers are upgraded.")
)

// Problems of services that clients cannot reach.
var (
	PortClosed = define("port-closed", KindUnreachable, Error,
		"{tasks} {is|are} not listening on {its|their} published port",
		"Check the target port in --publish or ports. The application must listen on all addresses, not only on "+
			"127.0.0.1.")
	HTTPPortClosed = define("http-port-closed", KindUnreachable, Error,
		"{tasks} {is|are} not listening on {its|their} HTTP port",
		"In the label "+labels.HTTPHost+".PORT, use the port on which the application listens. It must listen on all "+
			"addresses, not only on 127.0.0.1.")
	PortInUseEverywhere = define("port-in-use-everywhere", KindUnreachable, Error, notPublished,
		"Publish another port, or stop that process. Run netctl node ls to see which process it is.")
	// PortWithoutAddress is also a condition. It is a problem only if every node reports it, because the address often
	// belongs to another node on purpose.
	PortWithoutAddress = define("port-without-address", KindUnreachable, Error, notPublished,
		"Correct the label, or the address under ports in the stack file. Run ip address on a node to list its "+
			"interfaces. The name of a floating address starts with @.")
	PeerUnreachable = define("peer-unreachable", KindUnreachable, Error, "{tasks} cannot reach {peer}",
		"Bring {node} back into the swarm. Until then, it does not learn the addresses of new tasks. "+askNode)
	AuthUnavailable = define("auth-unavailable", KindUnreachable, Error, "No client can sign in to {service}",
		"Correct the label "+labels.HTTPAuth+", or the secret or service that it selects.")
	AuthStopped = define("auth-stopped", KindUnreachable, Error, "No client can sign in to {service}",
		"Scale {dependency} up, or check why it has no task: docker service ps {dependency}")
	RouteWithoutWeight = define("route-without-weight", KindUnreachable, Notice, "No service receives {host}",
		"Raise or remove the label "+labels.HTTPWeight+" of {service}.")
	NoProxy = define("no-proxy", KindUnreachable, Error, "No node serves {service}",
		"Remove the label from a node: docker node update --label-rm "+labels.HTTPNode+" NODE")
)

// Problems of certificates.
var (
	// CertificatePending is reported after 30 seconds.
	CertificatePending = define("certificate-pending", KindCertificate, Notice,
		"{host} is waiting for its certificate", "")
	CertificateMissing = define("certificate-missing", KindCertificate, Error, "{host} has no certificate", "{cause}")
	CertificateExpired = define("certificate-expired", KindCertificate, Error,
		"The certificate of {host} has expired", "{cause}")
	// CertificateExpiring is reported in the last sixth of the lifetime, for at most 21 days.
	CertificateExpiring = define("certificate-expiring", KindCertificate, Error,
		"The certificate of {host} expires on {date}", "{cause}")
	CertificateNotRenewed = define("certificate-not-renewed", KindCertificate, Error,
		"The certificate of {host} could not be replaced", "{cause}")
	CertificateUntrusted = define("certificate-untrusted", KindCertificate, Notice,
		"Clients may reject the certificate of {host}", "")
	CertificateNotRevoked = define("certificate-not-revoked", KindCertificate, Error,
		"A certificate of {host} could not be revoked",
		"Fix the cause. Shoal tries again automatically until that certificate expires.")
	ChallengeRecordLeft = define("challenge-record-left", KindCertificate, Notice,
		"A DNS-01 record of {host} could not be removed",
		"Fix the cause, or remove the record at your DNS provider. Shoal tries again automatically for one day.")
	TLSConflict = define("tls-conflict", KindCertificate, Error,
		"The label "+labels.HTTPTLS+"={value} of {service} has no effect",
		"Use the same value on all services that share the host name.")
)

// Problems of local volumes.
var (
	VolumeNodeDown = define("volume-node-down", KindVolume, Error,
		"{service} is waiting for the node that stores its data", "", failOver)
	VolumeDaemonDown = define("volume-daemon-down", KindVolume, Error,
		"{service} is on a node that is down, and may no longer be running", "")
	VolumeUnavailable = define("volume-unavailable", KindVolume, Error,
		"{tasks} {is|are} waiting for {its volume|their volumes}", "", failOver)
	FilesReplaced = define("files-replaced", KindVolume, Notice,
		"{service} had changed project files that a deployment replaced",
		"The application's versions are in the directory .shoal-files/backup of the volume. Copy the changes that you "+
			"need into the project. This notice ends with the next update of the service.")
	VolumeMoving = define("volume-moving", KindVolume, Notice,
		"{tasks} {is|are} waiting for {its volume|their volumes}", "")
	VolumeLeftBehind = define("volume-left-behind", KindVolume, Error, newVolume, chooseCopy, copyCommands)
	VolumeReplaced   = define("volume-replaced", KindVolume, Notice, newVolume, chooseCopy, copyCommands)
	PathLeftBehind   = define("path-left-behind", KindVolume, Error,
		"{service} left the data of a bind mount on {node}", chooseCopy, copyCommands)
	PathMissing = define("path-missing", KindVolume, Error, "The source of a bind mount of {service} was deleted",
		"Restore the path, and then run "+forceUpdate)
	VolumeUnusedCopy = define("volume-unused-copy", KindVolume, Notice,
		"{service} has an unused copy of its volume on another node",
		"To use the other copy, run "+switchVolume+". If you are sure that the other copy is not needed, run netctl "+
			"volume rm {volume} on {node}.")
)

// Problems of tasks that wait.
var (
	// Unschedulable is reported after 3 seconds.
	Unschedulable = define("unschedulable", KindUnplaced, Error, unschedulable, "{cause}")
	NodeInactive  = define("node-inactive", KindUnplaced, Error, unschedulable, "Allow tasks on {node}.",
		"To do so, run docker node update --availability active {node-id}")
	AwaitingNode = define("awaiting-node", KindUnplaced, Notice, unschedulable, "{cause}")
	RunsNowhere  = define("runs-nowhere", KindUnplaced, Notice, "{service} is not running on any node", "{cause}")
	DrainFailing = define("drain-failing", KindDrain, Error,
		"The drain of {node} is blocked: {service} keeps failing on other nodes", "{cause}", drainNow)
	DrainSlow = define("drain-slow", KindDrain, Notice, "The drain of {node} is blocked: "+slowStart, "{cause}",
		drainNow)
	DrainStuck = define("drain-stuck", KindDrain, Error, "The drain of {node} is blocked: "+slowStart, "{cause}",
		drainNow)
	ScaleQueryFailed = define("scale-query-failed", KindScaling, Error,
		"{service} cannot autoscale because its query fails",
		"The service does not scale down while the query fails. Check the label "+labels.ScaleQuery+
			", and that the leader can reach the URL in "+labels.ScaleQueryURL+".")
	// StartSlow is reported after 30 seconds.
	StartSlow = define("start-slow", KindWaiting, Notice, slowStart, "{cause}")
	// StartStuck is reported 10 minutes after the health check's start period.
	StartStuck     = define("start-stuck", KindWaiting, Error, slowStart, "{cause}")
	RuntimeFailure = define("runtime-failure", KindWaiting, Error, "{tasks} cannot start because of a node failure",
		"Check containerd on that node (systemctl status containerd), or drain the node.")
	OnlyNodeDown = define("only-node-down", KindWaiting, Error, "{tasks} cannot run on another node",
		"Bring {node} back into the swarm, change the service's constraints, or make another node satisfy them.")
	NetworkFull = define("network-full", KindWaiting, Error, "{tasks} cannot get an IP address",
		"Run fewer tasks on that network, or move the service to a network with a larger subnet.")
	// DependencyStarting is reported after 10 seconds.
	DependencyStarting = define("dependency-starting", KindWaiting, Notice, "{service} is waiting for another service",
		"The service starts automatically when its dependencies are ready.")
	DependencyMissing = define("dependency-missing", KindWaiting, Error, "{service} is waiting for another service",
		"Create the service {dependency}, or remove it from the label "+labels.DependsOn+".")
	DependencyStopped = define("dependency-stopped", KindWaiting, Error, "{service} is waiting for another service",
		"{dependency} is stopped or has 0 replicas. Run netctl compose start, or scale it up.")
	DependencyFailed = define("dependency-failed", KindWaiting, Error, "{service} is waiting for another service",
		"Check why {dependency} has stopped, and then run docker service update --force {dependency}")
	UpdateAwaitsMember = define("update-awaits-member", KindWaiting, Notice,
		"The update of {service} is waiting for another member",
		"The update continues when that member runs. To continue now and risk an outage, run docker service update "+
			"--label-add "+labels.Quorum+"=off {service}")
	DrainAwaitsMember = define("drain-awaits-member", KindDrain, Notice,
		"The drain of {node} is waiting for another member of {service}",
		"The drain continues when that member runs.", drainNow)
	// StopStuck is reported 10 minutes after the grace period.
	StopStuck = define("stop-stuck", KindWaiting, Error, "A task of {service} does not stop on {node}",
		"Its replacement cannot start until then. Check containerd and the file systems on that node, or reboot it.")
	UpdateWaiting = define("update-waiting", KindWaiting, Notice, "The update of {service} is waiting",
		"The update continues automatically. To see its tasks, run docker service ps {service}")
)

// Results of automatic image updates.
var (
	ImageUpdateAvailable = define("image-update-available", KindImageUpdate, Notice,
		"A new image is available for {service}", "To deploy it, run docker service update --image {image} {service}")
	ImageUpdateSkipped = define("image-update-skipped", KindImageUpdate, Notice,
		"{service} skips an image that was rolled back",
		"Push a fixed image. To try the same image again, run docker service update --image {image} {service}")
	ImageUpdated = define("image-updated", KindImageUpdate, Notice,
		"{service} was updated to a new image", "To undo the update, run docker service rollback {service}")
	ImageUpdateRejected = define("image-update-rejected", KindImageUpdate, Error,
		"Nodes keep rejecting the automatic update of {service}",
		"Fix the cause. The leader keeps retrying. To retry now, run docker service update --image {image} {service}")
	ImageCheckFailed = define("image-check-failed", KindImageUpdate, Error,
		"The checks for a new image of {service} keep failing",
		"Check that the tag exists and that the managers can reach the registry. To store new credentials, run "+
			"docker login, and then docker service update --with-registry-auth {service}")
)

// Reminders of network policies in watch mode.
var (
	ServicePolicyWatching = define("service-policy-watching", KindPolicy, Notice,
		"The policy of {service} is not enforced",
		reviewDenials+"remove the label "+labels.AllowMode+" from the service")
	NetworkPolicyWatching = define("network-policy-watching", KindPolicy, Notice,
		"The policy of network {network} is not enforced",
		reviewDenials+"run netctl network update --label-rm "+labels.AllowMode+" {network}")
)

// Problems of notification targets.
var (
	NotifyDelayed = define("notify-delayed", KindNotify, Notice, "Notifications to {target} are delayed",
		"Shoal tries again automatically.")
	// NotifyFailing is reported after a minute.
	NotifyFailing = define("notify-failing", KindNotify, Error, "Notifications to {target} are failing",
		"Check that every manager can reach the receiver, with netctl notify test {target}. To change the URL, remove "+
			"the target and add it again.")
)

// Causes of a task's failure or delay.
var (
	CauseFailed      = defineCause("failed", serviceLogs)
	CauseOutOfMemory = defineCause("out-of-memory",
		"Increase the memory limit, or reduce the application's memory use.")
	CauseUnhealthy = defineCause("unhealthy", "The health check is failing. Check its command, or increase the start "+
		"period if the application starts slowly. "+serviceLogs)
	CauseCompleted = defineCause("completed", "The process of a service must stay in the foreground. If it is meant "+
		"to exit, use the restart condition on-failure or the mode replicated-job.")
	CauseNodeFailure = defineCause("node-failure", "The task ended because its node failed or restarted.")
	CauseImage       = defineCause("image",
		"Check the image name and tag, and that the node can reach the registry. A private image requires docker "+
			"login and --with-registry-auth.")
	CauseMount = defineCause("mount",
		"Check the service's mounts. The source of a bind mount must exist on every node that can run the service.")
	CauseRejected = defineCause("rejected",
		"The node rejected the task before starting it. Fix the service definition or the node's configuration.")
	CausePreparing     = defineCause("preparing", "The node may still be pulling the image or mounting a volume.")
	CauseHealthPending = defineCause("health-pending",
		"The container is running, but its health check has not passed yet.")
	CauseNotListening = defineCause("not-listening",
		"Check that the application listens on that port, and not only on 127.0.0.1.")
)

// Causes for which no node accepts a task.
var (
	CauseConstraints = defineCause("constraints", "Change the service's constraints, or make a node satisfy them. To "+
		"label a node, run docker node update --label-add KEY=VALUE NODE.")
	CauseNodeNotReady = defineCause("node-not-ready",
		"The task starts automatically when {node} is ready and active again.")
	CauseResources = defineCause("resources", "Reduce the reservations, stop other services, or add a node.")
	CauseTooLarge  = defineCause("too-large", "Reduce the reservations, or add a larger node.")
	CauseHostPort  = defineCause("host-port", "Only one task per node can use a host-mode port. Run fewer replicas, "+
		"add a node, or publish the port through the routing mesh.")
	CauseMaxReplicas = defineCause("max-replicas",
		"Increase --replicas-max-per-node, run fewer replicas, or add a node.")
	CausePlugin        = defineCause("plugin", "Install the volume plugin on a node.")
	CausePlatform      = defineCause("platform", "Use an image that is built for the nodes' platform.")
	CauseOldNodes      = defineCause("old-nodes", "Upgrade Shoal on the nodes.")
	CauseClusterVolume = defineCause("cluster-volume",
		"Run docker volume ls --cluster to see the state of the volumes.")
	CauseDevice = defineCause("device", "Connect the device to a node, and load its driver with modprobe. A GPU also "+
		"requires the vendor's CDI file in /etc/cdi. The task then starts automatically.")
	CauseParent = defineCause("parent-interface", "Connect a node to the network's subnet, or name an interface "+
		"without an address in the network option parent. The task then starts automatically.")
	CauseRequirements = defineCause("requirements", "Change the service's requirements, or add a node that meets them.")
)

// Causes of other problems.
var (
	CauseContainerFailed = defineCause("container-failed", "Check the logs: run docker logs {container} on that node.")
	CauseContainerMemory = defineCause("container-out-of-memory",
		"Raise the container's memory limit with docker update --memory, or free memory on that node.")
	CauseTunnelNode = defineCause("tunnel-node", "This is a tunnel node: check that the node with the public address "+
		"accepts 7949/udp, and run netctl tunnels on both nodes.")
	CauseIssuer = defineCause("issuer",
		"Fix the cause. Shoal tries again automatically. To try now, run: netctl http renew '{host}'")
	CauseSecret = defineCause("secret",
		"Store a new certificate in the secret that the label "+labels.HTTPTLS+" selects.")
	// CauseMulticast applies because a node that receives no advertisements reports the holder as a foreign machine.
	CauseMulticast    = defineCause("multicast", "That machine may also be the holder, {node}. "+multicast)
	CauseCopyNodeDown = defineCause("copy-node-down",
		"After switching back, the task waits until {node} is up and active.")
	CauseCopyNodeInactive = defineCause("copy-node-inactive",
		"After switching back, run netctl node update --availability active {node}.")
)
