//go:build linux

package usage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// cgroupRoot is where cgroups(7) has the hierarchies.
const cgroupRoot = "/sys/fs/cgroup"

// counterFiles says where the kernel has the counters of one task.
type counterFiles struct {
	// cpu and memory are the directories of its cgroups. v1 is set if they are of version 1.
	cpu, memory string
	v1          bool
	// net is the directory /proc/PID/net, "" for a task in the host's network.
	net string
	// ipv6 is set if the kernel has IPv6.
	ipv6 bool
}

// Find implements Machine. Reading the kernel's files costs far less than asking containerd, which asks the
// container's shim to read these and many more.
func (k Kernel) Find(t Task) (func() (Counters, error), error) {
	proc := "/proc/" + strconv.Itoa(t.PID)
	groups, err := os.ReadFile(proc + "/cgroup")
	if err != nil {
		return nil, err
	}
	files, err := cgroupsOf(cgroupRoot, string(groups), t.ContainerID)
	if err != nil {
		return nil, err
	}
	if netns.Exists(k.NamespacePath(t.ID)) {
		files.net = proc + "/net"
		files.ipv6 = unix.Access(files.net+"/snmp6", unix.F_OK) == nil
	}
	return (&idleReader{files: files}).read, nil
}

// idleRefresh is the longest time for which an idleReader reuses a reading.
const idleRefresh = 5 * time.Minute

// idleReader reads only the CPU counter of a task that has not run since the last reading. The other counters of such
// a task rarely change, and reading them takes most of the time.
type idleReader struct {
	files counterFiles
	last  Counters // the last complete reading
}

func (i *idleReader) read() (Counters, error) {
	if now := time.Now(); now.Sub(i.last.At) < idleRefresh {
		var r reader
		if r.cpuTime(i.files) == i.last.CPU && r.err == nil {
			c := i.last
			c.At = now
			return c, nil
		}
	}
	c, err := i.files.read()
	if err == nil {
		i.last = c
	}
	return c, err
}

// cgroupsOf finds a container's cgroups in the content of /proc/PID/cgroup. The process may have moved into a cgroup
// below them, as systemd does.
func cgroupsOf(root, groups, containerID string) (f counterFiles, err error) {
	for line := range strings.Lines(groups) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		parent, _, found := strings.Cut(path+"/", "/"+containerID+"/")
		dir, names := filepath.Join(root, controllers, parent, containerID), strings.Split(controllers, ",")
		if found && slices.Contains(names, "cpuacct") {
			f.cpu, f.v1 = dir, true
		}
		if found && slices.Contains(names, "memory") {
			f.memory = dir
		}
		if found && controllers == "" && f.cpu == "" { // the kernel lists version 2 last
			f.cpu, f.memory = dir, dir
		}
	}
	if f.cpu == "" {
		return f, fmt.Errorf("the main process of container %s is not in the container's cgroup", containerID)
	}
	return f, nil
}

func (f counterFiles) read() (Counters, error) {
	var r reader
	c := Counters{At: time.Now(), CPU: r.cpuTime(f)}
	if f.net != "" {
		// The columns PassiveOpens and CurrEstab are for IPv4 and IPv6 together.
		tcp := lastLine(r.file(f.net+"/snmp"), "Tcp:")
		c.Accepted, c.Connections = column(tcp, 5), column(tcp, 8)
		c.BytesIn, c.BytesOut = r.traffic(f)
	}
	if r.err != nil || f.memory == "" {
		return c, r.err
	}
	used, inactive := "/memory.current", "inactive_file "
	if f.v1 {
		used, inactive = "/memory.usage_in_bytes", "total_inactive_file "
	}
	c.MemoryBytes = max(r.number(f.memory+used, "")-r.number(f.memory+"/memory.stat", inactive), 0)
	if errors.Is(r.err, fs.ErrNotExist) { // the kernel was started without the memory controller
		return c, nil
	}
	return c, r.err
}

// reader reads small files of the kernel, and keeps the first error.
type reader struct {
	err error
	// buffer bounds a file: the longest one, snmp6, has about 4 kB.
	buffer [16 << 10]byte
}

// file returns the content, which is valid until the next call. os.ReadFile would make twice as many system calls.
func (r *reader) file(path string) []byte {
	if r.err != nil {
		return nil
	}
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	size := 0
	if err == nil {
		defer unix.Close(fd)
	}
	for n := 1; err == nil && n > 0 && size < len(r.buffer); size += n {
		n, err = unix.Read(fd, r.buffer[size:])
	}
	if err != nil {
		r.err = fmt.Errorf("read %s: %w", path, err)
		return nil
	}
	return r.buffer[:size]
}

// number returns the number in the file's line that begins with prefix.
func (r *reader) number(path, prefix string) int64 {
	line := lastLine(r.file(path), prefix)
	if line == nil && r.err == nil {
		r.err = fmt.Errorf("%s has no line %q", path, prefix)
	}
	return column(line, 0)
}

func (r *reader) cpuTime(f counterFiles) time.Duration {
	if f.v1 {
		return time.Duration(r.number(f.cpu+"/cpuacct.usage", ""))
	}
	return time.Duration(r.number(f.cpu+"/cpu.stat", "usage_usec ")) * time.Microsecond
}

// traffic returns the bytes of the task's IP packets, without those to itself. The counters of its links would lack
// what the data path ebpf hands to it, on kernels that do not count bpf_redirect_peer.
func (r *reader) traffic(f counterFiles) (in, out int64) {
	const inOctets, outOctets = 6, 7
	ip := lastLine(r.file(f.net+"/netstat"), "IpExt:")
	in, out = column(ip, inOctets), column(ip, outOctets)
	if f.ipv6 {
		ip6 := r.file(f.net + "/snmp6")
		in, out = in+column(lastLine(ip6, "Ip6InOctets"), 0), out+column(lastLine(ip6, "Ip6OutOctets"), 0)
	}
	own := column(lastLine(r.file(f.net+"/dev"), "lo:"), 0)
	return in - own, out - own
}

// lastLine returns what follows prefix in the last line that begins with it, nil if there is none. In the tables of
// /proc/net the line before it has the names of the columns.
func lastLine(content []byte, prefix string) (rest []byte) {
	for line := range bytes.Lines(content) {
		if text, found := bytes.CutPrefix(bytes.TrimLeft(line, " "), []byte(prefix)); found {
			rest = text
		}
	}
	return rest
}

// column returns the number in a column of the line, counted from 0. It is 0 if there is none.
func column(line []byte, at int) (n int64) {
	for field := range bytes.FieldsSeq(line) {
		if at--; at < 0 {
			n, _ = strconv.ParseInt(string(field), 10, 64)
			break
		}
	}
	return n
}
