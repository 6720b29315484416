package runtime

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/moby/moby/api/types/container"
)

// LayerFile is a file that WriteLayer can write again from its beginning. *os.File implements it.
type LayerFile interface {
	io.WriteSeeker
	Truncate(size int64) error
}

// whiteout begins the name of an entry of a layer that deletes a file of the layers below.
const whiteout = ".wh."

// WriteLayer writes what a container has changed of its image's files to an empty file, as a layer. It reads the files
// by Export, so the container cannot lead it to files of the node, even while it runs.
func WriteLayer(ctx context.Context, files FileSystems, id string, to LayerFile) error {
	changes, err := files.Changes(ctx, id)
	if err != nil {
		return err
	}
	wanted, deleted := map[string]bool{}, []string{}
	for _, c := range changes {
		if c.Kind == container.ChangeDelete {
			deleted = append(deleted, c.Path)
		} else {
			wanted[c.Path] = true
		}
	}
	// A hard link needs its target in the same layer. The first pass finds the targets that have not changed.
	for range 2 {
		known := len(wanted)
		out := tar.NewWriter(to)
		if err := copyWanted(ctx, files, id, wanted, out); err != nil {
			return fmt.Errorf("copy the files of container %s: %w", id, err)
		}
		if len(wanted) == known {
			return errors.Join(writeWhiteouts(out, deleted), out.Close())
		}
		_, err := to.Seek(0, io.SeekStart)
		if err = errors.Join(err, to.Truncate(0)); err != nil {
			return fmt.Errorf("rewrite the layer of container %s: %w", id, err)
		}
	}
	return Invalid("the files of container %s changed while they were read: pause the container and try again", id)
}

// copyWanted copies the container's files that are wanted, by absolute path. It adds the targets of their hard links to
// wanted.
func copyWanted(ctx context.Context, files FileSystems, id string, wanted map[string]bool, out *tar.Writer) error {
	all, err := files.Export(ctx, id)
	if err != nil {
		return err
	}
	defer all.Close()
	for in, left := tar.NewReader(all), len(wanted); left > 0; {
		header, err := in.Next()
		if errors.Is(err, io.EOF) { // sockets are in no archive
			return nil
		}
		if err != nil {
			return err
		}
		if !wanted[path.Join("/", header.Name)] {
			continue
		}
		if left--; header.Typeflag == tar.TypeLink {
			wanted[path.Join("/", header.Linkname)] = true
		}
		header.Format = tar.FormatPAX // the reader's guess may not be able to hold the header
		if err := out.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
	return nil
}

func writeWhiteouts(out *tar.Writer, deleted []string) error {
	for _, name := range deleted {
		dir, base := path.Split(name)
		header := &tar.Header{Name: dir[1:] + whiteout + base, Typeflag: tar.TypeReg, ModTime: time.Unix(0, 0)}
		if err := out.WriteHeader(header); err != nil {
			return fmt.Errorf("write the whiteout for %s: %w", name, err)
		}
	}
	return nil
}
