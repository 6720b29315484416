package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// wireGuardSocket returns the control socket of a wireguard-go process, or "" for any other process.
func wireGuardSocket(p process) string {
	args := arguments(p.pid)
	if len(args) < 2 || filepath.Base(args[0]) != "wireguard-go" {
		return ""
	}
	return filepath.Join("/run/wireguard", args[len(args)-1]+".sock")
}

// wireGuardProcesses returns the wireguard-go processes in the host's network namespace.
func (h Host) wireGuardProcesses() (found []process, err error) {
	own, err := os.Stat(h.NamespacePath())
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("identify the namespace of %s: %w", h.Name, err)
	}
	all, err := processes()
	for _, p := range all {
		namespace, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", p.pid))
		if err == nil && os.SameFile(own, namespace) && wireGuardSocket(p) != "" {
			found = append(found, p)
		}
	}
	return found, err
}

// removeTunnel removes the node tunnel's interface, routing rules and nftables table, as a reboot does.
func (h Host) removeTunnel(ctx context.Context) error {
	const commands = `ip link del shoal_tun || ! ip link show shoal_tun
		while ip rule del table 7949; do :; done
		[ -z "$(ip route show table 7949)" ] || ip route flush table 7949
		! nft list table ip shoal_tunnel || nft delete table ip shoal_tunnel`
	return run(ctx, h.Command(ctx, "sh", "-ec", commands).Args...)
}
