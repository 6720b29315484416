package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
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

// writeTLSFiles writes daemon.json and one certificate that serves as the CA, for the servers and for the client.
func (b *bench) writeTLSFiles() error {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "bench"}, NotBefore: time.Now(), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{b.lab.Hosts()[0].Address.AsSlice()},
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	for name, content := range map[string][]byte{
		"ca.pem": cert, "cert.pem": cert, "key.pem": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
		"daemon.json": fmt.Appendf(nil, `{"tlsverify": true, "hosts": ["tcp://0.0.0.0:2376"], "tlscacert": "%s/ca.pem",
			"tlscert": "%[1]s/cert.pem", "tlskey": "%[1]s/key.pem"}`, b.dir),
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(b.dir, name), content, 0o600))
	}
	return err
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
	netctl.Env = []string{fmt.Sprintf("DOCKER_HOST=tcp://%s:2376", manager.Address), "DOCKER_TLS_VERIFY=1",
		"DOCKER_CERT_PATH=" + b.dir, "DOCKER_CONFIG=" + b.dir}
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
