package labels

// Socket gives tasks that mount the Docker socket Shoal's socket, even if dockerd also runs on the node.
// Values: `own`
// Default: dockerd's socket if dockerd runs on the node, otherwise Shoal's socket
const Socket = "shoal.socket"

// OwnSocket is the only value of Socket.
const OwnSocket = "own"

var socketTopic = topic{"Docker socket", "[Integrations](../guides/integrations.md)", []Label{
	// Socket requires an admin, because the socket gives full access to the API.
	{Name: Socket, On: Service, Since: 2, spell: keyword, parse: oneOf(OwnSocket)},
}}

// Remote controls whether managers can read logs and access containers, for example with `docker exec`, from
// another node. `off` on the service or on the node denies the access.
// Values: `on`, `off`
// Default: `on`
const Remote = "shoal.remote"

var remoteTopic = topic{"Remote logs and exec", "[Logs](../guides/logs.md)", []Label{
	{Name: Remote, On: Service | Node, Since: anyVersion, Deployer: true, spell: onOff, parse: oneOf(On, Off)},
}}
