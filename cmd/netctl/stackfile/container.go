package stackfile

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/docker/docker/api/types/mount"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/go-units"

	"shoal/control/api"
)

// This file translates what a service says of its containers.

func (s *service) mounts() {
	for i, m := range s.items("volumes") {
		v := s.config.Volumes[i]
		if v.Bind != nil && bool(v.Bind.CreateHostPath) {
			s.amendMount(v.Target, func(m *mount.Mount) {
				m.BindOptions = cmp.Or(m.BindOptions, &mount.BindOptions{})
				m.BindOptions.CreateMountpoint = true
			})
		}
		if v.Tmpfs != nil {
			s.amendMount(v.Target, func(m *mount.Mount) {
				m.TmpfsOptions = &mount.TmpfsOptions{SizeBytes: int64(v.Tmpfs.Size), Mode: os.FileMode(v.Tmpfs.Mode)}
			})
		}
		m.take("tmpfs")
		m.at("bind").take("create_host_path", "selinux") // nodes label no files
		for _, options := range []string{"bind", "volume"} {
			if len(m.at(options)) == 0 {
				m.take(options)
			}
		}
	}
	s.take("tmpfs")
	for _, text := range s.config.Tmpfs {
		s.tmpfs(text)
	}
	if s.take("shm_size") {
		s.tmpfs(fmt.Sprint("/dev/shm:size=", int64(s.config.ShmSize)))
	}
}

func (s *service) amendMount(target string, change func(*mount.Mount)) {
	s.amend(func(c *swarm.ContainerSpec) {
		for i := range c.Mounts {
			if c.Mounts[i].Target == target {
				change(&c.Mounts[i])
			}
		}
	})
}

// tmpfs adds a mount that is written as PATH or PATH:OPTION,OPTION.
func (s *service) tmpfs(text string) {
	target, options, _ := strings.Cut(text, ":")
	m := mount.Mount{Type: mount.TypeTmpfs, Target: target, TmpfsOptions: &mount.TmpfsOptions{}}
	for _, option := range splitList(options) {
		var err error
		switch name, value, _ := strings.Cut(option, "="); name {
		case "size":
			m.TmpfsOptions.SizeBytes, err = units.RAMInBytes(value)
		case "mode":
			var mode uint64
			mode, err = strconv.ParseUint(value, 8, 32)
			m.TmpfsOptions.Mode = os.FileMode(mode)
		case "ro", "rw":
			m.ReadOnly = name == "ro"
		default: // the managers say which ones there are
			m.TmpfsOptions.Options = append(m.TmpfsOptions.Options, strings.SplitN(option, "=", 2))
		}
		if err != nil {
			s.cannot("tmpfs: %s: write it as in size=64m,mode=1777", text)
		}
	}
	s.amend(func(c *swarm.ContainerSpec) { c.Mounts = append(c.Mounts, m) })
}

// files gives the modes of secrets and configs the form of numbers.
func (s *service) files() {
	for i, m := range s.items("secrets") {
		if mode := s.config.Secrets[i].Mode; mode != nil {
			m["mode"] = int(*mode)
		}
		m["target"] = strings.TrimPrefix(s.config.Secrets[i].Target, "/run/secrets/") // as the older format has it
	}
	for i, m := range s.items("configs") {
		if mode := s.config.Configs[i].Mode; mode != nil {
			m["mode"] = int(*mode)
		}
	}
}

func (s *service) privileges() {
	s.take("security_opt", "devices")
	for _, option := range s.config.SecurityOpt {
		change, known := map[string]func(*swarm.Privileges){
			"no-new-privileges":       func(p *swarm.Privileges) { p.NoNewPrivileges = true },
			"no-new-privileges=true":  func(p *swarm.Privileges) { p.NoNewPrivileges = true },
			"no-new-privileges=false": func(p *swarm.Privileges) { p.NoNewPrivileges = false },
			"seccomp=unconfined": func(p *swarm.Privileges) {
				p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
			},
			"apparmor=unconfined": func(p *swarm.Privileges) {
				p.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
			},
			"label=disable": func(*swarm.Privileges) {}, // as it is anyway
		}[strings.Replace(option, ":", "=", 1)]
		if !known {
			s.cannot("security_opt: %s: there are no-new-privileges, seccomp:unconfined and apparmor:unconfined",
				option)
			continue
		}
		s.amend(func(c *swarm.ContainerSpec) {
			c.Privileges = cmp.Or(c.Privileges, &swarm.Privileges{})
			change(c.Privileges)
		})
	}
	var devices []string
	for _, d := range s.config.Devices {
		if strings.HasPrefix(d.Source, "/") {
			s.cannot("devices: %s: describe it for the Container Device Interface, and give that name", d.Source)
		} else {
			devices = append(devices, d.Source)
		}
	}
	if len(devices) > 0 {
		s.label(api.LabelDevices, strings.Join(devices, ","))
	}
}

func (s *service) process() {
	if s.take("group_add") {
		s.amend(func(c *swarm.ContainerSpec) { c.Groups = s.config.GroupAdd })
	}
	if s.take("dns_opt") {
		s.amend(func(c *swarm.ContainerSpec) {
			c.DNSConfig = cmp.Or(c.DNSConfig, &swarm.DNSConfig{})
			c.DNSConfig.Options = s.config.DNSOpts
		})
	}
	if s.take("extra_hosts") {
		var hosts []any
		for _, host := range sorted(s.config.ExtraHosts) {
			for _, addr := range s.config.ExtraHosts[host] {
				hosts = append(hosts, host+":"+addr)
			}
		}
		s.mapping["extra_hosts"] = hosts
	}
}
