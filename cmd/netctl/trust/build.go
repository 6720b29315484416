package trust

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command/image/build"
	"github.com/moby/go-archive/compression"
	"github.com/moby/moby/client"
)

// maxDockerfileSize equals the limit of BuildKit.
const maxDockerfileSize = 16 << 20

// fromLine matches a FROM instruction up to its image, the image, and the stage's name. If a line continuation precedes
// or splits the image, the image contains the escape character, and is rejected as invalid.
var fromLine = regexp.MustCompile(`(?i)^([\s\v\pZ\x{feff}]*FROM(?:[\s\v]+--\S+)*)` +
	"([\\s\\v]+\\S+|[\\\\`])" + `(?:\s+AS\s+(\S+))?`)

// ImageBuild implements client.APIClient. It replaces the tags in the Dockerfile's FROM instructions while it uploads
// the context. A failed verification aborts the upload, so the build does not start.
func (c *Client) ImageBuild(ctx context.Context, archive io.Reader, options client.ImageBuildOptions,
) (client.ImageBuildResult, error) {
	reader, writer := io.Pipe()
	done := make(chan error, 1)
	go func() {
		err := c.rewriteContext(ctx, writer, archive, cmp.Or(options.Dockerfile, "Dockerfile"))
		done <- err
		writer.CloseWithError(err)
	}()
	var body io.ReadCloser = reader
	if c.Compress {
		var err error
		if body, err = build.Compress(reader); err != nil {
			return client.ImageBuildResult{}, err
		}
	}
	result, err := c.APIClient.ImageBuild(ctx, body, options)
	body.Close()
	reader.Close()
	if cause := <-done; cause != nil && (err == nil || !errors.Is(cause, io.ErrClosedPipe)) {
		return client.ImageBuildResult{}, cause
	}
	return result, err
}

// TagBaseImages points the node's tags to the base images of a finished build. It omits an image that only the build
// cache contains.
func (c *Client) TagBaseImages(ctx context.Context) error {
	for _, image := range c.bases {
		if err := c.tag(ctx, image); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

func (c *Client) rewriteContext(ctx context.Context, to io.Writer, archive io.Reader, dockerfile string) error {
	plain, err := compression.DecompressStream(archive)
	if err != nil {
		return err
	}
	defer plain.Close()
	in, out, verified := tar.NewReader(plain), tar.NewWriter(to), false
	for {
		header, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		var content io.Reader = in
		if path.Join("/", header.Name) == path.Join("/", dockerfile) {
			if verified = header.Typeflag == tar.TypeReg && header.Size <= maxDockerfileSize; !verified {
				break
			}
			text, err := c.rewriteDockerfile(ctx, in)
			if err != nil {
				return err
			}
			content, header.Size = strings.NewReader(text), int64(len(text))
		}
		if err := out.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(out, content); err != nil {
			return err
		}
	}
	if !verified {
		return fmt.Errorf("cannot verify the base images, because %s is not a regular file of at most 16 MiB in the "+
			"build context: select the Dockerfile with --file", dockerfile)
	}
	if _, err := io.Copy(io.Discard, plain); err != nil { // docker/cli prints the context's size at its end
		return err
	}
	return out.Close()
}

func (c *Client) rewriteDockerfile(ctx context.Context, dockerfile io.Reader) (string, error) {
	text, err := io.ReadAll(dockerfile)
	if err != nil {
		return "", err
	}
	var result strings.Builder
	stages := map[string]bool{"scratch": true}
	for line := range strings.Lines(string(text)) {
		if match := fromLine.FindStringSubmatch(line); match != nil {
			if base := strings.TrimSpace(match[2]); !stages[strings.ToLower(base)] && needsSignature(base) {
				image, err := c.Verify(ctx, base)
				if err != nil {
					return "", err
				}
				c.bases = append(c.bases, image)
				line = match[1] + " " + image.pinned() + line[len(match[1]+match[2]):]
			}
			stages[strings.ToLower(match[3])] = true
		}
		result.WriteString(line)
	}
	return result.String(), nil
}
