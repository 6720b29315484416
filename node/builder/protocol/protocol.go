// Package protocol defines the messages between shoald and shoal-build.
//
// shoald starts shoal-build and writes Start to its standard input as JSON. shoal-build listens on BuilderSocket and
// writes Ready to its standard output. It exits when its standard input is closed, so it never outlives shoald for
// long.
package protocol

// Version rises with each change of this package that the other program must know of.
const Version = 1

// Start tells shoal-build about its node.
type Start struct {
	Version int
	// StateDir has the records of the build cache. ExecDir has the sockets and the files of running steps. Both exist,
	// and belong to builds alone.
	StateDir, ExecDir string
	// Containerd is the path of containerd's socket. Namespace and Snapshotter are where the node has its images.
	Containerd, Namespace, Snapshotter string
	// CgroupParent is the cgroup below which RUN steps have theirs.
	CgroupParent string
	// AppArmor is set if the kernel confines containers with it.
	AppArmor bool
	// HostGateway is the address at which RUN steps reach the node.
	HostGateway string
}

// Ready is the line that shoal-build writes once it listens.
const Ready = "ready\n"

// The unix sockets in Start.ExecDir. Both speak HTTP.
const (
	// BuilderSocket is shoal-build's. It has the routes of Docker's API for building, without a version, and UsagePath.
	BuilderSocket = "builder.sock"
	// NodeSocket is shoald's. It has the other paths below.
	NodeSocket = "node.sock"
)

// The paths on the sockets.
const (
	// UsagePath answers GET with the records of the build cache, as Docker's API has them.
	UsagePath = "/usage"
	// RegistriesPath answers GET with Registries.
	RegistriesPath = "/registries"
	// NetworkPath and HostNetworkPath answer POST with a Network. The answer does not end: the node takes the network
	// away when shoal-build closes the connection, which it also does by dying.
	NetworkPath     = "/network"
	HostNetworkPath = "/network/host"
	// ImagesPath takes an Image by POST.
	ImagesPath = "/images"
)

// Registries are the node's present settings of registries.
type Registries struct {
	// Mirrors are URLs that are asked for Docker's own images before their registry is.
	Mirrors []string
	// Insecure are the registries whose certificate is not verified and that may answer without TLS: as host, host:port
	// or prefix of addresses.
	Insecure []string
}

// Network is the network of one RUN step.
type Network struct {
	// Namespace is the path of a network namespace, "" for the node's own.
	Namespace string
	// ResolvConf is the path of the step's /etc/resolv.conf.
	ResolvConf string
}

// Image is an image that a build has added to the node.
type Image struct {
	// Digest is that of its manifest or index.
	Digest string
	// Names are its tags in full, such as docker.io/library/web:1.
	Names []string
}
