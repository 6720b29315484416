package stackfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	oldtypes "github.com/docker/cli/cli/compose/types"
)

// This file handles files that compose-go rejects and docker stack deploy accepts.

// fallBack returns the stack as docker stack deploy reads it. It returns the cause for which compose-go rejected the
// files if docker stack deploy rejects them too, or would drop a restriction.
func (f files) fallBack(cause error) (*Stack, error) {
	if errors.As(cause, new(finalError)) {
		return nil, cause
	}
	old, notOld := loadOld(f.details)
	if notOld != nil {
		return nil, cause
	}
	if f.Project && !f.Implicit {
		return nil, legacyInProject(cause)
	}
	if lost := f.prescan.oldLoses; len(lost) > 0 {
		return nil, fmt.Errorf(
			"%w\nFix this error. docker stack deploy ignores it, but drops these restrictions or devices:\n  %s",
			cause, strings.Join(lost, "\n  "))
	}
	stack := newStack(f.Name)
	stack.projectMode, stack.implicit, stack.parserErr = f.Project, f.Implicit, cause
	stack.Config, stack.unsafe = old, f.prescan.unsafe
	stack.Notes = []string{"the files were loaded with the legacy parser of docker stack deploy, because the Compose " +
		"parser failed: " + cause.Error()}
	for _, what := range f.prescan.oldDrops {
		stack.Notes = append(stack.Notes, leftOut+what)
	}
	stack.Notes = append(stack.Notes, f.prescan.notes...)
	return stack, nil
}

func legacyInProject(cause error) error {
	return fmt.Errorf("%w\nFix this error, or deploy a new stack with --project=false, which ignores it", cause)
}

// leftOut begins the note about a key that is not deployed.
const leftOut = "ignored, as in docker stack deploy: "

// droppedByOld lists the keys of a service that docker stack deploy accepts and does not send.
var droppedByOld = slices.Concat(oldtypes.UnsupportedProperties,
	[]string{"container_name", "depends_on", "oom_score_adj", "tmpfs"})

// noteOldLosses records what docker stack deploy would drop of a service.
func (s *prescan) noteOldLosses(at place, service string, m mapping) {
	for _, key := range droppedByOld {
		if m[key] != nil {
			s.oldDrops = append(s.oldDrops, "service "+service+": "+key)
		}
	}
	networks, _ := m["networks"].(map[string]any)
	for _, name := range sorted(networks) {
		on, _ := networks[name].(map[string]any)
		for _, key := range []string{"ipv4_address", "ipv6_address"} {
			if on[key] != nil {
				s.oldDrops = append(s.oldDrops, "service "+service+": networks."+name+"."+key)
			}
		}
	}
	lose := func(key, value string) {
		s.oldLoses = append(s.oldLoses, fmt.Sprintf("service %s: %s: %s", service, key, value))
	}
	if mode := s.expand(at, m["network_mode"]); restrictsNetwork(mode) {
		lose("network_mode", mode)
	}
	options, _ := m["security_opt"].([]any)
	for _, item := range options {
		if option := s.expand(at, item); restrictsProcess(option) {
			lose("security_opt", option)
		}
	}
	devices, _ := m["devices"].([]any)
	for _, item := range devices {
		lose("devices", s.expand(at, item))
	}
	ports, _ := m["ports"].([]any)
	for _, item := range ports {
		port := s.expand(at, item)
		if parts := strings.Split(port, ":"); len(parts) > 2 && restrictsPort(strings.Join(parts[:len(parts)-2], ":")) {
			lose("ports", port)
		}
	}
}

// restrictsNetwork reports whether a service would reach more without its network_mode.
func restrictsNetwork(mode string) bool { return mode == "none" || strings.Contains(mode, ":") }

// restrictsProcess reports whether a container could do more without an entry of security_opt.
func restrictsProcess(option string) bool {
	return !slices.ContainsFunc([]string{"unconfined", "disable", "false"},
		func(value string) bool { return strings.HasSuffix(option, value) })
}

// restrictsPort reports whether more clients would reach a published port without its host address.
func restrictsPort(addr string) bool {
	return !slices.Contains([]string{"", "0.0.0.0", "::"}, strings.Trim(addr, "[]"))
}

// meansReadOnly reports whether an unknown mount option is a misspelling of ro.
func meansReadOnly(option string) bool {
	return slices.Contains([]string{"r", "ro", "r0", "or", "read", "readonly"},
		strings.NewReplacer("-", "", "_", "").Replace(strings.TrimSuffix(strings.ToLower(option), "=true")))
}
