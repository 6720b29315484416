package cgroup

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"
)

// KeepsReservations reports whether the kernel heeds a reservation of memory. Newer kernels still have the file for it
// in version 1, but forget what is written there, so the first call tries it in an empty group of its own. If that
// cannot be made, the answer is true.
func KeepsReservations() bool { return keepsReservations() }

var keepsReservations = sync.OnceValue(func() bool {
	if Supported().Version != "1" {
		return true
	}
	group, err := os.MkdirTemp(filepath.Join(root, "memory"), "shoal-probe-")
	if err != nil {
		return true
	}
	defer os.Remove(group)
	const file = "memory.soft_limit_in_bytes"
	size := strconv.Itoa(1 << 20)
	return os.WriteFile(filepath.Join(group, file), []byte(size), 0) == nil && readFirst(group, file) == size
})
