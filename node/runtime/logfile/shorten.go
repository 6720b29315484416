package logfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// Shorten deletes the beginning of a log that is no longer written, so that at most most bytes are left, and returns
// how many are. With 0 it deletes the whole log.
func Shorten(path string, most int64) (left int64, err error) {
	if err := os.Remove(path + previousSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("truncate the log: %w", err)
	}
	var names []string
	for i := range files(path) {
		names = append(names, older(path, i), older(path, i)+packedSuffix)
	}
	for _, name := range names {
		info, err := os.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return left, fmt.Errorf("truncate the log: %w", err)
		}
		size := info.Size()
		if left+size > most {
			keep := most - left
			if strings.HasSuffix(name, packedSuffix) {
				keep = 0 // a part of it cannot be read
			}
			if size, err = keepEnd(name, size, keep); err != nil {
				return left, fmt.Errorf("truncate the log: %w", err)
			}
			most = left + size // nothing older stays
		}
		left += size
	}
	return left, nil
}

// keepEnd shortens a file to the whole lines among its last most bytes, and returns their size. It deletes a file of
// which nothing stays. It works in place, because it may be called to free a full disk.
func keepEnd(name string, size, most int64) (left int64, err error) {
	if most == 0 {
		return 0, os.Remove(name)
	}
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	end := bufio.NewReader(io.NewSectionReader(file, size-most, most))
	for err = bufio.ErrBufferFull; errors.Is(err, bufio.ErrBufferFull); { // the line that the cut goes through
		_, err = end.ReadSlice('\n')
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	if left, err = io.Copy(io.NewOffsetWriter(file, 0), end); err != nil {
		return left, err
	}
	return left, file.Truncate(left)
}
