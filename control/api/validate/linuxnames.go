package validate

import (
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/sys/signal"

	"shoal/control/api"
)

// AllCapabilities stands for every capability of Linux.
const AllCapabilities = "ALL"

// capabilityNames are those of linux/capability.h up to kernel 6.1.
var capabilityNames = strings.Fields(`
	CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE NET_BIND_SERVICE
	NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE SYS_PACCT SYS_ADMIN
	SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE
	MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE`)

// CapabilityNames converts names to the form CAP_NAME, or ALL, and refuses unknown ones.
func CapabilityNames(names []string) ([]string, error) {
	full := make([]string, 0, len(names))
	for _, name := range names {
		bare := strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		switch {
		case bare == AllCapabilities:
			full = append(full, AllCapabilities)
		case slices.Contains(capabilityNames, bare):
			full = append(full, "CAP_"+bare)
		default:
			return nil, api.Errorf(api.Invalid, "invalid capability: %q", name)
		}
	}
	return full, nil
}

// ulimitNames are those of getrlimit(2), as Docker writes them.
var ulimitNames = strings.Fields(`
	as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack`)

// Ulimit refuses a limit that Linux does not have, or that it would not set; -1 is unlimited.
func Ulimit(name string, soft, hard int64) error {
	if !slices.Contains(ulimitNames, strings.ToLower(name)) {
		return api.Errorf(api.Invalid, "invalid ulimit type: %s: use one of %s", name, strings.Join(ulimitNames, ", "))
	}
	if hard != -1 && (soft > hard || soft == -1) {
		return api.Errorf(api.Invalid,
			"ulimit %s: the soft limit must be less than or equal to the hard limit: %d > %d", name, soft, hard)
	}
	return nil
}

// maxSignal is the highest signal of Linux, SIGRTMAX.
const maxSignal = 64

// ParseSignal reads a signal's name, with or without SIG, or its number from 1 to 64. The error is of kind Invalid.
func ParseSignal(name string) (syscall.Signal, error) {
	// The library accepts every number, but the kernel refuses to send a signal that it does not have.
	s, err := signal.ParseSignal(name)
	if err != nil || s < 1 || s > maxSignal {
		return 0, api.Errorf(api.Invalid, "invalid signal: %s: use a name such as SIGTERM, or a number from 1 to %d",
			name, maxSignal)
	}
	return s, nil
}

// WorkingDir refuses a relative working directory. "" is that of the image.
func WorkingDir(dir string) error {
	if dir != "" && !path.IsAbs(dir) {
		return api.Errorf(api.Invalid, "the working directory '%s' is invalid, it needs to be an absolute path", dir)
	}
	return nil
}
