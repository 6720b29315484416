// Package runtime defines the interface through which a node manages images and containers and receives their exits and
// output. Package containerd implements the interface. Package fake implements it for tests and rejects the same
// requests.
//
// A runtime never configures networks. Each container receives the path of a network namespace that is ready to use.
package runtime

import (
	"context"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Runtime runs containers. Every method is idempotent unless its comment says otherwise, and names the container or
// image in its errors. ErrNotFound and ErrAlreadyExists (package errdefs of containerd) are wrapped where they apply.
type Runtime interface {
	Content
	Plugins
	Processes
	FileSystems

	// Version returns the runtime's name and version, for docker info.
	Version(ctx context.Context) (string, error)
	// AppArmorProfile returns the name of the profile that containers have, "" on a node without AppArmor.
	AppArmorProfile() string

	// EnsureImage returns an image and pulls it first if necessary. It uses the local image if the reference is
	// pinned or the registry cannot be reached. auth is the value of the registry auth header (base64url JSON) or "".
	EnsureImage(ctx context.Context, ref, auth string) (Image, error)
	Images(ctx context.Context) ([]Image, error)
	Image(ctx context.Context, ref string) (Image, error)
	RemoveImage(ctx context.Context, ref string) error
	// Pull pulls an image from its registry. progress gets JSON lines in the format of docker pull, but none
	// before the registry has found the image: until the first line the API can answer an error with its status.
	// WithPlatform selects the platform.
	Pull(ctx context.Context, ref, auth string, progress io.Writer) (Image, error)
	// Resolve asks the registry of an image for its digest and platforms. auth is as in EnsureImage.
	Resolve(ctx context.Context, ref, auth string) (registry.DistributionInspect, error)
	// TagDigest returns the digest of a tag in its registry, with a HEAD request if possible. For a multi-platform
	// image, it returns the digest of the index. The error for a rate limit is an *api.RateLimitError.
	TagDigest(ctx context.Context, tag, auth string) (string, error)
	// Manifests downloads the entries of an image's index, or describes its only manifest. Errors are as in TagDigest.
	Manifests(ctx context.Context, ref, auth string) ([]ocispec.Descriptor, error)
	// RegistryVolumes returns Image.Volumes of an image in its registry, and downloads no layer.
	RegistryVolumes(ctx context.Context, ref, auth string) ([]string, error)
	// Login checks credentials with a registry. It returns the token that the registry gives in exchange for the
	// password, "" if it gives none.
	Login(ctx context.Context, config registry.AuthConfig) (token string, err error)
	// Load imports a docker-archive or OCI tar stream and returns the names of its images.
	Load(ctx context.Context, tar io.Reader) ([]string, error)
	Tag(ctx context.Context, ref, newRef string) error
	// Save writes images to w as one archive that Load accepts. An image that refs names by its id has no name there.
	Save(ctx context.Context, refs []string, w io.Writer) error
	// Push sends the image with a name to the registry of that name. progress gets JSON lines in the format of docker
	// push. auth is as in EnsureImage.
	Push(ctx context.Context, ref, auth string, progress io.Writer) error
	// History returns the steps by which an image was made, the newest first.
	History(ctx context.Context, ref string) ([]Step, error)
	// CopyFromImage copies the directory at path of an image that is present into dir, a directory of the node, with
	// owners and modes. dir itself gets the owner and mode of the one at path. If the image has nothing there,
	// CopyFromImage does nothing.
	CopyFromImage(ctx context.Context, ref, path, dir string) error
	// ImageUser returns the IDs with which a container of an image that is present would run as USER[:GROUP].
	ImageUser(ctx context.Context, ref, user string) (uid, gid int, err error)

	// Create makes the container without starting it.
	Create(ctx context.Context, c Container) error
	// Spec returns the specification of a container, with everything that its image added. Files have no Data.
	Spec(ctx context.Context, id string) (Container, error)
	// Start starts the container and returns the pid of its first process.
	Start(ctx context.Context, id string) (pid int, err error)
	// Stop sends a signal, "" for the container's own stop signal, waits for at most grace, then kills the container.
	Stop(ctx context.Context, id, signal string, grace time.Duration) error
	Kill(ctx context.Context, id, signal string) error
	// Remove deletes the container and its file system. It kills a running one. The log stays: it belongs to whoever
	// chose its path.
	Remove(ctx context.Context, id string) error
	// MarkLost sets Status.Lost of an exited container.
	MarkLost(ctx context.Context, id string) error
	// Restore adds a container without files, of which an earlier version of Shoal has kept the status elsewhere. It
	// does nothing if the container is there.
	Restore(ctx context.Context, s Status) error
	List(ctx context.Context) ([]Status, error)
	Get(ctx context.Context, id string) (Status, error)
	// Rename gives a container another name. The caller sees to it that nobody else has it.
	Rename(ctx context.Context, id, name string) error
	// Wait returns when the container has exited.
	Wait(ctx context.Context, id string) (Status, error)

	// Attach connects to the streams of a container. The output starts now if the container runs, otherwise with the
	// first byte of its next start. A client that stays attached but does not read blocks the container.
	Attach(ctx context.Context, id string) (Attached, error)
	// EndWaiting ends the connections of clients that have attached to a container which will not start now.
	EndWaiting(id string)
	// Resize sets the size of a running container's terminal, in characters.
	Resize(ctx context.Context, id string, width, height uint32) error
	// Recreate gives a container that does not run the specification c and the state created. The container keeps its
	// file system, and gets a new one if it has none.
	Recreate(ctx context.Context, c Container) error
}

// Attached is a connection to a container's streams. One goroutine may read while another writes.
type Attached interface {
	// Next waits for output. It returns io.EOF after the last output, and if the container will not run.
	Next() (OutputStream, []byte, error)
	// Write sends input to the container; it waits until the container runs. It fails if the container has no open
	// standard input.
	Write(p []byte) (int, error)
	// CloseStdin closes the container's standard input for good. The container still reads what was written before.
	CloseStdin(ctx context.Context) error
	// Close closes the connection and ends pending calls of Next and Write. The container keeps running.
	Close() error
}

// OutputStream is one of the two output streams of a process.
type OutputStream byte

// The output streams. A container with a terminal writes to Stdout only.
const (
	Stdout OutputStream = iota + 1
	Stderr
)

// Image is an image that is present.
type Image struct {
	Name   string // normalised: docker.io/shoal/whoami:latest
	ID     string // sha256:… of the config
	Digest string // sha256:… of the manifest
	// Target describes the manifest, or the index of an image for several platforms. Platform is that of this node.
	Target   ocispec.Descriptor
	Platform ocispec.Platform
	Size     int64 // bytes
	// Parent is the id of the image from which Derive made this image on this node, or "".
	Parent string `json:",omitempty"`
	// Layers are the layers of the image, the lowest first.
	Layers []Layer
	// Private is set if the image was pulled with credentials.
	Private bool
	// Pulled is set if the image came under this name from a registry, or by its digest from other nodes. It is not set
	// for what may exist nowhere else: an image that was loaded, built, committed or tagged here.
	Pulled bool
	// LastUsed is when the image got this name, or was last given to MarkUsed.
	LastUsed time.Time
	// Created is zero for an image without a date.
	Created              time.Time
	Author, Comment      string
	Env, Cmd, Entrypoint []string
	User, WorkingDir     string
	StopSignal           string
	// ExposedPorts are like "80/tcp".
	ExposedPorts []string
	// Volumes are the paths that the image declares as volumes.
	Volumes []string
	Labels  map[string]string
	// Healthcheck is the image's HEALTHCHECK, nil without one. Shell runs its commands; if it is empty, /bin/sh -c
	// does.
	Healthcheck *container.HealthConfig
	Shell       []string
	// OnBuild are the instructions for builds that begin with the image.
	OnBuild []string
}

// Ports returns the ports that the image exposes.
func (i *Image) Ports() (ports []network.Port) {
	for _, text := range i.ExposedPorts {
		if p, err := network.ParsePort(text); err == nil && !slices.Contains(ports, p) {
			ports = append(ports, p)
		}
	}
	return ports
}

// Layer is one layer of an image.
type Layer struct {
	DiffID string // sha256:… of its content, uncompressed
	Size   int64  // bytes, as it was fetched
}

// Step is a step by which an image was made, such as a line of a Dockerfile.
type Step struct {
	Created            time.Time
	CreatedBy, Comment string
	Size               int64 // bytes of its layer, 0 without one
}

// Status is the current status of a container.
type Status struct {
	ID, Name, Image string
	// ImageID is sha256:… of the image's config, "" for a container that a version of Shoal before 0.2 created.
	ImageID string
	// Command is the whole command, with what the image adds.
	Command                          []string
	Labels                           map[string]string
	State                            State
	PID                              int
	ExitCode                         int
	OOMKilled                        bool
	CreatedAt, StartedAt, FinishedAt time.Time
	LogPath                          string
	// Lost is set if the container ended because its node was shut down, or together with its shim, as in a power
	// failure. Its exit code then says nothing about the application.
	Lost bool `json:",omitempty"`
	// Paused is set while a running container is paused.
	Paused bool
	// NoFiles is set if the container's file system is gone. Earlier releases removed those of ended tasks.
	NoFiles bool
	// TTY and OpenStdin are those of the specification.
	TTY, OpenStdin bool
	// Mounts are those of the specification. The caller must not change them.
	Mounts []Mount
}

// State is the stage of a container's life.
type State string

// The states.
const (
	Created State = "created"
	Running State = "running"
	Exited  State = "exited"
)

// EventAttributes returns the attributes of an event of the container, as in Docker: its labels, name and image, and
// in more what only this event has. All events of a container get them from here, so that one filter finds them all.
func (s Status) EventAttributes(more map[string]string) map[string]string {
	out := make(map[string]string, len(s.Labels)+len(more)+2)
	maps.Copy(out, s.Labels)
	out["name"], out["image"] = s.Name, FamiliarRef(s.Image)
	maps.Copy(out, more)
	return out
}
