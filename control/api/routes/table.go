package routes

// Each line declares a route: its method and path, its Access for readers, its Scope for deployers, and its flags.
// cmd/netctl/ui/testdata/permissions.txt shows the result for each role.

// Docker's routes for the daemon and for builds.
var (
	Ping                = declare("GET /_ping", Public, Open)
	PingHead            = declare("HEAD /_ping", Public, Open)
	Version             = declare("GET /version", Public, Open, WebUI)
	Info                = declare("GET /info", Read, Open, WebUI)
	Events              = declare("GET /events", Read, Open, WebUI)
	DiskUsage           = declare("GET /system/df", Read, Closed)
	RegistryLogin       = declare("POST /auth", Write, Open)                              // the node calls a registry
	DistributionInspect = declare("GET /distribution/{name...}/json", Write, Open, WebUI) // the node calls a registry
	Build               = declare("POST /build", Write, Closed)
	BuildCancel         = declare("POST /build/cancel", Write, Closed)
	BuildPrune          = declare("POST /build/prune", Write, Closed)
	BuildSession        = declare("POST /session", Write, Closed)
	BuildGRPC           = declare("POST /grpc", Write, Closed)
	ProfileCPU          = declare("GET /debug/pprof/profile", Write, Closed)
	ProfileTrace        = declare("GET /debug/pprof/trace", Write, Closed)
	Profile             = declare("GET /debug/pprof/{name}", Write, Closed)
)

// Docker's routes for the swarm, nodes, services and tasks.
var (
	SwarmInspect   = declare("GET /swarm", Write, Closed, ClusterState) // the response contains the join tokens
	SwarmInit      = declare("POST /swarm/init", Write, Closed)
	SwarmJoin      = declare("POST /swarm/join", Write, Closed)
	SwarmLeave     = declare("POST /swarm/leave", Write, Closed)
	SwarmUpdate    = declare("POST /swarm/update", Write, Closed, ClusterState)
	SwarmUnlockKey = declare("GET /swarm/unlockkey", Write, Closed, ClusterState)
	SwarmUnlock    = declare("POST /swarm/unlock", Write, Closed)
	NodeList       = declare("GET /nodes", Read, Open, ClusterState, WebUI)
	NodeInspect    = declare("GET /nodes/{id}", Read, Open, ClusterState, WebUI)
	NodeUpdate     = declare("POST /nodes/{id}/update", Write, Closed, ClusterState, WebUI)
	NodeRemove     = declare("DELETE /nodes/{id}", Write, Closed, ClusterState, WebUI)
	ServiceList    = declare("GET /services", Read, Open, ClusterState, WebUI)
	ServiceInspect = declare("GET /services/{id}", Read, OwnService, ClusterState, WebUI)
	ServiceLogs    = declare("GET /services/{id}/logs", Read, OwnService, ClusterState, WebUI)
	ServiceCreate  = declare("POST /services/create", Write, Open, ClusterState)
	ServiceUpdate  = declare("POST /services/{id}/update", Write, OwnService, ClusterState, WebUI)
	ServiceRemove  = declare("DELETE /services/{id}", Write, OwnService, ClusterState, WebUI)
	TaskList       = declare("GET /tasks", Read, Open, ClusterState, WebUI)
	TaskInspect    = declare("GET /tasks/{id}", Read, OwnTask, ClusterState, WebUI)
	TaskLogs       = declare("GET /tasks/{id}/logs", Read, OwnTask, ClusterState, WebUI)
)

// Shoal's routes for the swarm's tunnel settings.
var (
	SwarmTunnel       = declare("GET /shoal/swarm/tunnel", Read, Closed, ClusterState)
	SwarmTunnelUpdate = declare("POST /shoal/swarm/tunnel", Write, Closed, ClusterState)
)

// Docker's routes for secrets, configs and networks.
var (
	SecretList        = declare("GET /secrets", Read, Open, ClusterState)
	SecretInspect     = declare("GET /secrets/{id}", Read, OwnSecret, ClusterState, WebUI)
	SecretCreate      = declare("POST /secrets/create", Write, Open, ClusterState, WebUI)
	SecretUpdate      = declare("POST /secrets/{id}/update", Write, OwnSecret, ClusterState, WebUI)
	SecretRemove      = declare("DELETE /secrets/{id}", Write, OwnSecret, ClusterState, WebUI)
	ConfigList        = declare("GET /configs", Read, Open, ClusterState)
	ConfigInspect     = declare("GET /configs/{id}", Read, OwnConfig, ClusterState, WebUI)
	ConfigCreate      = declare("POST /configs/create", Write, Open, ClusterState, WebUI)
	ConfigUpdate      = declare("POST /configs/{id}/update", Write, OwnConfig, ClusterState, WebUI)
	ConfigRemove      = declare("DELETE /configs/{id}", Write, OwnConfig, ClusterState, WebUI)
	NetworkList       = declare("GET /networks", Read, Open, ClusterState, WebUI)
	NetworkInspect    = declare("GET /networks/{id}", Read, OwnNetwork, ClusterState, WebUI)
	NetworkCreate     = declare("POST /networks/create", Write, Open, ClusterState)
	NetworkRemove     = declare("DELETE /networks/{id}", Write, OwnNetwork, ClusterState, WebUI)
	NetworkPrune      = declare("POST /networks/prune", Write, Closed, ClusterState)
	NetworkConnect    = declare("POST /networks/{id}/connect", Write, Closed, ClusterState)
	NetworkDisconnect = declare("POST /networks/{id}/disconnect", Write, Closed, ClusterState)
)

// Docker's routes for containers.
var (
	ContainerList     = declare("GET /containers/json", Read, Closed)
	ContainerCreate   = declare("POST /containers/create", Write, Closed)
	ContainerPrune    = declare("POST /containers/prune", Write, Closed)
	ContainerCommit   = declare("POST /commit", Write, Closed)
	ContainerInspect  = declare("GET /containers/{id}/json", Read, OwnContainer, Forward, EvenPrivileged)
	ContainerLogs     = declare("GET /containers/{id}/logs", Read, OwnContainer, Forward, EvenPrivileged)
	ContainerStats    = declare("GET /containers/{id}/stats", Read, OwnContainer, Forward, EvenPrivileged)
	ContainerTop      = declare("GET /containers/{id}/top", Read, OwnContainer, Forward, EvenPrivileged)
	ContainerWait     = declare("POST /containers/{id}/wait", Write, OwnContainer, Forward, EvenPrivileged)
	ContainerKill     = declare("POST /containers/{id}/kill", Write, OwnContainer, Forward, EvenPrivileged)
	ContainerStop     = declare("POST /containers/{id}/stop", Write, OwnContainer, Forward, EvenPrivileged)
	ContainerPause    = declare("POST /containers/{id}/pause", Write, Closed, Forward, EvenPrivileged)
	ContainerUnpause  = declare("POST /containers/{id}/unpause", Write, Closed, Forward, EvenPrivileged)
	ContainerRemove   = declare("DELETE /containers/{id}", Write, Closed, Forward, EvenPrivileged)
	ContainerStart    = declare("POST /containers/{id}/start", Write, Closed, Forward)
	ContainerRestart  = declare("POST /containers/{id}/restart", Write, OwnContainer, Forward)
	ContainerRename   = declare("POST /containers/{id}/rename", Write, Closed, Forward)
	ContainerUpdate   = declare("POST /containers/{id}/update", Write, Closed, Forward)
	ContainerAttach   = declare("POST /containers/{id}/attach", Write, OwnContainer, Forward)
	ContainerAttachWS = declare("GET /containers/{id}/attach/ws", Write, OwnContainer, Forward)
	ContainerResize   = declare("POST /containers/{id}/resize", Write, OwnContainer, Forward)
	ContainerChanges  = declare("GET /containers/{id}/changes", Write, OwnContainer, Forward)
	ContainerExport   = declare("GET /containers/{id}/export", Write, OwnContainer, Forward)
	ArchiveStat       = declare("HEAD /containers/{id}/archive", Write, OwnContainer, Forward)
	ArchiveGet        = declare("GET /containers/{id}/archive", Write, OwnContainer, Forward)
	ArchivePut        = declare("PUT /containers/{id}/archive", Write, OwnContainer, Forward)
	ExecCreate        = declare("POST /containers/{id}/exec", Write, OwnContainer, Forward)
	ExecStart         = declare("POST /exec/{id}/start", Write, OwnExec, Forward)
	ExecResize        = declare("POST /exec/{id}/resize", Write, OwnExec, Forward)
	ExecInspect       = declare("GET /exec/{id}/json", Write, OwnExec, Forward)
	CheckpointList    = declare("GET /containers/{id}/checkpoints", Write, Closed)
	CheckpointCreate  = declare("POST /containers/{id}/checkpoints", Write, Closed)
	CheckpointRemove  = declare("DELETE /containers/{id}/checkpoints/{name}", Write, Closed)
	LinkRemove        = declare("DELETE /containers/{id}/{link}", Write, Closed)
)

// Docker's routes for images and volumes.
var (
	ImageList         = declare("GET /images/json", Read, Closed)
	ImageInspect      = declare("GET /images/{name...}/json", Read, Closed)
	ImageHistory      = declare("GET /images/{name...}/history", Read, Closed)
	ImageAttestations = declare("GET /images/{name...}/attestations", Write, Closed)
	ImageSearch       = declare("GET /images/search", Write, Closed)
	ImageSave         = declare("GET /images/{name...}/get", Write, Closed)
	ImageSaveMany     = declare("GET /images/get", Write, Closed)
	ImageLoad         = declare("POST /images/load", Write, Closed)
	ImagePull         = declare("POST /images/create", Write, Closed)
	ImagePush         = declare("POST /images/{name...}/push", Write, Closed)
	ImageTag          = declare("POST /images/{name...}/tag", Write, Closed)
	ImageRemove       = declare("DELETE /images/{name...}", Write, Closed)
	ImagePrune        = declare("POST /images/prune", Write, Closed)
	VolumeList        = declare("GET /volumes", Read, Closed)
	VolumeInspect     = declare("GET /volumes/{name...}", Read, Closed)
	VolumeCreate      = declare("POST /volumes/create", Write, Closed)
	VolumeUpdate      = declare("PUT /volumes/{name...}", Write, Closed, ClusterState) // only for cluster volumes
	VolumeRemove      = declare("DELETE /volumes/{name...}", Write, Closed)
	VolumePrune       = declare("POST /volumes/prune", Write, Closed)
)

// Docker's routes for plugins. None is for readers, because plugin settings contain the passwords of storage servers.
var (
	PluginList       = declare("GET /plugins", Write, Closed)
	PluginInspect    = declare("GET /plugins/{name...}/json", Write, Closed)
	PluginPrivileges = declare("GET /plugins/privileges", Write, Closed)
	PluginPull       = declare("POST /plugins/pull", Write, Closed)
	PluginCreate     = declare("POST /plugins/create", Write, Closed)
	PluginEnable     = declare("POST /plugins/{name...}/enable", Write, Closed)
	PluginDisable    = declare("POST /plugins/{name...}/disable", Write, Closed)
	PluginPush       = declare("POST /plugins/{name...}/push", Write, Closed)
	PluginSet        = declare("POST /plugins/{name...}/set", Write, Closed)
	PluginUpgrade    = declare("POST /plugins/{name...}/upgrade", Write, Closed)
	PluginRemove     = declare("DELETE /plugins/{name...}", Write, Closed)
)

// Shoal's routes for the cluster, its users and its stacks.
var (
	Overview        = declare("GET /shoal/overview", Read, Open, ClusterState, WebUI)
	WhoAmI          = declare("GET /shoal/whoami", Public, Open, WebUI)
	UserList        = declare("GET /shoal/users", Write, Closed, ClusterState)
	UserCreate      = declare("POST /shoal/users", Write, Closed, ClusterState)
	UserUpdate      = declare("POST /shoal/users/{name}", Write, Closed, ClusterState)
	UserRemove      = declare("DELETE /shoal/users/{name}", Write, Closed, ClusterState)
	SignIn          = declare("POST /shoal/session", Public, Open, ClusterState)
	SignOut         = declare("DELETE /shoal/session", Public, Open, ClusterState)
	RemoteStatus    = declare("GET /shoal/remote", Read, Closed, ClusterState)
	RemoteSetup     = declare("POST /shoal/remote", Write, Closed, ClusterState)
	UIShare         = declare("POST /shoal/ui", Write, Closed, ClusterState)
	UIUnshare       = declare("DELETE /shoal/ui", Write, Closed, ClusterState)
	SnapshotList    = declare("GET /shoal/snapshots", Write, Closed)
	SnapshotSave    = declare("GET /shoal/snapshot", Write, Closed, ClusterState)
	SnapshotRestore = declare("POST /shoal/snapshot", Write, Closed, ClusterState)
	BackupPlan      = declare("POST /shoal/backups/plan", Write, Closed, ClusterState) // it changes nothing
	SnapshotCheck   = declare("POST /shoal/snapshot/check", Write, Closed, ClusterState)
	TunnelJoin      = declare("POST /shoal/swarm/join-tunnel", Write, Closed)
	NodeConnect     = declare("POST /shoal/nodes/connect", Write, Closed, ClusterState)
	NodeClaim       = declare("POST /shoal/node/claim", Write, Closed)
	TunnelsRotate   = declare("POST /shoal/rotate", Write, Closed, ClusterState)
	ServiceCheck    = declare("POST /shoal/services/check", Write, Closed, ClusterState)
	StackCheck      = declare("POST /shoal/stacks/check", Write, Open, ClusterState)
	PathCheck       = declare("POST /shoal/paths/check", Write, Closed, ClusterState)
	ImageReplicate  = declare("POST /shoal/images/replicate", Write, Closed)
	NetworkUpdate   = declare("POST /shoal/networks/{id}/update", Write, OwnNetwork, ClusterState)
	IngressExtend   = declare("POST /shoal/ingress/subnets", Write, Closed, ClusterState)
	PortForward     = declare("POST /containers/{id}/forward", Write, OwnContainer, Forward)
)

// Shoal's routes for the HTTP proxy.
var (
	HTTPList        = declare("GET /shoal/http", Read, Open, ClusterState, WebUI)
	HTTPCA          = declare("GET /shoal/http/ca", Read, Open, ClusterState)
	HTTPSettings    = declare("GET /shoal/http/settings", Read, Closed, ClusterState)
	HTTPSetup       = declare("POST /shoal/http/settings", Write, Closed, ClusterState)
	HTTPRenew       = declare("POST /shoal/http/renew", Write, Closed, ClusterState)
	HTTPRevocations = declare("GET /shoal/http/revocations", Read, Closed, ClusterState)
	HTTPRevoke      = declare("POST /shoal/http/revoke", Write, Closed, ClusterState)
	HTTPRotateKey   = declare("POST /shoal/http/rotate-key", Write, Closed, ClusterState)
	HTTPRotateCA    = declare("POST /shoal/http/rotate-ca", Write, Closed, ClusterState)
)

// Shoal's routes for floating addresses. The list comes from the nodes, so that it works without quorum.
var (
	AddressList   = declare("GET /shoal/addresses", Read, Open, WebUI)
	AddressCreate = declare("POST /shoal/addresses", Write, Closed, ClusterState)
	AddressMove   = declare("POST /shoal/addresses/{name}/move", Write, Closed, ClusterState)
	AddressRemove = declare("DELETE /shoal/addresses/{name}", Write, Closed, ClusterState)
)

// Shoal's routes for the local volumes of all nodes.
var (
	VolumeCopies         = declare("GET /shoal/volumes", Read, Closed, ClusterState)
	VolumeExport         = declare("GET /shoal/volumes/export", Write, Closed, ClusterState)
	VolumeExportStandby  = declare("GET /shoal/volumes/export/standby", Write, Closed, ClusterState)
	VolumeImport         = declare("POST /shoal/volumes/import", Write, Closed, ClusterState)
	VolumeImportStripped = declare("POST /shoal/volumes/import/stripped", Write, Closed, ClusterState)
	VolumeRelease        = declare("POST /shoal/volumes/release", Write, Closed, ClusterState, WebUI)
	VolumeStandbyList    = declare("GET /shoal/volumes/standbys", Read, Closed, ClusterState, WebUI)
	VolumeStandbySync    = declare("POST /shoal/volumes/standbys/sync", Write, Closed, ClusterState)
	VolumeStandbyRemove  = declare("DELETE /shoal/volumes/standbys/{id}", Write, Closed, ClusterState)
	VolumeMoveList       = declare("GET /shoal/volumes/moves", Read, Closed, ClusterState, WebUI)
	VolumeMoveInspect    = declare("GET /shoal/volumes/moves/{id}", Read, Closed, ClusterState, WebUI)
	VolumeMoveCreate     = declare("POST /shoal/volumes/moves", Write, Closed, ClusterState, WebUI)
	VolumeMoveCancel     = declare("DELETE /shoal/volumes/moves/{id}", Write, Closed, ClusterState, WebUI)
	VolumeFailover       = declare("POST /shoal/volumes/failover", Write, Closed, ClusterState, WebUI)
)

// Shoal's routes for network policy.
var (
	AllowRules   = declare("GET /shoal/allow/rules", Read, Open, ClusterState, WebUI)
	AllowRefused = declare("GET /shoal/allow/refused", Read, Open, ClusterState, WebUI)
	AllowSuggest = declare("GET /shoal/allow/suggest", Read, Open, ClusterState)
	AllowLog     = declare("GET /shoal/allow/log", Read, Closed) // a node's log covers all stacks
)

// Shoal's diagnostic routes. With ?test, ?live, and on Watch, the node sends or captures packets.
var (
	Metrics      = declare("GET /metrics", Read, Closed)
	DataPath     = declare("GET /shoal/datapath", Read, Closed).writesWith("test")
	DNS          = declare("GET /shoal/dns", Read, Closed)
	Drift        = declare("GET /shoal/drift", Read, Closed)
	Elections    = declare("GET /shoal/elections", Read, Closed)
	Endpoints    = declare("GET /shoal/endpoints", Read, Closed)
	Gossip       = declare("GET /shoal/gossip", Read, Closed)
	Healed       = declare("GET /shoal/healed", Read, Closed, WebUI)
	LoadBalancer = declare("GET /shoal/lb", Read, Closed)
	Overlay      = declare("GET /shoal/overlay", Read, Closed)
	TaskStates   = declare("GET /shoal/tasks", Read, Closed)
	Talks        = declare("GET /shoal/talks", Read, Closed, WebUI)
	Top          = declare("GET /shoal/top", Read, Closed)
	Trace        = declare("GET /shoal/trace", Read, Closed, WebUI).writesWith("live")
	TracePart    = declare("GET /shoal/part", Read, Closed)
	TunnelPaths  = declare("GET /shoal/tunnels/paths", Read, Closed, WebUI)
	Tunnels      = declare("GET /shoal/tunnels", Read, Closed)
	Usage        = declare("GET /shoal/usage", Read, Closed, WebUI)
	UsageHistory = declare("GET /shoal/usage/{id}", Read, OwnService, WebUI)
	Watch        = declare("GET /shoal/watch", Write, Closed)
)

// Shoal's routes that address a node by its ID. The routes for single containers exist because managers cannot locate a
// standalone container that uses no overlay network.
var (
	NodeDiskUsage        = onNode(DiskUsage)
	NodeNetworkList      = onNode(NetworkList)
	NodeNetworkRemove    = onNode(NetworkRemove, WebUI)
	NodeContainerList    = onNode(ContainerList)
	NodeContainerInspect = onNode(ContainerInspect)
	NodeContainerLogs    = onNode(ContainerLogs, WebUI)
	NodeContainerStop    = onNode(ContainerStop, WebUI)
	NodeContainerRemove  = onNode(ContainerRemove, WebUI)
	NodeContainerStart   = onNode(ContainerStart, WebUI)
	NodeContainerRestart = onNode(ContainerRestart, WebUI)
	NodeExecCreate       = onNode(ExecCreate)
	NodeImageList        = onNode(ImageList)
	NodeImageRemove      = onNode(ImageRemove, WebUI)
	NodeVolumeList       = onNode(VolumeList)
	NodeVolumeRemove     = onNode(VolumeRemove, WebUI)
)

// Notification targets.
var (
	NotifyList   = declare("GET /shoal/notify", Read, Closed, ClusterState, WebUI)
	NotifyAdd    = declare("POST /shoal/notify", Write, Closed, ClusterState, WebUI)
	NotifyRemove = declare("DELETE /shoal/notify/{name}", Write, Closed, ClusterState, WebUI)
	NotifyMute   = declare("POST /shoal/notify/{name}/mute", Write, Closed, ClusterState, WebUI)
	NotifyTest   = declare("POST /shoal/notify/{name}/test", Write, Closed, ClusterState, WebUI)
)
