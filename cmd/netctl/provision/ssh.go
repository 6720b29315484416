package provision

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/docker/cli/cli/connhelper/ssh"
	docker "github.com/moby/moby/client"

	"shoal/cmd/netctl/client"
	"shoal/cmd/netctl/sshconfig"
	"shoal/internal/input"
)

//go:embed server.sh
var script string

// maxOutput limits what is read from a command on a server, in bytes.
const maxOutput = 1 << 20

// passwordAttempts is sudo's own default.
const passwordAttempts = 3

// sudoBufferBytes is how much of its input sudo-rs 0.2.5 reads together with the password. As many empty lines precede
// the script.
const sudoBufferBytes = 8 << 10

// server is a machine that is reached over SSH.
type server struct {
	facts
	Daemon
	// destination is [USER@]HOST[:PORT], as in a URL.
	destination string
	spec        *ssh.Spec
	flags       []string
	// sudo precedes the commands of a user other than root. password is the line that it reads, if any.
	sudo      []string
	password  string
	transport *http.Transport
	// printf reports progress.
	printf func(format string, args ...any)
}

func (s *server) String() string { return s.destination }

// parseDestination accepts what ssh accepts as a destination, with an optional port.
func parseDestination(text string) (*server, error) {
	text = strings.TrimPrefix(input.Trim(text), "ssh://")
	at := strings.LastIndex(text, "@") + 1
	user, host := text[:at], text[at:]
	if strings.Contains(user, ":") {
		return nil, fmt.Errorf("the destination for %s contains a password: remove it, and ssh will prompt", host)
	}
	if addr, err := netip.ParseAddr(host); err == nil && addr.Is6() {
		host = "[" + host + "]"
	}
	u, err := url.Parse("ssh://" + user + host)
	if err != nil || u.Hostname() == "" || strings.HasPrefix(host, "-") || strings.ContainsAny(text, ",;?#$&'\"") {
		return nil, fmt.Errorf("invalid destination %q: use [USER@]HOST[:PORT], and separate servers by spaces", text)
	}
	spec, err := ssh.NewSpec(u)
	return &server{destination: user + u.Host, spec: spec}, err
}

// connect logs in and becomes root. Calls must not overlap, because ssh and sudo may prompt.
func (s *session) connect(ctx context.Context, srv *server) error {
	config := sshconfig.Read(ctx, srv.spec)
	srv.flags = append(config.CommandFlags(), "-oServerAliveInterval=15", "-oClearAllForwardings=yes")
	// A shared connection authenticates once, and stays below the rate of "ufw limit".
	if s.sockets != "" && !config.ForbidsSharing(ctx, s.sockets) {
		srv.flags = append(srv.flags, "-oControlMaster=auto", "-oControlPersist=600",
			"-oControlPath="+filepath.Join(s.sockets, strconv.Itoa(s.connections)))
	}
	s.connections++
	srv.printf = s.printf
	s.servers = append(s.servers, srv)
	out, err := srv.output(ctx, nil, "sh", "-c", `echo "uid=$(id -u) $SSH_CONNECTION"`)
	if err != nil {
		// Cloud images reject root with a message on standard output.
		return fmt.Errorf("cannot log in: %s", indent(strings.TrimSpace(out+"\n"+err.Error())))
	}
	if !strings.HasPrefix(out, "uid=") {
		return fmt.Errorf("the login prints %.200q, which disturbs the API: "+
			"make the shell's startup files silent in non-interactive sessions", strings.Split(out, "\n")[0])
	}
	fields := strings.Fields(out)
	if len(fields) > 3 {
		if addr, err := netip.ParseAddr(fields[3]); err == nil {
			srv.sshAddr = addr.Unmap()
		}
	}
	if fields[0] != "uid=0" {
		if err := s.setUpSudo(ctx, srv); err != nil {
			return fmt.Errorf("cannot use sudo: %w", err)
		}
	}
	srv.transport = &http.Transport{DialContext: srv.dial}
	srv.Shoal = client.Client{Transport: srv.transport, Timeout: requestTimeout}
	srv.Docker, err = docker.New(docker.WithHost("http://shoal"),
		docker.WithHTTPClient(&http.Client{Transport: srv.transport}))
	return err
}

// setUpSudo finds out whether sudo requires a password. With -k, sudo always or never reads one, so that a password
// cannot reach the shell.
func (s *session) setUpSudo(ctx context.Context, srv *server) (err error) {
	try := func() error {
		_, err := srv.output(ctx, strings.NewReader(srv.password), append(srv.sudo, "bash", "-c", ":")...)
		return err
	}
	srv.sudo = []string{"sudo", "-k", "-n"}
	if try() == nil {
		return nil
	}
	if _, err := srv.output(ctx, nil, "sudo", "-V"); err != nil {
		return fmt.Errorf("%w: log in as root, or install sudo", err)
	}
	srv.sudo, srv.password = []string{"sudo", "-k", "-S", "-p", ""}, s.password+"\n"
	if s.password != "" && try() == nil {
		return nil
	}
	for range passwordAttempts {
		password, readErr := s.Password(ctx, srv.destination)
		if readErr != nil && err == nil {
			return readErr
		} else if readErr != nil {
			break
		}
		srv.password = password + "\n"
		if err = try(); err == nil {
			s.password = password
			return nil
		}
	}
	return fmt.Errorf("the password is wrong, or the user may not run bash as root:\n    %w", err)
}

// cappedBuffer discards what exceeds maxOutput.
type cappedBuffer struct{ kept bytes.Buffer }

func (b *cappedBuffer) Write(p []byte) (int, error) {
	b.kept.Write(p[:min(len(p), maxOutput-b.kept.Len())])
	return len(p), nil
}

func (b *cappedBuffer) String() string { return strings.TrimSpace(b.kept.String()) }

// execute runs a command as the SSH user. If the command fails, the error is what it printed.
func (s *server) execute(ctx context.Context, stdin io.Reader, stdout io.Writer, command []string) error {
	args, err := s.spec.Command(s.flags, command...)
	if err != nil {
		return err
	}
	var stderr cappedBuffer
	cmd := exec.CommandContext(ctx, "ssh", args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, &stderr
	cmd.WaitDelay = 2 * time.Second // a shared connection or a jump host can keep the pipes open
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return errors.New(indent(cmp.Or(stderr.String(), err.Error())))
	}
	return nil
}

func (s *server) output(ctx context.Context, stdin io.Reader, command ...string) (string, error) {
	var stdout cappedBuffer
	err := s.execute(ctx, stdin, &stdout, command)
	return stdout.String(), err
}

func indent(text string) string { return strings.NewReplacer("\r", "", "\n", "\n    ").Replace(text) }

// invocation returns the command for a step of server.sh, and the beginning of its input.
func (s *server) invocation(step []string) (command []string, stdin string) {
	stdin = strings.ReplaceAll(script, "\r", "") // Git may check the script out with CRLF on Windows
	if s.password != "" {
		stdin = s.password + strings.Repeat("\n", sudoBufferBytes) + stdin
	}
	return slices.Concat(s.sudo, []string{"bash", "-s", "--"}, step), stdin
}

// run runs a step of server.sh, and returns its output.
func (s *server) run(ctx context.Context, step ...string) (string, error) {
	return s.feed(ctx, http.NoBody, step...)
}

// runPackageManager runs a step of server.sh that calls apt or dnf. Any output means that the step waits for a lock.
func (s *server) runPackageManager(ctx context.Context, step ...string) error {
	command, stdin := s.invocation(step)
	return s.execute(ctx, strings.NewReader(stdin), onWrite(sync.OnceFunc(func() {
		s.printf("%s: waiting up to 10 minutes for apt's lock, which another process holds", s)
	})), command)
}

// onWrite is called for each write, and discards the data.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// feed is run for a step that reads input.
func (s *server) feed(ctx context.Context, data io.Reader, step ...string) (string, error) {
	command, stdin := s.invocation(step)
	return s.output(ctx, io.MultiReader(strings.NewReader(stdin), data), command...)
}

// stream is the input and output of a step. Docker's commandconn does not fit, because its Close waits for pipes that
// a shared SSH connection holds for as long as the remote command hangs.
type stream struct {
	net.Conn
	// failure is set before the output ends.
	failure error
}

func (s *stream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if errors.Is(err, io.EOF) {
		err = cmp.Or(s.failure, err)
	}
	return n, err
}

// open starts a step of server.sh, which runs until the connection is closed or ctx ends.
func (s *server) open(ctx context.Context, step ...string) (net.Conn, error) {
	// With any other reader than a file, the command would not end before its input does.
	stdin, feeder, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	command, prefix := s.invocation(step)
	ctx, cancel := context.WithCancel(ctx)
	near, far := net.Pipe()
	conn := &stream{Conn: near}
	go func() {
		defer cancel()
		defer feeder.Close()
		_, _ = io.Copy(feeder, io.MultiReader(strings.NewReader(prefix), far)) // the reader gets the command's error
	}()
	go func() {
		defer far.Close()
		defer stdin.Close()
		conn.failure = s.execute(ctx, stdin, far, command)
	}()
	return conn, nil
}

func (s *server) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return s.open(context.WithoutCancel(ctx), "api")
}

func (s *server) close() {
	if s.transport != nil {
		s.transport.CloseIdleConnections()
	}
	// This fails only if there is no shared connection to close.
	_ = exec.Command("ssh", slices.Concat(s.flags, []string{"-O", "exit"}, s.spec.Args())...).Run()
}
