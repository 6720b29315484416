//go:build lab

package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// The servers listen in the host's network namespace, in which the clients also run.
const (
	registryAddress = "127.0.0.1:5000"
	notaryAddress   = "127.0.0.1:4443"
	repository      = registryAddress + "/app"
	untrusted       = "--disable-content-trust"
)

// user runs a netctl with content trust, and with the keys in a configuration directory.
type user struct {
	t            *testing.T
	host         lab.Host
	netctl, home string
	env          []string
}

// try runs a program, and returns its standard output, its standard error and its exit code.
func (u user) try(program, input, args string) (stdout, stderr string, code int) {
	u.t.Helper()
	cmd := u.host.Command(u.t.Context(), append([]string{program}, strings.Fields(args)...)...)
	cmd.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "DOCKER_HOST=unix://" + u.host.Socket, "HOME=" + u.home,
		"DOCKER_CONFIG=" + u.home,
		"DOCKER_CONTENT_TRUST=1", "DOCKER_CONTENT_TRUST_SERVER=https://" + notaryAddress,
		"DOCKER_CONTENT_TRUST_ROOT_PASSPHRASE=root-phrase", "DOCKER_CONTENT_TRUST_REPOSITORY_PASSPHRASE=other-phrase",
		"NOTARY_TARGETS_PASSPHRASE=other-phrase", "NOTARY_DELEGATION_PASSPHRASE=other-phrase",
	}, u.env...)
	var out, complaints bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &complaints
	if err := cmd.Run(); cmd.ProcessState == nil {
		u.t.Fatal(err)
	}
	return strings.TrimSpace(out.String()), complaints.String(), cmd.ProcessState.ExitCode()
}

func (u user) run(program, args string) string {
	u.t.Helper()
	out, complaints, code := u.try(program, "", args)
	if code != 0 {
		u.t.Fatalf("%s %s: exit code %d\n%s\n%s", program, args, code, out, complaints)
	}
	return out
}

func (u user) must(args string) string {
	u.t.Helper()
	return u.run(u.netctl, args)
}

func (u user) mustFail(args, want string) {
	u.t.Helper()
	if _, complaints, code := u.try(u.netctl, "", args); code != 1 || !strings.Contains(complaints, want) {
		u.t.Errorf("%s: got exit code %d and %q, want 1 and %q", args, code, complaints, want)
	}
}

// tag points a local tag to a loaded image. The API needs less CPU time than netctl.
func (u user) tag(image, name string) {
	u.t.Helper()
	check(u.t, u.host.Call(u.t.Context(), "POST", "/images/"+image+"/tag?repo="+name, nil, nil))
}

// remove removes an image from the node with all of its tags.
func (u user) remove(digest string) {
	u.t.Helper()
	if err := u.host.Call(u.t.Context(), "DELETE", "/images/"+digest+"?force=1", nil, nil); lab.Status(err) != 404 {
		check(u.t, err)
	}
}

// push pushes a loaded image under a tag of the repository, and returns the digest.
func (u user) push(flags, image, tag string) string {
	u.t.Helper()
	u.tag(image, repository+":"+tag)
	return regexp.MustCompile(`sha256:\w+`).FindString(u.must("image push " + flags + " " + repository + ":" + tag))
}

// content returns the label that identifies the image of a local tag or a container.
func (u user) content(kind, name string) string {
	u.t.Helper()
	var object struct {
		Config struct{ Labels map[string]string }
	}
	check(u.t, u.host.Call(u.t.Context(), "GET", "/"+kind+"s/"+name+"/json", nil, &object))
	return object.Config.Labels["content"]
}

func TestLabContentTrust(t *testing.T) {
	l := labtest.Up(t, lab.Config{Hosts: 1, Dir: "/run/shoal-trust", Prefix: "strust", Subnet: "10.91.2.0/24"})
	_, err := os.Stat(filepath.Join(filepath.Dir(labtest.Daemon(t)), "shoal-build"))
	need.Feature(t, "shoal-build", err)
	current := user{t: t, host: l.Hosts()[0], netctl: labtest.Program(t, "netctl"), home: t.TempDir()}
	released := current
	released.netctl = labtest.Releases[4].Program(t, "netctl") // the last release with docker/cli 28
	dir := startServers(t, current.host)
	for _, name := range []string{"good", "bad", "lost"} {
		var config dockerspec.DockerOCIImageConfig
		config.Cmd, config.Labels = []string{"/bin/busybox", "echo", name}, map[string]string{"content": name}
		check(t, current.host.LoadImage(t.Context(), labtest.Busybox(t, name+":1", config)))
	}

	// Each version signs with the keys of the other version.
	good := released.push("", "good:1", "old")
	current.push("", "good:1", "overwritten")
	current.tag("bad:1", repository+"2:1")
	current.must("image push " + repository + "2:1")
	current.tag("good:1", repository+"2:1")
	released.must("image push " + repository + "2:1")
	if keys, err := filepath.Glob(current.home + "/trust/private/*.key"); err != nil || len(keys) != 3 {
		t.Errorf("got the keys %v and %v, want one root key and two repository keys", keys, err)
	}
	lost := current.push("", "lost:1", "lost")
	for _, tag := range []string{"unsigned", "overwritten", "lost"} {
		current.push(untrusted, "bad:1", tag)
	}
	if got := released.must("run --rm --network none " + repository + ":overwritten"); got != "good" {
		t.Errorf("the release runs the image %q", got)
	}

	reader := current
	reader.home = t.TempDir()
	reader.must("pull --all-tags " + repository)
	for tag, want := range map[string]string{"lost": "lost", "old": "good", "overwritten": "good"} {
		if got := reader.content("image", repository+":"+tag); got != want {
			t.Errorf("pull --all-tags: the tag %s has the image %q, want %q", tag, got, want)
		}
	}
	// The signed image of the tag "lost" then exists nowhere.
	reader.remove(lost)
	check(t, os.RemoveAll(dir+"/docker/registry/v2/repositories/app/_manifests/revisions/"+
		strings.Replace(lost, ":", "/", 1)))
	verifyCommands(reader, good)

	// A build also tags a base image that the node has.
	reader.must("pull " + repository + "@" + good)
	reader.tag("bad:1", repository+":old")
	source := t.TempDir()
	check(t, os.WriteFile(source+"/Dockerfile", []byte("FROM "+repository+":old AS base\nFROM base\n"), 0o600))
	reader.must("image build -t staged " + source)
	if got := reader.content("image", "staged") + reader.content("image", repository+":old"); got != "goodgood" {
		t.Errorf("the built image and its base are %q", got)
	}

	reader.home, reader.env = t.TempDir(), []string{"DOCKER_CONTENT_TRUST_SERVER=https://127.0.0.1:1"}
	reader.mustFail("pull "+repository+":old", "connection refused: check that DOCKER_CONTENT_TRUST_SERVER")
	wrong := current
	wrong.env = []string{"DOCKER_CONTENT_TRUST_REPOSITORY_PASSPHRASE=wrong-phrase"}
	wrong.mustFail("image push "+repository+":unsigned", "check the passphrase")
	current.push("", "bad:1", "later") // must not publish the signature that has failed
	current.mustFail("pull "+repository+":unsigned", "valid trust data")
	wrong.env = []string{"DOCKER_CONTENT_TRUST_REPOSITORY_PASSPHRASE="}
	out, complaints, code := wrong.try(wrong.netctl, "other-phrase\n", "image push "+repository+":unsigned")
	if code != 0 || !strings.Contains(out, "Enter passphrase for repository key") {
		t.Errorf("push with a typed passphrase: exit code %d\n%s\n%s", code, out, complaints)
	}
	verifyDelegations(current, dir)
}

// verifyCommands runs each command that uses an image with each kind of tag. The node has only the unsigned image, and
// has it under the tag.
func verifyCommands(u user, good string) {
	u.must("service create -d --replicas 0 --no-resolve-image --name web " + repository + "@" + good)
	serviceImage := func(name, tagged string) string {
		var service swarm.Service
		check(u.t, u.host.Call(u.t.Context(), "GET", "/services/"+name, nil, &service))
		return strings.Replace(service.Spec.TaskTemplate.ContainerSpec.Image, tagged+"@"+good, "good", 1)
	}
	for _, command := range []struct {
		args    string
		failure int
		content func(image, out string) string
	}{
		{"pull -q IMAGE", 1, func(image, _ string) string { return u.content("image", image) }},
		{"run --rm --network none IMAGE", 125, func(_, out string) string { return out }},
		{"container create --pull always IMAGE", 1, func(_, id string) string {
			content := u.content("container", id)
			u.must("rm " + id)
			return content
		}},
		{"service create -d --replicas 0 IMAGE", 1, func(image, id string) string { return serviceImage(id, image) }},
		{"service update -d --image IMAGE web", 1, func(image, _ string) string { return serviceImage("web", image) }},
		{"image build --compress -t built -", 1, func(_, _ string) string { return u.content("image", "built") }},
	} {
		for _, tag := range []string{"old", "overwritten", "unsigned", "lost"} {
			if tag == "lost" && strings.HasPrefix(command.args, "service") {
				continue // only a task needs the image
			}
			image := repository + ":" + tag
			u.tag("bad:1", image)
			u.remove(good)
			args := strings.ReplaceAll(command.args, "IMAGE", image)
			out, complaints, code := u.try(u.netctl, "FROM "+image+"\nLABEL built=1\n", args)
			if tag == "unsigned" || tag == "lost" {
				if code != command.failure || tag == "unsigned" && !strings.Contains(complaints, "valid trust data") {
					u.t.Errorf("%s (%s): got exit code %d, %s\n%s", args, tag, code, out, complaints)
				}
			} else if code != 0 {
				u.t.Errorf("%s (%s): exit code %d\n%s", args, tag, code, complaints)
			} else if got := command.content(image, out); got != "good" {
				u.t.Errorf("%s (%s) uses the image %q", args, tag, got)
			}
		}
	}
}

// verifyDelegations checks that a push signs with the user's delegations, and that only targets/releases counts.
func verifyDelegations(owner user, dir string) {
	notary := func(u user, args string) {
		u.run(labtest.Cache(u.t)+"/clients/notary",
			fmt.Sprintf("-s https://%s --tlscacert %s/cert.pem -d %s/trust %s", notaryAddress, dir, u.home, args))
	}
	for _, role := range []string{"releases", "testers"} {
		signer := owner
		signer.home = owner.t.TempDir()
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		check(owner.t, err)
		private, err := x509.MarshalPKCS8PrivateKey(key)
		check(owner.t, err)
		public, err := x509.MarshalPKIXPublicKey(key.Public())
		check(owner.t, err)
		writePEM(owner.t, signer.home+"/signer.key", "PRIVATE KEY", private)
		writePEM(owner.t, signer.home+"/signer.pem", "PUBLIC KEY", public)
		notary(signer, "key import --role signer "+signer.home+"/signer.key")
		notary(owner, "delegation add -p --all-paths "+repository+" targets/"+role+" "+signer.home+"/signer.pem")
		signer.push("", "bad:1", role)
	}
	owner.must("pull " + repository + ":releases")
	owner.must("pull " + repository + ":old")
	owner.mustFail("pull "+repository+":testers", "no valid trust data")
	owner.mustFail("image push "+repository+":old", "no valid signing keys")
}

// startServers starts the registry and the Notary server, and returns the directory with their files.
func startServers(t *testing.T, h lab.Host) string {
	registry, err := exec.LookPath("docker-registry")
	need.Feature(t, "docker-registry", err)
	notary, err := exec.LookPath(labtest.Cache(t) + "/clients/notary-server")
	need.Feature(t, "notary", err)
	sample := httptest.NewTLSServer(nil) // its certificate is valid for 127.0.0.1
	sample.Close()
	key, err := x509.MarshalPKCS8PrivateKey(sample.TLS.Certificates[0].PrivateKey)
	check(t, err)
	dir := t.TempDir()
	writePEM(t, dir+"/cert.pem", "CERTIFICATE", sample.Certificate().Raw)
	writePEM(t, dir+"/key.pem", "PRIVATE KEY", key)
	for name, content := range map[string][]byte{
		"registry.yml": fmt.Appendf(nil, `{version: 0.1, http: {addr: %q}, storage: {filesystem: {rootdirectory: %q}}}`,
			registryAddress, dir),
		"notary.json": fmt.Appendf(nil, `{"trust_service": {"type": "local"}, "storage": {"backend": "memory"},
			"server": {"http_addr": %q, "tls_cert_file": "cert.pem", "tls_key_file": "key.pem"}}`, notaryAddress),
	} {
		check(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	for address, args := range map[string][]string{
		registryAddress: {registry, "serve", dir + "/registry.yml"},
		notaryAddress:   {notary, "-config", dir + "/notary.json"},
	} {
		cmd := h.Command(t.Context(), args...)
		check(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills the server
		labtest.Eventually(t, time.Minute, args[0]+" listens", func() error {
			conn, err := netns.Dial(t.Context(), h.NamespacePath(), "tcp", address)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	return dir
}

func writePEM(t *testing.T, path, kind string, content []byte) {
	check(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}), 0o600))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
