//go:build linux

package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/returnpath"
)

// checkUntracked returns an error if the firewall has something that needs connection tracking.
func checkUntracked(f Firewall) error {
	for _, r := range f.Redirects {
		if !r.From.Addr().Is4() || !r.From.Addr().IsLoopback() || r.From.Addr() != r.To.Addr() {
			return fmt.Errorf("redirect %s to %s: connection tracking is required", r.From, r.To)
		}
	}
	f.Redirects = nil
	if !reflect.DeepEqual(f, Firewall{Namespace: f.Namespace, ReplyOnlyLink: f.ReplyOnlyLink, Untracked: true}) {
		return errors.New("a firewall without connection tracking supports only redirects and a reply-only link")
	}
	return nil
}

// redirectTable returns the table that changes the port of each packet that loopback receives, and that of each answer.
// Packets of other links do not pass it. It is empty without redirects.
func redirectTable(redirects []Redirect) netfilter.Table {
	l := netfilter.Layout{Table: RedirectTable, Family: nftables.TableFamilyNetdev}
	if len(redirects) == 0 {
		return netfilter.Table{Layout: l}
	}
	const sourcePort, destPort = 0, 2 // offsets
	f := netfilter.IPv4
	chain := netfilter.Chain{Name: "loopback", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookIngress,
		Priority: nftables.ChainPriorityFilter}
	for _, r := range redirects {
		rule := func(comment string, addr expr.Any, offset uint32, before, after uint16) netfilter.Rule {
			// Every loopback packet runs the first comparison. The address comes first, because the kernel loads it
			// inline but calls a function to load the EtherType.
			return netfilter.Rule{Comment: fmt.Sprintf("%s %s/%s", comment, r.From, r.Protocol), Exprs: netfilter.Join(
				[]expr.Any{addr, &expr.Cmp{Register: netfilter.Reg1, Data: r.From.Addr().AsSlice()}},
				frameIs(unix.ETH_P_IP), replacePort(r.Protocol, offset, before, after))}
		}
		chain.Rules = append(chain.Rules, rule("to", f.LoadDest(netfilter.Reg1), destPort, r.From.Port(), r.To.Port()),
			rule("from", f.LoadSource(netfilter.Reg1), sourcePort, r.To.Port(), r.From.Port()))
	}
	l.Device, l.Chains = "lo", []netfilter.Chain{chain}
	return netfilter.Table{Layout: l}
}

// replacePort matches a TCP or UDP port at an offset of the transport header, and replaces it. Most loopback packets
// have no checksum, but the kernel computes and verifies it for TCP resets and corked datagrams.
func replacePort(protocol lb.Protocol, offset uint32, before, after uint16) []expr.Any {
	const length, header, tcpChecksumOffset = 2, expr.PayloadBaseTransportHeader, 16
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: netfilter.Reg1, Base: header,
		Offset: offset, Len: length}
	exprs := append(netfilter.Proto(protocol.Number()),
		&expr.Payload{DestRegister: netfilter.Reg1, Base: header, Offset: offset, Len: length},
		&expr.Cmp{Register: netfilter.Reg1, Data: netfilter.PortKey(before)[:length]},
		&expr.Immediate{Register: netfilter.Reg1, Data: netfilter.PortKey(after)[:length]})
	if protocol == lb.UDP { // an update would corrupt the value 0, which means that the datagram has no checksum
		return netfilter.Join(exprs, []expr.Any{write}, netfilter.ClearUDPChecksum())
	}
	write.CsumType, write.CsumOffset = expr.CsumTypeInet, tcpChecksumOffset
	return append(exprs, write)
}

// programDifferences describes what is wrong with the programs of the return path. They belong at the ReplyOnlyLink of
// an untracked namespace, and nowhere else.
func programDifferences(f Firewall) ([]string, error) {
	if f.ReplyOnlyLink == "" {
		return nil, nil
	}
	return returnpath.Differences(f.Namespace, f.ReplyOnlyLink, f.Untracked)
}

// prepareTracking makes an untracked namespace ready for the tables of a return path, while its connections go on. The
// kernel begins to track as soon as it has the rule that sets a zone, which needs a transaction of its own. A flow that
// it found before the other rules would collide with itself in its zone, so nothing is tracked until they are there.
func prepareTracking(ctx context.Context, f Firewall) error {
	c, err := netfilter.Open(f.Namespace)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = write(ctx, c, netfilter.Table{Layout: netfilter.Layout{Table: ReturnTable, Chains: []netfilter.Chain{{
		Name: "enter", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityRaw, Rules: []netfilter.Rule{{Comment: "not yet", Exprs: append(
			netfilter.Interface(expr.MetaKeyIIFNAME, expr.CmpOpEq, f.ReplyOnlyLink), &expr.Notrack{})}}}}}})
	if err == nil { // as overlay/vxlan does where a new namespace needs it
		_, err = netfilter.Sysctl(f.Namespace, "net/ipv4/tcp_early_demux", "0")
	}
	return err
}

// Tracks reports whether a namespace has a firewall that uses connection tracking. Its connections may then depend on
// that.
func (d *Driver) Tracks(namespace string) (bool, error) {
	defer d.locks.Lock(namespace)()
	c, err := netfilter.Open(namespace)
	if err != nil {
		return false, err
	}
	defer c.Close()
	return c.HasTable(netfilter.Layout{Table: NATTable})
}
