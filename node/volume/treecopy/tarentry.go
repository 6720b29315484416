package treecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"math"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// The types of GNU tar that archive/tar has no names for.
const (
	// typeDumpDir is a directory in an archive from --listed-incremental.
	typeDumpDir = 'D'
	// typeVolumeLabel is the name of an archive from --label.
	typeVolumeLabel = 'V'
)

// tarAliases maps the types that Export never writes to the file types of stat(2).
var tarAliases = map[byte]uint32{tar.TypeGNUSparse: unix.S_IFREG, tar.TypeCont: unix.S_IFREG, typeDumpDir: unix.S_IFDIR}

// tarConverter converts the headers of one archive to entries.
type tarConverter struct {
	// strip is the number of leading components to remove from each path, and stripped is what was removed so far.
	strip    int
	stripped string
	// absolute is the first absolute path whose leading directories are now inside the volume.
	absolute string
	// leading contains the components of the deepest directory that contains all entries so far.
	leading    []string
	hasEntries bool
	acls       aclReader
}

// errAboveRoot means that a path has fewer components than are to be removed.
var errAboveRoot = errors.New("it is outside the directory that --strip-components selects: use a lower number")

// entry returns nil for a header that describes no file of the volume.
func (c *tarConverter) entry(h *tar.Header) (e *entry, err error) {
	if h.Typeflag == tar.TypeXGlobalHeader || h.Typeflag == typeVolumeLabel {
		return nil, nil
	}
	e = &entry{
		mode: uint32(h.Mode)&0o7777 | tarTypes[h.Typeflag] | tarAliases[h.Typeflag], uid: uint32(h.Uid),
		gid: uint32(h.Gid), size: h.Size, target: h.Linkname, hardLink: h.Typeflag == tar.TypeLink,
		device: unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)), atime: h.AccessTime, mtime: h.ModTime,
		xattrs: xattrsOfHeader(h),
	}
	if e.atime.IsZero() {
		e.atime = e.mtime
	}
	e.path, err = c.path(h.Name, e.isDir())
	switch {
	case errors.Is(err, errAboveRoot) && e.isDir():
		return nil, nil
	case err != nil:
	case min(h.Uid, h.Gid) < 0 || max(h.Uid, h.Gid) >= math.MaxUint32:
		err = errors.New("the owner is out of range")
	case h.Size > maxFileBytes:
		err = errors.New("the file is larger than 16 TiB")
	case e.hardLink:
		e.target, err = c.path(h.Linkname, false)
	case e.fileType() == 0:
		err = fmt.Errorf("the file type %q is not supported", h.Typeflag)
	default:
		err = c.acls.apply(h, e)
	}
	if err != nil {
		return nil, fmt.Errorf("import %.200q: %w", h.Name, err)
	}
	return e, nil
}

// path converts a name in an archive, such as "./dir/", to the path of an entry. As in tar, a leading "." counts as a
// component, and a leading slash does not.
func (c *tarConverter) path(name string, isDir bool) (string, error) {
	parts := strings.FieldsFunc(name, func(r rune) bool { return r == '/' })
	switch {
	case slices.Contains(parts, ".."):
		return "", fmt.Errorf("the path %.200q is not inside the volume", name)
	case len(parts) < c.strip, len(parts) == c.strip && !isDir: // tar would silently omit such a file
		return "", errAboveRoot
	}
	prefix := strings.Join(parts[:c.strip], "/")
	if c.stripped != "" && prefix != c.stripped {
		return "", fmt.Errorf("--strip-components would merge %.200q and %.200q: use a lower number, or an archive "+
			"of one directory", c.stripped, prefix)
	}
	c.stripped = prefix
	if c.absolute == "" && c.strip == 0 && path.IsAbs(name) {
		c.absolute = name
	}
	if isDir {
		c.observeDir(parts)
	} else {
		c.observeDir(parts[:len(parts)-1])
	}
	if name = path.Join(parts[c.strip:]...); name == "." {
		return "", nil
	}
	return name, nil
}

func (c *tarConverter) observeDir(parts []string) {
	if !c.hasEntries {
		c.leading, c.hasEntries = parts, true
	}
	shared := 0
	for shared < min(len(parts), len(c.leading)) && parts[shared] == c.leading[shared] {
		shared++
	}
	c.leading = c.leading[:shared]
}

// rootWarning returns a warning if the files are probably deeper in the volume than the user expects, or "". An archive
// with an entry for its root, such as an export, has no leading directory.
func (c *tarConverter) rootWarning() string {
	dir := path.Join(c.leading...)
	switch {
	case c.absolute != "":
		return fmt.Sprintf("the archive has absolute paths, so %.200q is below the volume's root: to make a directory "+
			"the root, import the archive with --strip-components", c.absolute)
	case (c.strip == 0 || c.stripped == ".") && dir != "" && dir != ".":
		return fmt.Sprintf("all files of the archive are in the directory %.200q, which is now below the volume's "+
			"root: to make it the root, remove the volume and import the archive with --strip-components %d", dir,
			len(c.leading))
	}
	return ""
}

// A PAX key cannot contain "=", so GNU tar escapes it in the names of extended attributes.
var (
	escapeXattrName   = strings.NewReplacer("%", "%25", "=", "%3D")
	unescapeXattrName = strings.NewReplacer("%25", "%", "%3D", "=")
)

func xattrsOfHeader(h *tar.Header) map[string]string {
	xattrs := map[string]string{}
	for record, value := range h.PAXRecords {
		escaped, ok := strings.CutPrefix(record, xattrRecord)
		// bsdtar on macOS adds attributes such as com.apple.provenance, which Linux cannot store.
		if !ok || strings.HasPrefix(escaped, "com.apple.") {
			continue
		}
		name := unescapeXattrName.Replace(escaped)
		// bsdtar repeats each attribute in a record of its own, and escapes more characters than GNU tar.
		if _, bsdtar := h.PAXRecords["LIBARCHIVE.xattr."+escaped]; bsdtar {
			if unescaped, err := url.PathUnescape(escaped); err == nil {
				name = unescaped
			}
		}
		xattrs[name] = value
	}
	return xattrs
}
