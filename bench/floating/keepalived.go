package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
)

// keepalivedConfig has one instance with the defaults, and one with the protocol version, the interval and the priority
// of Shoal's first backup. Both hosts have the same priority, so a host that returns does not take an address back.
const keepalivedConfig = `vrrp_instance defaults {
	interface %[1]s
	virtual_router_id 1
	virtual_ipaddress {
		%[2]s
	}
}
vrrp_instance fast {
	interface %[1]s
	virtual_router_id 2
	version 3
	advert_int 0.2
	priority 150
	virtual_ipaddress {
		%[3]s
	}
}
`

// slowestInterval is keepalived's default interval between advertisements.
const slowestInterval = time.Second

// keepalived is the process group of keepalived on one host.
type keepalived struct {
	cmd     *exec.Cmd
	started time.Time
}

func (b *bench) startKeepalived(ctx context.Context, h lab.Host) error {
	program, err := exec.LookPath("keepalived")
	if err != nil {
		return fmt.Errorf("%w: run test/tools/setup/packages floating", err)
	}
	dir, err := os.MkdirTemp(h.Dir, "keepalived") // a killed process leaves its PID files
	if err != nil {
		return err
	}
	config := filepath.Join(dir, "keepalived.conf")
	err = os.WriteFile(config, fmt.Appendf(nil, keepalivedConfig, lab.ClientLink, defaults.addr, fast.addr), 0o644)
	if err != nil {
		return err
	}
	cmd := h.Command(context.WithoutCancel(ctx), program, "--dont-fork", "--vrrp", "--no-syslog", "--use-file", config,
		"--pid", filepath.Join(dir, "main.pid"), "--vrrp_pid", filepath.Join(dir, "vrrp.pid"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start keepalived on %s: %w", h.Name, err)
	}
	b.keepalived[h] = &keepalived{cmd, time.Now()}
	return nil
}

// kill ends keepalived without a last advertisement. A second call does nothing.
func (k *keepalived) kill() error {
	if k.cmd.ProcessState != nil {
		return nil
	}
	if err := syscall.Kill(-k.cmd.Process.Pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill keepalived: %w", err)
	}
	_ = k.cmd.Wait() // reports the signal
	return nil
}

// addKeepalived starts keepalived on both candidates, so that Shoal's holder holds all addresses.
func (b *bench) addKeepalived(ctx context.Context) error {
	holder, err := b.settle(ctx, shoal)
	if err != nil {
		return err
	}
	if err := b.startKeepalived(ctx, holder); err != nil {
		return err
	}
	err = await(ctx, "the addresses of keepalived", func(context.Context) error {
		_, err := failover.Holder(b.lab, addrsOf(contenders)...)
		return err
	})
	if err != nil {
		return err
	}
	return b.startKeepalived(ctx, b.other(holder))
}
