//go:build lab

package conformance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// forwardTest runs netctl as users who connect to h1 over TLS. The user root uses the Unix socket.
type forwardTest struct {
	*testing.T
	manager lab.Host
	dir     string
}

func (f forwardTest) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f forwardTest) netctl(ctx context.Context, user, args string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, labtest.Program(f, "netctl"), strings.Fields(args)...)
	cmd.Dir, cmd.Env = f.dir, []string{"DOCKER_CONFIG=" + f.dir, "DOCKER_HOST=unix://" + f.manager.Socket}
	if user != "root" {
		cmd.Env = append(cmd.Env, fmt.Sprintf("DOCKER_HOST=tcp://%s:2376", f.manager.Address), "DOCKER_TLS_VERIFY=1",
			"DOCKER_CERT_PATH="+user)
	}
	return cmd
}

// run runs a command as root.
func (f forwardTest) run(args string) {
	f.Helper()
	if out, err := f.netctl(f.Context(), "root", args).CombinedOutput(); err != nil {
		f.Fatalf("%s: %v: %s", args, err, out)
	}
}

func (f forwardTest) denied(user, service, want string) {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.Context(), labtest.Within(30*time.Second))
	defer cancel()
	out, err := f.netctl(ctx, user, "forward "+service+" 0:80").CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) {
		f.Errorf("%s to %s: got %v: %s\nwant %q", user, service, err, out, want)
	}
}

// forward starts netctl forward for one port, and returns the local address and the file with the command's output.
func (f forwardTest) forward(user, service, port string) (address, output string) {
	f.Helper()
	file, err := os.CreateTemp(f.dir, "output")
	f.check(err)
	defer file.Close()
	cmd := f.netctl(f.Context(), user, "forward "+service+" 0:"+port)
	cmd.Stdout, cmd.Stderr = file, file
	f.check(cmd.Start())
	f.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context kills the process
	return f.awaitLine(file.Name(), `Forwarding (\S+) .*\n`)[1], file.Name()
}

func (f forwardTest) awaitLine(file, pattern string) (match []string) {
	f.Helper()
	labtest.Eventually(f, 30*time.Second, pattern, func() error {
		text, err := os.ReadFile(file)
		if match = regexp.MustCompile(pattern).FindStringSubmatch(string(text)); match == nil {
			return errors.Join(err, fmt.Errorf("%s ends with %s", file, text[max(0, len(text)-1000):]))
		}
		return nil
	})
	return match
}

// request sends one HTTP request on a new connection, which stays open.
func (f forwardTest) request(address string) (conn *net.TCPConn, body string, err error) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return nil, "", err
	}
	f.Cleanup(func() { c.Close() })
	f.check(c.SetDeadline(time.Now().Add(labtest.Within(30 * time.Second))))
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: task\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return c.(*net.TCPConn), string(text), err
}

func (f forwardTest) awaitClose(conn net.Conn) {
	f.Helper()
	if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
		f.Fatal("the connection stays open")
	}
}

func testForward(t *testing.T, l *lab.Lab) {
	f := forwardTest{t, l.Hosts()[0], t.TempDir()}
	f.run("user create --role deployer --stack fwd fiona")
	f.run("user create --role admin adam")
	f.run("user create ralf")
	const create = "service create -d --no-resolve-image --restart-delay 1ms --stop-grace-period 1ms " +
		"-l com.docker.stack.namespace="
	f.run(create + "fwd --name fwd_web --constraint node.hostname==h2 shoal/whoami")
	f.run(create + "fwd --name fwd_admin --constraint node.hostname==h1 --cap-add NET_ADMIN shoal/whoami")
	f.run(create + "other --name other_web --network host -e PORT=8099 shoal/whoami")
	var tasks []swarm.Task
	for _, service := range []string{"fwd_admin", "other_web", "fwd_web"} {
		labtest.Eventually(t, time.Minute, service, func() (err error) {
			tasks, err = lab.Running(t.Context(), l, service, 1)
			return err
		})
	}
	f.denied("ralf", "fwd_web", "read-only access")
	f.denied("fiona", "other_web", "user's stacks (fwd)")
	f.denied("fiona", "fwd_admin", "settings that require an admin")
	f.denied("adam", "other_web", "uses the host network")

	local, _ := f.forward("adam", "fwd_admin", "80")
	web, _ := f.forward("fiona", "fwd_web", "80")
	f.awaitLine(f.manager.LogFile(), `a user asks.*fiona.*POST /containers/`+tasks[0].ID+`/forward`)
	awaitReply := func(address, want string) (conn *net.TCPConn) {
		labtest.Eventually(t, time.Minute, "a reply", func() (err error) {
			var body string
			if conn, body, err = f.request(address); err == nil && !strings.Contains(body, want) {
				return fmt.Errorf("unexpected reply: %s", body)
			}
			return err
		})
		return conn
	}
	awaitReply(local, "task=fwd_admin.1\nnode=h1")
	open := awaitReply(web, "task=fwd_web.1\nnode=h2")

	// The server replies to a second request on each connection, and closes the connection after the half-close.
	conns := make([]*net.TCPConn, 100)
	for i := range conns {
		var err error
		conns[i], _, err = f.request(web)
		f.check(err)
	}
	for _, conn := range conns {
		fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: task\r\n\r\n")
		f.check(conn.CloseWrite())
	}
	for _, conn := range conns {
		if reply, err := io.ReadAll(conn); err != nil || !strings.Contains(string(reply), "task=fwd_web.1") {
			t.Fatalf("after the half-close: %v: %s", err, reply)
		}
	}

	closed, output := f.forward("root", "fwd_web", "81")
	if _, body, err := f.request(closed); err == nil {
		t.Errorf("a closed port replied with %s", body)
	}
	f.awaitLine(output, "nothing listens on TCP port 81")

	f.run("kill fwd_web.1")
	f.awaitClose(open)
	open = awaitReply(web, "task=fwd_web.1")

	f.run("service update -d --label-add shoal.remote=off fwd_web")
	f.denied("adam", "fwd_web", "shoal.remote=off")
	f.run("user rm fiona")
	f.awaitClose(open)
	f.run("service rm fwd_web fwd_admin other_web")
}
