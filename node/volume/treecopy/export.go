package treecopy

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"io"

	"golang.org/x/sys/unix"
)

// xattrRecord is the prefix of the PAX records in which GNU tar and bsdtar store extended attributes.
const xattrRecord = "SCHILY.xattr."

// tarTypes maps the file types of tar to those of stat(2).
var tarTypes = map[byte]uint32{
	tar.TypeReg: unix.S_IFREG, tar.TypeDir: unix.S_IFDIR, tar.TypeSymlink: unix.S_IFLNK,
	tar.TypeFifo: unix.S_IFIFO, tar.TypeChar: unix.S_IFCHR, tar.TypeBlock: unix.S_IFBLK,
}

// Export writes the tree at root as a PAX tar archive. Holes are written as zeros. verify is called after the last
// file. If it fails, the archive has no end marker, so Import rejects it. twin is "" or the other tree of Share.
func Export(ctx context.Context, w io.Writer, root, twin string, verify func() error) error {
	buffered := bufio.NewWriterSize(w, bufferBytes)
	archive, buffer := tar.NewWriter(buffered), make([]byte, max(bufferBytes, xattrSizeMax))
	files := walker{twin: twin, visit: func(f *sourceFile) error {
		if err := f.load(buffer); err != nil {
			return err
		}
		if err := archive.WriteHeader(tarHeader(&f.entry)); err != nil || !f.hasContent() {
			return pathError("export", f.path, err)
		}
		return exportContent(ctx, archive, f, buffer)
	}}
	err := files.walk(ctx, root)
	if err == nil {
		err = verify()
	}
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), buffered.Flush())
}

func tarHeader(e *entry) *tar.Header {
	h := &tar.Header{
		Format: tar.FormatPAX, Name: "./" + e.path, Linkname: e.target, Mode: int64(e.mode &^ unix.S_IFMT),
		Uid: int(e.uid), Gid: int(e.gid), ModTime: e.mtime, AccessTime: e.atime,
		Devmajor: int64(unix.Major(e.device)), Devminor: int64(unix.Minor(e.device)), PAXRecords: map[string]string{},
	}
	for flag, fileType := range tarTypes {
		if fileType == e.fileType() {
			h.Typeflag = flag
		}
	}
	switch {
	case e.hardLink:
		h.Typeflag, h.Linkname = tar.TypeLink, "./"+e.target
	case e.hasContent():
		h.Size = e.size
	case e.isDir() && e.path != "":
		h.Name += "/"
	}
	for name, value := range e.xattrs {
		h.PAXRecords[xattrRecord+escapeXattrName.Replace(name)] = value
	}
	return h
}

// exportContent writes as many bytes as the header announced. It pads a file that has become shorter with zeros.
func exportContent(ctx context.Context, w io.Writer, f *sourceFile, buffer []byte) error {
	for offset := int64(0); offset < f.size && ctx.Err() == nil; {
		data := buffer[:min(int64(len(buffer)), f.size-offset)]
		size, err := f.readAt(data, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		clear(data[size:])
		if _, err := w.Write(data); err != nil {
			return err
		}
		offset += int64(len(data))
	}
	return context.Cause(ctx)
}
