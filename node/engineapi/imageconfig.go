package engineapi

import (
	"cmp"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/storage"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

// inspectedImage is an image as clients see it. Docker has left out several fields: ContainerConfig with API 1.45,
// VirtualSize with 1.44, and with 1.52 those that say nothing. Here they stay, whatever the version: docker-compose 1
// reads the image's volumes in ContainerConfig whenever it makes a container anew, and scripts read all of them.
type inspectedImage struct {
	image.InspectResponse
	Config, ContainerConfig                *imageConfig
	Parent, Comment, DockerVersion, Author string
	VirtualSize                            int64
	GraphDriver                            storage.DriverData
}

// imageConfig is what an image says about its containers, with the fields that Docker always sends.
type imageConfig struct {
	dockerspec.DockerOCIImageConfig
	Hostname, Domainname, User, Image, WorkingDir string
	AttachStdin, AttachStdout, AttachStderr       bool
	Tty, OpenStdin, StdinOnce                     bool
	Env, Cmd, Entrypoint, OnBuild                 []string
	Volumes                                       map[string]struct{}
	Labels                                        map[string]string
}

// inspectedImageOf describes an image with all its names.
func inspectedImageOf(i runtime.Image, names image.Summary) inspectedImage {
	cfg := imageConfigOf(i)
	out := inspectedImage{
		InspectResponse: image.InspectResponse{
			ID: i.ID, RepoTags: names.RepoTags, RepoDigests: names.RepoDigests,
			Created: i.Created.Format(time.RFC3339Nano), Size: i.Size, Descriptor: &i.Target,
			Architecture: cmp.Or(i.Platform.Architecture, goArch), Variant: i.Platform.Variant,
			Os: cmp.Or(i.Platform.OS, goOS), RootFS: image.RootFS{Type: "layers"},
		},
		Config: cfg, ContainerConfig: cfg, Comment: i.Comment, Author: i.Author, VirtualSize: i.Size,
		Parent: i.Parent, GraphDriver: storage.DriverData{Name: graphDriver, Data: map[string]string{}},
	}
	for _, layer := range i.Layers {
		out.RootFS.Layers = append(out.RootFS.Layers, layer.DiffID)
	}
	return out
}

// imageConfigOf returns what the image says about its containers.
func imageConfigOf(i runtime.Image) *imageConfig {
	return &imageConfig{
		DockerOCIImageConfig: dockerspec.DockerOCIImageConfig{
			ImageConfig: ocispec.ImageConfig{StopSignal: i.StopSignal, ExposedPorts: setOf(i.ExposedPorts)},
			DockerOCIImageConfigExt: dockerspec.DockerOCIImageConfigExt{
				Healthcheck: i.Healthcheck, Shell: i.Shell,
			},
		},
		User: i.User, Env: i.Env, Entrypoint: i.Entrypoint, Cmd: i.Cmd, WorkingDir: i.WorkingDir, Labels: i.Labels,
		Volumes: setOf(i.Volumes), OnBuild: i.OnBuild,
	}
}

// setOf returns the set of the names, nil if there are none.
func setOf(names []string) map[string]struct{} {
	if len(names) == 0 {
		return nil
	}
	set := make(map[string]struct{}, len(names))
	for _, n := range names {
		set[n] = struct{}{}
	}
	return set
}

// imageSummary is an image in a list. Docker left VirtualSize out with API 1.44.
type imageSummary struct {
	image.Summary
	VirtualSize int64
}

// emptyNames is the first API version whose clients understand an image without any name. Older ones, and docker images
// among them, leave it out unless its names are <none>.
var emptyNames = wire.Version{Major: 1, Minor: 43}

// summariesFor returns the images as clients of an API version read them.
func summariesFor(v wire.Version, images []image.Summary) []imageSummary {
	out := make([]imageSummary, len(images))
	for n, s := range images {
		if v.Less(emptyNames) && len(s.RepoTags)+len(s.RepoDigests) == 0 {
			s.RepoTags, s.RepoDigests = []string{"<none>:<none>"}, []string{"<none>@<none>"}
		}
		out[n] = imageSummary{s, s.Size}
	}
	return out
}
