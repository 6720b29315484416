package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"shoal/control/api"
	"shoal/internal/durable"
	"shoal/internal/redact"
)

// local is Docker's driver local. A volume without options is a directory of the node. With options, a file system is
// mounted over that directory while somebody uses the volume.
type local struct {
	dir    string
	kernel Kernel
}

func (l *local) root(name string) string { return filepath.Join(l.dir, dirName(name)) }

func (l *local) data(name string) string { return filepath.Join(l.root(name), dataDir) }

func (l *local) create(_ context.Context, r *record) error {
	if err := durable.MkdirAll(l.root(r.Name), 0o701); err != nil {
		return err
	}
	return l.makeData(r.Name)
}

func (l *local) makeData(name string) error {
	// Unlike Stat, Mkdir does not wait for a server whose file system is mounted there.
	if err := os.Mkdir(l.data(name), 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// get does not look into the data, which may be on a server that is away.
func (l *local) get(_ context.Context, name string) (Volume, error) {
	if _, err := os.Lstat(l.root(name)); errors.Is(err, fs.ErrNotExist) {
		return Volume{}, errNotThere
	} else if err != nil {
		return Volume{}, err
	}
	return l.volume(name), nil
}

func (l *local) volume(name string) Volume {
	return Volume{Name: name, Driver: api.LocalVolumeDriver, Scope: "local", Mountpoint: l.data(name)}
}

// remove does nothing: the store unmounts and deletes the directory of every volume.
func (*local) remove(context.Context, *record) error { return nil }

func (l *local) mount(ctx context.Context, r *record, _ string, _ bool) (string, error) {
	path := l.data(r.Name)
	if err := l.makeData(r.Name); err != nil {
		return "", err
	}
	if len(r.Options) == 0 {
		return path, nil
	}
	if there, err := l.kernel.Mounted(path); there || err != nil {
		return path, err
	}
	device, options, err := resolve(ctx, r.Options)
	if err != nil {
		return "", err
	}
	if err := l.kernel.Mount(ctx, device, path, r.Options["type"], options); err != nil {
		return "", fmt.Errorf("failed to mount local volume: %s", redact.Text(err.Error(), r.Options))
	}
	return path, nil
}

func (l *local) unmount(ctx context.Context, r *record, _ string, last bool) error {
	if !last || len(r.Options) == 0 {
		return nil
	}
	return l.kernel.Unmount(ctx, l.data(r.Name))
}

// resolve returns the device and the mount options, with the server's name replaced by its address: the kernel does
// not look up names.
func resolve(ctx context.Context, given map[string]string) (device, options string, err error) {
	device, options = given["device"], given["o"]
	kind := given["type"]
	if kind != "cifs" && !strings.HasPrefix(kind, "nfs") {
		return device, options, nil
	}
	list := strings.Split(options, ",")
	for i, option := range list {
		if host, ok := strings.CutPrefix(option, "addr="); ok {
			addr, err := lookUp(ctx, host)
			list[i] = "addr=" + addr
			return device, strings.Join(list, ","), err
		}
	}
	if kind != "cifs" {
		return device, options, nil
	}
	share, err := url.Parse(device)
	if err != nil || share.Host == "" {
		return device, options, nil //nolint:nilerr // the kernel judges it
	}
	addr, err := lookUp(ctx, share.Hostname())
	return device, strings.TrimPrefix(options+",addr="+addr, ","), err
}

func lookUp(ctx context.Context, host string) (string, error) {
	if net.ParseIP(host) != nil {
		return host, nil
	}
	addrs, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	if err != nil {
		return "", fmt.Errorf("error resolving passed in network volume address: %w", err)
	}
	return addrs[0].String(), nil
}
