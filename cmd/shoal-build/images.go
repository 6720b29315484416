package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/distribution/reference"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/exporter"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/session"

	"shoal/node/builder/protocol"
	"shoal/node/runtime/imagenames"
)

// mobyExporter is the exporter that Docker's clients ask for. It is BuildKit's for images, with the node's defaults.
const mobyExporter = "moby"

// Exporter implements worker.Worker.
func (w *nodeWorker) Exporter(name string, sm *session.Manager) (exporter.Exporter, error) {
	if name != mobyExporter && name != client.ExporterImage {
		return w.Worker.Exporter(name, sm)
	}
	plain, err := w.Worker.Exporter(client.ExporterImage, sm)
	return imageExporter{plain, w.node}, err
}

type imageExporter struct {
	exporter.Exporter
	node *node
}

func (x imageExporter) Resolve(ctx context.Context, id int, asked map[string]string) (
	exporter.ExporterInstance, error) {
	attrs := map[string]string{
		string(exptypes.OptKeyUnpack): "true",
		// As node/runtime/containerd names an image without a tag.
		string(exptypes.OptKeyDanglingPrefix):    "untagged",
		string(exptypes.OptKeyDanglingEmptyOnly): "true",
		// buildx asks for a record of every build, which differs each time. It becomes part of the image only if a user
		// asks for it (--provenance). So the same files make the same image, and a service is not updated for nothing.
		string(exptypes.OptKeyForceInlineAttestations): "false",
	}
	maps.Copy(attrs, asked)
	names, err := fullNames(strings.Split(asked[string(exptypes.OptKeyName)], ","))
	if err != nil {
		return nil, err
	}
	attrs[string(exptypes.OptKeyName)] = strings.Join(names, ",")
	if isSet(attrs, exptypes.OptKeyPushByDigest, false) {
		// Such a name is a repository, and tags nothing.
		attrs[string(exptypes.OptKeyName)] = asked[string(exptypes.OptKeyName)]
		attrs[string(exptypes.OptKeyStore)] = "false"
	}
	plain, err := x.Exporter.Resolve(ctx, id, attrs)
	if err != nil || !isSet(attrs, exptypes.OptKeyStore, true) {
		return plain, err
	}
	return &imageExport{plain, x.node, names, isSet(attrs, exptypes.OptKeyPush, false)}, nil
}

// isSet reads an option of the exporter, for which an empty value is true.
func isSet(attrs map[string]string, key exptypes.ImageExporterOptKey, byDefault bool) bool {
	text, given := attrs[string(key)]
	if !given {
		return byDefault
	}
	value, _ := strconv.ParseBool(text) // the exporter refuses what is no truth value
	return value || text == ""
}

// fullNames returns tags as containerd has them, such as docker.io/library/web:latest for web.
func fullNames(tags []string) (names []string, err error) {
	for _, tag := range tags {
		if tag == "" {
			continue
		}
		named, err := reference.ParseNormalizedNamed(tag)
		if err != nil {
			return nil, fmt.Errorf("invalid tag %q: %w", tag, err)
		}
		if _, pinned := named.(reference.Digested); pinned {
			return nil, fmt.Errorf("invalid tag %q: a tag cannot contain a digest", tag)
		}
		names = append(names, reference.TagNameOnly(named).String())
	}
	return names, nil
}

// imageExport adds an image to the node, and tells shoald of it.
type imageExport struct {
	exporter.ExporterInstance
	node   *node
	names  []string
	pushed bool
}

func (x *imageExport) Export(ctx context.Context, src *exporter.Source, info exporter.ExportBuildInfo) (
	map[string]string, exporter.FinalizeFunc, exporter.DescriptorReference, error) {
	result, finalize, held, err := x.ExporterInstance.Export(ctx, src, info)
	if err != nil {
		return nil, nil, nil, err
	}
	built := protocol.Image{Digest: result[exptypes.ExporterImageDigestKey], Names: x.names}
	if err := x.node.call(ctx, http.MethodPost, protocol.ImagesPath, built, nil); err != nil {
		_ = held.Release() // a lease that is left goes with the next start
		return nil, nil, nil, fmt.Errorf("add the image to the node: %w", err)
	}
	// Clients take this for the image's id, which on a node is the digest of its configuration. Compose would otherwise
	// find that the image of a container has changed. Those who push need the digest that the registry has.
	if id := result[exptypes.ExporterImageConfigDigestKey]; id != "" && !x.pushed {
		result[exptypes.ExporterImageDigestKey] = id
	}
	return result, finalize, held, nil
}

// nodeImages is containerd's store of images with the node's rule for moving a tag.
type nodeImages struct{ images.Store }

// Update implements images.Store. BuildKit tries it before Create.
func (s nodeImages) Update(ctx context.Context, next images.Image, fields ...string) (images.Image, error) {
	if err := imagenames.KeepPrevious(ctx, s.Store, next); err != nil {
		return images.Image{}, err
	}
	return s.Store.Update(ctx, next, fields...)
}
