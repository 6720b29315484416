package containerd

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/node/runtime/logdriver"
	"shoal/node/runtime/logfile"
	"shoal/node/runtime/logwriter"
)

// LogCommand is the sub-command of Config.LogBinary that runs the log writer. Its only argument is a logfile.Target.
const LogCommand = logwriter.Command

// LogWriterMain implements the sub-command LogCommand: it writes one container's output to the target until the output
// ends, and exits the process.
func LogWriterMain(target string) { logwriter.Main(target, logdriver.Drivers{}) }

const (
	// smallWriterName is the name of the log writer without log drivers, in the directory of Config.LogBinary.
	smallWriterName = "shoal-log"
	// protocolTimeout is how long that program may take to print its protocol version.
	protocolTimeout = 10 * time.Second
	// recheckInterval is how long a failed check is cached. The cause may be temporary, such as a lack of memory.
	recheckInterval = time.Minute
)

// smallWriterCheck caches whether shoal-log is compatible with this daemon.
type smallWriterCheck struct {
	checking   sync.Mutex
	file       fs.FileInfo // the file that was checked
	at         time.Time
	compatible bool
}

// logWriterCommand returns the program that writes a container's log, and the argument for its LogCommand.
func (r *Runtime) logWriterCommand(rec *record) (program, argument string, err error) {
	c := &rec.Spec
	t := c.LogTarget()
	t.Environment = logEnvironment(os.Environ())
	t.Container = logfile.Container{
		ID: c.ID, Name: c.Name, Image: c.Image, ImageID: rec.ImageID, Command: c.Command(), Env: c.Env,
		Labels: c.Labels, Created: rec.CreatedAt,
	}
	t.Attributes, _ = logdriver.Drivers{}.Attributes(t) // the options were validated when the container was created
	program = r.cfg.LogBinary
	if small := filepath.Join(filepath.Dir(program), smallWriterName); !t.Limits.Forwards() && r.canUse(small) {
		program = small
	}
	argument, err = t.Argument()
	return program, argument, err
}

// canUse reports whether shoal-log is installed at path and compatible. An upgrade can replace or remove the file while
// the daemon runs, so each new file is checked.
func (r *Runtime) canUse(path string) bool {
	file, err := os.Stat(path)
	if err != nil {
		return false
	}
	check := &r.smallWriter
	check.checking.Lock()
	defer check.checking.Unlock()
	unchanged := check.file != nil && os.SameFile(check.file, file) && check.file.ModTime().Equal(file.ModTime()) &&
		check.file.Mode() == file.Mode() && check.file.Size() == file.Size()
	if unchanged && (check.compatible || time.Since(check.at) < recheckInterval) {
		return check.compatible
	}
	err = checkProtocol(path)
	check.file, check.at, check.compatible = file, time.Now(), err == nil
	if err != nil {
		r.log.Warn("failed to use shoal-log, so each container needs more memory: install it from the same release "+
			"as shoald", "path", path, "error", err)
	}
	return check.compatible
}

func checkProtocol(path string) error {
	ctx, cancel := context.WithTimeout(context.Background(), protocolTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, logwriter.ProtocolCommand)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("get its protocol version: %w", err)
	}
	if got := strings.TrimSpace(string(out)); got != logwriter.Protocol {
		return fmt.Errorf("its protocol version is %.20q instead of %q", got, logwriter.Protocol)
	}
	return nil
}

// logEnvironment returns the variables that Docker's log drivers read in the environment of its daemon. The shim starts
// the log writer without any.
func logEnvironment(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !strings.HasPrefix(name, "AWS_") && !strings.HasPrefix(name, "SPLUNK_LOGGING_DRIVER_") &&
			!slices.Contains([]string{"HOME", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"}, strings.ToUpper(name))
	})
}
