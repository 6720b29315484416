// Package returnpath leads a task's answers to clients of published ports back through the node that they entered by,
// without connection tracking: two programs at the task's link to the ingress network keep that node in the mark of
// each TCP socket. returnpath.c has the programs. They also drop what the task sends there of its own accord.
//
// They have no tables and no settings, and stay for as long as the link. They serve TCP only, because only there the
// kernel has a socket for each client. The caller routes packets with netfilter.MarkReply to the link.
package returnpath

import (
	"errors"
	"fmt"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"

	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
)

// The generated files hold the programs. TestGenerated compares them with the source.
//
//go:generate ./generate

// load loads the programs once for the process. All links share them.
var load = sync.OnceValues(func() (rtnl.Filters, error) {
	var p programPrograms
	if err := errors.Join(rlimit.RemoveMemlock(), loadProgramObjects(&p, nil)); err != nil {
		return rtnl.Filters{}, fmt.Errorf("load the programs of the return path: %w", err)
	}
	in, inErr := filterOf(p.FromEntry)
	out, outErr := filterOf(p.ToEntry)
	return rtnl.Filters{Ingress: in, Egress: out}, errors.Join(inErr, outErr)
})

func filterOf(p *ebpf.Program) (rtnl.Filter, error) {
	info, err := p.Info()
	if err != nil {
		return rtnl.Filter{}, fmt.Errorf("describe %s: %w", p, err)
	}
	return rtnl.Filter{Program: p, Tag: info.Tag}, nil
}

// Probe returns nil, or why this kernel cannot run the programs.
func Probe() error {
	return netns.WithTemporary(func(path string) error { return Apply(path, "lo", true) })
}

// Differences describes what Apply would change.
func Differences(namespace, link string, attached bool) ([]string, error) {
	want, err := filters(attached)
	if err != nil {
		return nil, err
	}
	switch have, err := rtnl.ReadFilters(namespace, link); {
	case err != nil || have.Ingress.Tag == want.Ingress.Tag && have.Egress.Tag == want.Egress.Tag:
		return nil, err
	case attached:
		return []string{"attach the programs of the return path to " + link}, nil
	}
	return []string{"detach the programs of the return path from " + link}, nil
}

// Apply makes a link have this version's programs, or none. It replaces those that are there in one step each.
func Apply(namespace, link string, attached bool) error {
	want, err := filters(attached)
	if err != nil {
		return err
	}
	return rtnl.SetFilters(namespace, link, want)
}

func filters(attached bool) (rtnl.Filters, error) {
	if !attached {
		return rtnl.Filters{}, nil
	}
	return load()
}
