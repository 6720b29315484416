package main

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing/fstest"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"

	"shoal/node/runtime/runtimetest"
	"shoal/test/framework/lab"
)

//go:embed scripts
var scripts embed.FS

// pause is the process name of a pod's sandbox container.
const pause = "busybox"

// addKubernetes starts two nodes in a lab without shoald. It calls fail when a node exits.
func (b *bench) addKubernetes(ctx context.Context, config lab.Config, mode string, fail func(error)) error {
	config.Shoald = ""
	c, err := b.addCluster(ctx, "Kubernetes, "+mode, config)
	if err != nil {
		return err
	}
	hosts, shared := c.lab.Hosts(), filepath.Join(config.Dir, "shared")
	if err := b.install(ctx, shared, config.Images); err != nil {
		return err
	}
	if _, err := output(ctx, shared, "sh", "scripts/credentials.sh", hosts[0].Address.String()); err != nil {
		return err
	}
	for i, h := range hosts {
		if err := b.addCgroup(h.Namespace); err != nil {
			return err
		}
		c.daemons = append(c.daemons, filepath.Join(unifiedCgroups, h.Namespace, "daemons"))
		cmd := h.Command(context.WithoutCancel(ctx), "sh", shared+"/scripts/isolate.sh", "sh", "/opt/scripts/node.sh",
			strconv.Itoa(h.Index), h.Address.String(), hosts[1-i].Address.String(), mode)
		cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "CGROUP=" + h.Namespace, "NODE_DIR=" + h.Dir,
			"SHARED=" + shared}
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		// The node ends when its input closes, and therefore also when this process is killed.
		input, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		exited := make(chan struct{})
		go func() {
			defer close(exited)
			out, err := cmd.CombinedOutput()
			fail(errors.Join(fmt.Errorf("node %s has exited: %s", h.Namespace, out), err))
		}()
		b.onExit(func(context.Context) error {
			_ = input.Close() // already closed if the node has exited
			<-exited
			return nil
		})
	}
	c.hostCgroups = pidsCgroups
	c.orchestrator, err = newKubernetes(c, shared)
	return err
}

// install writes the scripts, programs and images of a cluster to dir.
func (b *bench) install(ctx context.Context, dir string, images []string) error {
	bin, cni := b.installation+"/bin/", b.installation+"/lib/cni/"
	return errors.Join(os.CopyFS(dir, scripts),
		copyPrograms(ctx, dir+"/bin", bin+"etcd", bin+"kube-apiserver", bin+"kube-controller-manager",
			bin+"kube-scheduler", bin+"kubelet", bin+"kube-proxy"),
		copyFiles(ctx, dir+"/cni", cni+"bridge", cni+"host-local", cni+"loopback"),
		copyFiles(ctx, dir+"/images", images...), writePauseImage(dir+"/images/pause.tar"))
}

// writePauseImage builds a sandbox image, because the lab has no registry.
func writePauseImage(path string) error {
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		return err
	}
	var config dockerspec.DockerOCIImageConfig
	config.Entrypoint = []string{"/" + pause, "sleep", "365d"}
	var archive bytes.Buffer
	files := fstest.MapFS{pause: {Data: busybox, Mode: 0o755}}
	if err := runtimetest.WriteImage(&archive, files, config, "shoal/pause:latest"); err != nil {
		return err
	}
	return os.WriteFile(path, archive.Bytes(), 0o600)
}
