package netns

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// Sysctls reads numeric sysctls of one namespace repeatedly. It keeps their files open, because entering the namespace
// and looking up the paths costs far more than reading them. The zero value is ready for use by one goroutine.
type Sysctls struct {
	files map[string]int
}

// Read returns the values of paths below /proc/sys. The value of a sysctl that does not exist is empty. enter must run
// a function inside the namespace, and is called only if a file is not open yet.
func (s *Sysctls) Read(paths []string, enter func(func() error) error) ([]string, error) {
	values, open := make([]string, len(paths)), make(map[string]int, len(paths))
	for i, path := range paths {
		fd, known := s.files[path]
		if !known {
			continue
		}
		// The read fails after an interface or a module was removed. The path may exist again.
		if value, err := readSysctl(fd); err == nil {
			values[i], open[path] = value, fd
			delete(s.files, path)
		}
	}
	s.Close()
	s.files = open
	if !slices.Contains(values, "") {
		return values, nil
	}
	return values, enter(func() (err error) {
		for i, path := range paths {
			if values[i] != "" {
				continue
			}
			if values[i], err = s.openAndRead(path); err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("read sysctl %s: %w", path, err)
			}
		}
		return nil
	})
}

func (s *Sysctls) openAndRead(path string) (string, error) {
	if _, open := s.files[path]; !open {
		fd, err := unix.Open("/proc/sys/"+path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return "", err
		}
		s.files[path] = fd
	}
	return readSysctl(s.files[path])
}

func readSysctl(fd int) (string, error) {
	var value [64]byte
	n, err := unix.Pread(fd, value[:], 0)
	return string(bytes.TrimSpace(value[:max(n, 0)])), err
}

// Close closes the files. A later Read opens them again.
func (s *Sysctls) Close() {
	for _, fd := range s.files {
		_ = unix.Close(fd) // Linux releases the descriptor even after an error
	}
	s.files = nil
}
