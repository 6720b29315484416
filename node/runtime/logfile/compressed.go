package logfile

import (
	"compress/gzip"
	"errors"
	"io/fs"
	"os"
	"strconv"
	"syscall"
)

// packedSuffix ends the names of compressed files.
const packedSuffix = ".gz"

func inode(info fs.FileInfo) string {
	return strconv.FormatUint(info.Sys().(*syscall.Stat_t).Ino, 10)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

// openFile opens a file of a log, and reports whether it is compressed.
func openFile(name string) (file *os.File, packed bool, err error) {
	file, err = os.Open(name)
	if !errors.Is(err, fs.ErrNotExist) {
		return file, false, err
	}
	file, err = os.Open(name + packedSuffix)
	return file, true, err
}

// is reports whether a file of a log, compressed or not, has what the open file has.
func is(name string, open fs.FileInfo) bool {
	for _, suffix := range []string{"", packedSuffix} {
		if info, err := os.Stat(name + suffix); err == nil && os.SameFile(info, open) {
			return true
		}
	}
	file, err := os.Open(name + packedSuffix)
	if err != nil {
		return false
	}
	defer file.Close()
	head, err := gzip.NewReader(file)
	return err == nil && head.Comment == inode(open)
}
