package adopt

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/docker/api/types/image"
	"github.com/docker/docker/pkg/jsonmessage"
)

// documentMax bounds one JSON file of an image's archive, and documentsMax all of them, in bytes.
const documentMax, documentsMax = 8 << 20, 64 << 20

// withoutName returns the name of the image that lacks some files of another one.
func withoutName(id string, deleted []string) string {
	return ownImages + short(digestOf([]byte(id+"\x00"+strings.Join(deleted, "\x00"))))
}

func digestOf(content []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(content)) }

// copyImage gives the other daemon an image under a name, unless it has that name. The image lacks the deleted files:
// the API can add files to a container, but only a layer can take some away.
func (a *applier) copyImage(ctx context.Context, id, name string, deleted []string) error {
	if _, err := a.to.ImageInspect(ctx, name); !errdefs.IsNotFound(err) {
		return err
	}
	if _, err := a.to.ImageInspect(ctx, id); err == nil && len(deleted) == 0 {
		return a.to.ImageTag(ctx, id, name)
	}
	a.tell("copying image %s", name)
	saved, err := a.from.ImageSave(ctx, []string{id})
	if err != nil {
		return err
	}
	defer saved.Close()
	return pipe(func(w io.Writer) error { return rewriteImage(w, saved, tagOf(name), deleted) },
		func(r io.Reader) error {
			answer, err := a.to.ImageLoad(ctx, r)
			if err != nil {
				return err
			}
			return awaitMessages(answer.Body)
		})
}

// awaitMessages reads a daemon's progress to its end, and returns the error in it.
func awaitMessages(body io.ReadCloser) error {
	defer body.Close()
	return jsonmessage.DisplayJSONMessagesStream(body, io.Discard, 0, false, nil)
}

// pipe lets read read what write writes. The writer's error comes first, because the reader's follows from it.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(w)
		w.CloseWithError(err)
		written <- err
	}()
	err := read(r)
	r.Close()
	if first := <-written; first != nil && (err == nil || !errors.Is(first, io.ErrClosedPipe)) {
		return first
	}
	return err
}

// rewriteImage copies the archive of docker save for one image. It gives the image a name, and a layer that deletes
// files, if there are any. It leaves out the index of OCI, which would describe the old image.
func rewriteImage(w io.Writer, saved io.Reader, name string, deleted []string) error {
	out := tar.NewWriter(w)
	documents, err := copyBlobs(out, tar.NewReader(saved))
	if err != nil {
		return fmt.Errorf("copy the image's archive: %w", err)
	}
	var manifests []map[string]any
	if err := json.Unmarshal(documents["manifest.json"], &manifests); err != nil || len(manifests) == 0 ||
		manifests[0] == nil {
		return errors.New("the image's archive has no manifest.json that names an image")
	}
	manifest := manifests[0]
	manifest["RepoTags"] = []string{name}
	delete(manifest, "Parent") // which is not in the archive
	if len(deleted) > 0 {
		configFile, _ := manifest["Config"].(string)
		layers, _ := manifest["Layers"].([]any)
		layer, err := whiteouts(deleted)
		if err != nil {
			return err
		}
		config, err := withLayer(documents[configFile], digestOf(layer))
		if err != nil {
			return err
		}
		manifest["Config"], manifest["Layers"] = "adopted.json", append(layers, "adopted.tar")
		if err := errors.Join(addFile(out, "adopted.tar", layer), addFile(out, "adopted.json", config)); err != nil {
			return err
		}
	}
	text, err := json.Marshal(manifests[:1])
	return errors.Join(err, addFile(out, "manifest.json", text), out.Close())
}

// copyBlobs copies all but the tables of contents, and returns the files that have JSON.
func copyBlobs(out *tar.Writer, in *tar.Reader) (map[string][]byte, error) {
	documents, size := map[string][]byte{}, 0
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, err
		}
		begin, err := io.ReadAll(io.LimitReader(in, documentMax))
		if err != nil {
			return nil, err
		}
		if json.Valid(begin) {
			if size += len(begin) + len(h.Name); size > documentsMax {
				return nil, fmt.Errorf("it has more than %d bytes of JSON", documentsMax)
			}
			documents[h.Name] = begin
		}
		switch h.Name {
		case "manifest.json", "index.json", "oci-layout", "repositories":
			continue
		}
		if err := out.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := io.Copy(out, io.MultiReader(bytes.NewReader(begin), in)); err != nil {
			return nil, err
		}
	}
}

func addFile(out *tar.Writer, name string, content []byte) error {
	if err := out.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := out.Write(content)
	return err
}

// whiteouts returns a layer that deletes files. Their directories count as changed in the container, so they get their
// owners and modes with its files.
func whiteouts(deleted []string) ([]byte, error) {
	var layer bytes.Buffer
	out := tar.NewWriter(&layer)
	for _, file := range deleted {
		dir, name := path.Split(strings.TrimPrefix(file, "/"))
		if err := addFile(out, dir+".wh."+name, nil); err != nil {
			return nil, err
		}
	}
	err := out.Close()
	return layer.Bytes(), err
}

// withLayer adds a layer to an image's configuration, and keeps all fields that it does not know.
func withLayer(config []byte, digest string) ([]byte, error) {
	var fields map[string]any
	decoder := json.NewDecoder(bytes.NewReader(config))
	decoder.UseNumber()
	err := decoder.Decode(&fields)
	rootfs, is := fields["rootfs"].(map[string]any)
	if err != nil || !is {
		return nil, errors.New("the image's archive has no configuration that names its layers")
	}
	layers, _ := rootfs["diff_ids"].([]any)
	rootfs["diff_ids"] = append(layers, digest)
	if history, has := fields["history"].([]any); has {
		fields["history"] = append(history, map[string]any{"created": fields["created"],
			"created_by": "netctl adopt", "comment": "the files that the container had deleted"})
	}
	return json.Marshal(fields)
}

// holderImage has no files, so that a container of it cannot start.
const holderImage = ownImages + "empty"

func (a *applier) makeHolderImage(ctx context.Context) error {
	if _, err := a.from.ImageInspect(ctx, holderImage); !errdefs.IsNotFound(err) {
		return err
	}
	emptyArchive := bytes.NewReader(make([]byte, 1024))
	answer, err := a.from.ImageImport(ctx, image.ImportSource{Source: emptyArchive, SourceName: "-"}, holderImage,
		image.ImportOptions{})
	if err != nil {
		return err
	}
	return awaitMessages(answer)
}
