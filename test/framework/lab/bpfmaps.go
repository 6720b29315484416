package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// BPFMapBytes returns the kernel memory of the eBPF maps that the processes have open, which neither RSS nor PSS
// includes. It counts each map once, and ignores processes that have exited. Before Linux 6.4, the kernel reports an
// estimate for a full map instead of the memory in use.
func BPFMapBytes(pids ...int) (total int64, err error) {
	seen := map[string]bool{}
	for _, pid := range pids {
		paths, err := filepath.Glob(fmt.Sprintf("/proc/%d/fdinfo/*", pid))
		if err != nil {
			return 0, err
		}
		for _, path := range paths {
			info, err := os.ReadFile(path)
			if closed := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH); err != nil && !closed {
				return 0, err
			}
			id := fdInfoField(info, "map_id")
			if fdInfoField(info, "map_type") == "" || seen[id] {
				continue
			}
			size, err := strconv.ParseInt(fdInfoField(info, "memlock"), 10, 64)
			if err != nil {
				return 0, fmt.Errorf("read the size of an eBPF map from %s: %w", path, err)
			}
			seen[id] = true
			total += size
		}
	}
	return total, nil
}

// fdInfoField returns a value of a proc_pid_fdinfo(5) file, or "" if the key is missing.
func fdInfoField(info []byte, key string) string {
	_, rest, _ := strings.Cut(string(info), "\n"+key+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}
