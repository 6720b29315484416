package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"shoal/control/api/labels"
	"shoal/node/netsync"
	"shoal/overlay/fastpath"
	"shoal/overlay/rtnl"
)

// dataPath has the programs that carry frames past the bridges, and the links that they need.
type dataPath struct {
	*fastpath.Datapath
	links *rtnl.Kernel
}

// fastPathDir returns where the node keeps these programs.
func (cfg Config) fastPathDir() string { return filepath.Join(cfg.ExecDir, "fastpath") }

// openDataPath returns the programs, or nil if the kernel is to carry all frames, and the reason for the choice. It
// removes the programs of an earlier run if they are not wanted any more.
func openDataPath(ctx context.Context, cfg Config) (_ *dataPath, why string, err error) {
	programs, why, err := chooseDataPath(ctx, cfg.DataPath)
	if err != nil {
		return nil, "", err
	}
	if err := checkMeshReturn(cfg.MeshReturn, programs, why); err != nil {
		return nil, "", err
	}
	namespaces := filepath.Join(cfg.ExecDir, "netns")
	links, err := rtnl.New(rtnl.Config{Directory: namespaces})
	if err != nil {
		return nil, "", err
	}
	fast := fastpath.Config{Dir: cfg.fastPathDir(), Links: links, HandOver: netsync.HandOver(namespaces)}
	if !programs {
		return nil, why, errors.Join(fastpath.Remove(fast), links.Close())
	}
	return &dataPath{fastpath.New(fast), links}, why, nil
}

// chooseDataPath reports whether programs should carry the frames, and why.
func chooseDataPath(ctx context.Context, desired string) (programs bool, why string, err error) {
	switch desired {
	case "kernel":
		return false, "chosen by --datapath", nil
	case "ebpf":
		if err := fastpath.Probe(ctx); err != nil {
			return false, "", fmt.Errorf("--datapath ebpf: %w: remove the flag to use the kernel data path", err)
		}
		return true, "chosen by --datapath", nil
	case "", "auto":
		if err := fastpath.Probe(ctx); err != nil {
			return false, err.Error(), nil
		}
		return true, "the best option that this kernel supports", nil
	}
	return false, "", fmt.Errorf("unknown data path %q: choose auto, ebpf or kernel", desired)
}

// checkMeshReturn refuses a value of --mesh-return that the node cannot carry out. why is the reason for its data path.
func checkMeshReturn(text string, programs bool, why string) error {
	way, err := labels.ParseMeshReturn(cmp.Or(text, string(labels.ReturnByEntry)))
	switch {
	case err != nil:
		return fmt.Errorf("--mesh-return: %w", err)
	case way == labels.ReturnDirect && !programs:
		return fmt.Errorf("--mesh-return direct requires the ebpf data path, but this node uses the kernel data path "+
			"(%s): remove the flag", why)
	}
	return nil
}

// close releases what the process holds. The programs go on.
func (p *dataPath) close() {
	if p == nil {
		return
	}
	// The process ends: there is nobody to report an error to.
	_ = errors.Join(p.Datapath.Close(), p.links.Close())
}
