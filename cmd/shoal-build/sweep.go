package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	ctrd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/sirupsen/logrus"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"shoal/node/builder/protocol"
)

// stepsDir has a directory for each RUN step, named as runc names its container.
func stepsDir(s protocol.Start) string { return filepath.Join(s.ExecDir, "steps") }

// contextsDir has the contexts that clients have sent as archives, while they are built.
func contextsDir(s protocol.Start) string { return filepath.Join(s.StateDir, "contexts") }

// cacheDir has BuildKit's records. The layers themselves are containerd's.
func cacheDir(s protocol.Start) string { return filepath.Join(s.StateDir, "cache") }

// sweep ends the RUN steps that a killed process has left, and removes their files. No build may run.
func sweep(s protocol.Start) error {
	steps, err := os.ReadDir(stepsDir(s))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, step := range steps {
		if !step.IsDir() {
			continue
		}
		if out, err := exec.Command("runc", "delete", "--force", step.Name()).CombinedOutput(); err != nil {
			return fmt.Errorf("stop the RUN step %s: %w: %s", step.Name(), err, out)
		}
		if err := mount.UnmountAll(filepath.Join(stepsDir(s), step.Name(), "rootfs"), 0); err != nil {
			return fmt.Errorf("unmount the files of the RUN step %s: %w", step.Name(), err)
		}
	}
	return errors.Join(os.RemoveAll(stepsDir(s)), os.RemoveAll(contextsDir(s)))
}

// dropDamagedCache empties the build cache if one of its databases is missing or cannot be opened. It also releases
// the layers that containerd keeps for records that are gone, which nothing else ever would.
func dropDamagedCache(ctx context.Context, s protocol.Start) error {
	var damage error
	for _, name := range []string{cacheDB, historyDB, filepath.Join("containerd-"+s.Snapshotter, "metadata_v2.db")} {
		damage = errors.Join(damage, checkDatabase(filepath.Join(cacheDir(s), name)))
	}
	if damage == nil {
		return nil
	}
	if _, err := os.Stat(cacheDir(s)); err == nil {
		logrus.Errorf("failed to read the build cache, starting with an empty cache: %v", damage)
	}
	client, err := ctrd.New(s.Containerd, ctrd.WithDefaultNamespace(s.Namespace))
	if err != nil {
		return fmt.Errorf("connect to containerd at %s: %w", s.Containerd, err)
	}
	defer client.Close()
	// BuildKit gives this label to the lease of each record. shoald's leases do not have it.
	leases, err := client.LeasesService().List(ctx, `labels."containerd.io/gc.flat"`)
	if err != nil {
		return fmt.Errorf("list the leases of the build cache: %w", err)
	}
	for _, l := range leases {
		if err := client.LeasesService().Delete(ctx, l); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("release the build cache lease %s: %w", l.ID, err)
		}
	}
	return errors.Join(os.RemoveAll(cacheDir(s)), os.MkdirAll(cacheDir(s), 0o700))
}

func checkDatabase(path string) (err error) {
	defer func() {
		if recover() != nil { // that is how bbolt reports damaged pages
			err = fmt.Errorf("%s: %w", path, bolterrors.ErrInvalid)
		}
	}()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true, PreLoadFreelist: true})
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return db.Close()
}
