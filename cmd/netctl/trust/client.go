package trust

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/jsonmessage"
	"github.com/opencontainers/go-digest"
)

// Client is the API client of one command with content trust. It replaces tags with their signed digests in pulls,
// containers and builds, and signs pushes. It prints the progress of pulls and pushes itself, because it must act after
// they end, and returns their streams empty. It is not safe for concurrent use.
type Client struct {
	client.APIClient
	// Compress makes ImageBuild compress the context again after it has changed the Dockerfile.
	Compress bool

	docker   command.Cli
	progress *streams.Out
	// signed caches the tags of each repository, so that a command pulls and runs the same digest.
	signed map[string]map[string]digest.Digest
	// bases lists the verified base images of a build.
	bases []Image
}

// NewClient wraps docker's API client.
func NewClient(docker command.Cli, progress *streams.Out) *Client {
	return &Client{
		APIClient: docker.Client(), docker: docker, progress: progress, signed: map[string]map[string]digest.Digest{},
	}
}

// Image is a signed tag.
type Image struct {
	name, tag string
	digest    digest.Digest
}

// String returns NAME:TAG@DIGEST.
func (i Image) String() string { return i.tagged() + "@" + i.digest.String() }

func (i Image) tagged() string { return i.name + ":" + i.tag }
func (i Image) pinned() string { return i.name + "@" + i.digest.String() }

// HasDigest reports whether an image is specified with a digest or by its full ID.
func HasDigest(image string) bool {
	ref, err := reference.ParseAnyReference(image)
	_, found := ref.(reference.Digested)
	return err == nil && found
}

// needsSignature reports whether an image has a tag or the default tag. As in Docker, the signed digest of a tag
// replaces a digest that follows the tag.
func needsSignature(image string) bool {
	ref, _ := reference.ParseAnyReference(image) // Verify rejects an invalid reference
	_, tagged := ref.(reference.Tagged)
	return tagged || !HasDigest(image)
}

// Verify returns the signed digest of an image's tag, or of the tag latest.
func (c *Client) Verify(ctx context.Context, image string) (Image, error) {
	images, err := c.verify(ctx, image, false)
	if err != nil {
		return Image{}, err
	}
	return images[0], nil
}

// verify returns the image's signed tag, or all signed tags of its repository. It never returns an empty list.
func (c *Client) verify(ctx context.Context, image string, all bool) (images []Image, err error) {
	ref, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, fmt.Errorf("verify the signature of %s: %w", image, err)
	}
	name := reference.FamiliarName(ref)
	if c.signed[name] == nil {
		if c.signed[name], err = signedTags(ctx, c.docker, ref); err != nil {
			return nil, fmt.Errorf("cannot verify the signature of %s: %w", image, withAdvice(err,
				"check that the image is signed, and that DOCKER_CONTENT_TRUST_SERVER selects its Notary server"))
		}
	}
	tagged, hasTag := reference.TagNameOnly(ref).(reference.Tagged)
	for _, tag := range slices.Sorted(maps.Keys(c.signed[name])) {
		if all || hasTag && tag == tagged.Tag() {
			images = append(images, Image{name, tag, c.signed[name][tag]})
		}
	}
	if len(images) == 0 {
		return nil, fmt.Errorf("no valid trust data for %s: use a signed tag, or sign the tag by pushing it with "+
			"DOCKER_CONTENT_TRUST=1", image)
	}
	return images, nil
}

// ContainerCreate implements client.APIClient.
func (c *Client) ContainerCreate(ctx context.Context, options client.ContainerCreateOptions,
) (client.ContainerCreateResult, error) {
	if needsSignature(options.Config.Image) {
		image, err := c.Verify(ctx, options.Config.Image)
		if err != nil {
			return client.ContainerCreateResult{}, err
		}
		options.Config = new(*options.Config) // the caller pulls a missing image by its original name
		options.Config.Image = image.pinned()
	}
	return c.APIClient.ContainerCreate(ctx, options)
}

// ImagePull implements client.APIClient. It pulls each signed digest, and points the node's tag to it.
func (c *Client) ImagePull(ctx context.Context, name string, options client.ImagePullOptions,
) (stream client.ImagePullResponse, err error) {
	if !needsSignature(name) {
		return c.APIClient.ImagePull(ctx, name, options)
	}
	images, err := c.verify(ctx, name, options.All)
	if err != nil {
		return nil, err
	}
	options.All = false
	for i, image := range images {
		fmt.Fprintf(c.progress, "Pull (%d of %d): %s\n", i+1, len(images), image)
		if stream, err = c.APIClient.ImagePull(ctx, image.pinned(), options); err != nil {
			return nil, err
		}
		if err := c.display(stream, nil); err != nil {
			return nil, err
		}
		if err := c.tag(ctx, image); err != nil {
			return nil, err
		}
	}
	return stream, nil
}

func (c *Client) tag(ctx context.Context, image Image) error {
	_, err := c.ImageTag(ctx, client.ImageTagOptions{Source: image.pinned(), Target: image.tagged()})
	if err == nil {
		fmt.Fprintf(c.docker.Err(), "Tagging %s as %s\n", image.pinned(), image.tagged())
	}
	return err
}

// ImagePush implements client.APIClient. It signs the digest that the daemon reports, and never one from the registry.
func (c *Client) ImagePush(ctx context.Context, name string, options client.ImagePushOptions,
) (client.ImagePushResponse, error) {
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, err
	}
	stream, err := c.APIClient.ImagePush(ctx, name, options)
	if err != nil {
		return nil, err
	}
	image, hasTag := ref.(reference.NamedTagged)
	if !hasTag {
		fmt.Fprintln(c.docker.Err(), "No tag specified, skipping trust metadata push")
		return stream, nil
	}
	var pushed struct {
		Digest digest.Digest
		Size   int64
	}
	// Other auxiliary messages lack these fields, and sign rejects a missing digest.
	if err := c.display(stream, func(m jsonstream.Message) { _ = json.Unmarshal(*m.Aux, &pushed) }); err != nil {
		return nil, err
	}
	fmt.Fprintln(c.progress, "Signing and pushing trust metadata")
	if err := sign(ctx, c.docker, image, pushed.Digest, pushed.Size); err != nil {
		return nil, fmt.Errorf("pushed %s, but failed to sign it: %w", image,
			withAdvice(err, "correct this, and push the tag again"))
	}
	fmt.Fprintln(c.progress, "Successfully signed", image)
	return stream, nil
}

// display prints a stream to its end, which also releases the stream's connection.
func (c *Client) display(stream io.Reader, aux func(jsonstream.Message)) error {
	return jsonmessage.DisplayJSONMessagesStream(stream, c.progress, c.progress.FD(), c.progress.IsTerminal(), aux)
}
