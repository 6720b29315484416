package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"shoal/test/framework/lab"
)

// sshPort is unprivileged, because sshd does not run as root. As root it would require an installed package.
const sshPort = "2222"

// tunnel is a local address that leads to a task.
type tunnel struct{ name, address string }

// processes are the background processes of a run.
type processes struct {
	ctx    context.Context
	cancel context.CancelFunc
	exited sync.WaitGroup
}

func newProcesses(ctx context.Context) *processes {
	p := new(processes)
	p.ctx, p.cancel = context.WithCancel(ctx)
	return p
}

// start starts a command that was created with p.ctx, and waits until it accepts connections at an address.
func (p *processes) start(cmd *exec.Cmd, address string) error {
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	p.exited.Go(func() { _ = cmd.Wait() }) // stop kills the process
	return lab.WaitFor(p.ctx, 20*time.Second, cmd.String(), func(context.Context) error {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (p *processes) stop() {
	p.cancel()
	p.exited.Wait()
}

// writeSSHFiles creates the user bench with a copy of sshd, and one key for the servers and the client.
func (b *bench) writeSSHFiles(ctx context.Context) error {
	const script = `cp "$1" "$2/sshd" && cd "$2" && ssh-keygen -q -t ed25519 -N '' -f key &&
		echo "lab $(cat key.pub)" >known_hosts && chown 61000 . key key.pub sshd &&
		echo 'bench:*:61000:61000::/:/bin/false' >passwd`
	if out, err := exec.CommandContext(ctx, "sh", "-c", script, "sh", b.sshd, b.dir).CombinedOutput(); err != nil {
		return fmt.Errorf("prepare OpenSSH: %w: %s", err, out)
	}
	return nil
}

// startSSHServer starts sshd in a private mount namespace, so that the user bench exists only for sshd.
func (b *bench) startSSHServer(p *processes, h lab.Host) error {
	const script = `mount --bind "$1/passwd" /etc/passwd && exec setpriv --reuid=61000 --regid=61000 --clear-groups \
		"$1/sshd" -D -e -f /dev/null -p "$2" -h "$1/key" -o PidFile=none -o AuthorizedKeysFile="$1/key.pub" \
		-o StrictModes=no -o PasswordAuthentication=no -o LogLevel=FATAL`
	return p.start(h.Command(p.ctx, "unshare", "--mount", "sh", "-c", script, "sh", b.dir, sshPort),
		net.JoinHostPort(h.Address.String(), sshPort))
}

// openTunnels returns the tunnels to the task on a host, with netctl first.
func (b *bench) openTunnels(p *processes, target lab.Host) ([]tunnel, error) {
	manager := b.lab.Hosts()[0]
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	netctl := exec.CommandContext(p.ctx, filepath.Join(b.bin, "netctl"), "forward", target.Name,
		fmt.Sprintf("%d:%d", port, taskPort))
	netctl.Env = append(b.lab.RemoteEnv(manager), "DOCKER_CONFIG="+b.dir)
	tunnels := []tunnel{{"netctl forward", fmt.Sprint("127.0.0.1:", port)}}
	if err := p.start(netctl, tunnels[0].address); err != nil {
		return nil, err
	}
	for _, server := range b.lab.Hosts()[:target.Index] {
		if port, err = freePort(); err != nil {
			return nil, err
		}
		t := tunnel{"ssh -L to " + server.Name, fmt.Sprint("127.0.0.1:", port)}
		ssh := exec.CommandContext(p.ctx, "ssh", "-N", "-F", "none", "-i", b.dir+"/key", "-p", sshPort,
			"-o", "BatchMode=yes", "-o", "IdentitiesOnly=yes", "-o", "IdentityAgent=none", "-o", "HostKeyAlias=lab",
			"-o", "UserKnownHostsFile="+b.dir+"/known_hosts",
			"-L", fmt.Sprintf("%s:%s:%d", t.address, target.Address, taskPort), "bench@"+server.Address.String())
		if err := p.start(ssh, t.address); err != nil {
			return nil, err
		}
		tunnels = append(tunnels, t)
	}
	return tunnels, nil
}

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	return l.Addr().(*net.TCPAddr).Port, l.Close()
}
