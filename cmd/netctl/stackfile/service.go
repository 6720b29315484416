package stackfile

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/docker/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// service translates one service: it reads config, and changes mapping.
type service struct {
	*Stack
	mapping
	config  types.ServiceConfig
	project *types.Project
	top     mapping
	// noted has the services for each note, so that fifty services with the same key make one line.
	noted map[string][]string
}

func (s *service) cannot(format string, args ...any) {
	s.impossible = append(s.impossible, "service "+s.config.Name+": "+fmt.Sprintf(format, args...))
}

// cannotDrop is cannot for a key that may restrict access. If it does, the stack is not deployed without the key.
func (s *service) cannotDrop(restricts bool, format string, args ...any) {
	if !restricts {
		s.cannot(format, args...)
		return
	}
	s.unsafe = append(s.unsafe, "service "+s.config.Name+": "+fmt.Sprintf(format, args...))
}

func (s *service) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.noted[text], s.config.Name) {
		s.noted[text] = append(s.noted[text], s.config.Name)
	}
}

func (s *service) amendSpec(change func(*swarm.ServiceSpec)) {
	name := s.nameOf(s.config.Name, "")
	s.amendments[name] = append(s.amendments[name], change)
}

func (s *service) amend(change func(*swarm.ContainerSpec)) {
	s.amendSpec(func(spec *swarm.ServiceSpec) { change(spec.TaskTemplate.ContainerSpec) })
}

// label says with a label what the file says with a key, unless the file has that label too.
func (s *service) label(key, name, value string) {
	labels := s.at("deploy", "labels")
	if labels.setDefault(name, value); labels[name] != value {
		s.note("the label %s counts in place of %s", name, key)
	}
}

// waysOut has the keys that no service can have, by what to do instead.
var waysOut = map[string][]string{
	"give it the capabilities that it needs with cap_add": {"privileged"},
	"mount the same volumes in both services":             {"volumes_from"},
	"put both on one external network":                    {"external_links"},
	"name its devices in the label " + labels.Devices:     {"gpus", "device_cgroup_rules"},
	"let its entrypoint do that":                          {"post_start", "pre_stop"},
	"mount the socket with volumes":                       {"use_api_socket"},
	"run it as a service with an image":                   {"provider", "models"},
	"limit it with cpus and mem_limit": {"blkio_config", "cpu_count", "cpu_percent", "cpu_period", "cpu_quota",
		"cpu_rt_period", "cpu_rt_runtime", "cpu_shares", "cpuset", "memswap_limit", "mem_swappiness",
		"oom_kill_disable", "storage_opt"},
	"only docker compose can give a container that": {"annotations", "cgroup", "cgroup_parent", "domainname",
		"ipc", "mac_address", "pid", "runtime", "userns_mode", "uts"},
}

func (s *service) translate() {
	inOlderForms(s.mapping, s.config)
	for _, instead := range sorted(waysOut) {
		for _, key := range waysOut[instead] {
			if s.take(key) {
				s.cannot("%s: %s", key, instead)
			}
		}
	}
	// These have had their effect when the file was read, or have none: on a network all ports are open.
	s.take("label_file", "expose")
	if s.take("attach") {
		s.note("attach is for docker compose up; netctl service logs shows the output")
	}
	for _, step := range []func(){s.image, s.order, s.restart, s.resources, s.networks, s.ports, s.mounts,
		s.privileges, s.process, s.command} {
		step()
	}
}

func (s *service) image() {
	if s.take("build") {
		image := cmp.Or(s.config.Image, s.project.Name+"-"+s.config.Name)
		s.mapping["image"] = image
		s.note("it runs the image %s, which docker compose -p %s build makes", image, s.project.Name)
	}
	if s.take("develop") {
		s.note("develop is for docker compose watch")
	}
	if s.take("pull_policy") {
		s.note("--resolve-image says in place of pull_policy whether the registry is asked")
	}
	if s.take("platform") {
		system, rest, _ := strings.Cut(s.config.Platform, "/")
		processor, variant, _ := strings.Cut(rest, "/")
		if variant != "" {
			s.note("platform: it runs on every node with %s/%s, be it a %s or not", system, processor, variant)
		}
		s.amendSpec(func(spec *swarm.ServiceSpec) {
			spec.TaskTemplate.Placement.Platforms = []swarm.Platform{{OS: system, Architecture: processor}}
		})
	}
}

// order makes a label of depends_on. A service that must have completed becomes a job.
func (s *service) order() {
	s.take("depends_on")
	var first []string
	for _, name := range sorted(s.config.DependsOn) {
		if first = append(first, name); s.config.DependsOn[name].Restart && !linksTo(s.config, name) {
			s.note("it is not restarted with %s", name)
		}
		if s.config.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
			other := s.top.at("services", name, "deploy")
			if other.setDefault("mode", "replicated-job"); !strings.HasSuffix(other.text("mode"), "-job") {
				s.note("it waits until %s runs, which never completes in the mode %s: make that a job", name,
					other["mode"])
			}
		}
		if !s.config.DependsOn[name].Required {
			s.note("it waits for %s in spite of required: false, because that is deployed too", name)
		}
	}
	if len(first) > 0 {
		s.label("depends_on", labels.DependsOn, strings.Join(first, ","))
	}
}

// linksTo reports whether links names a service. compose-go makes a dependency with restart of each link.
func linksTo(config types.ServiceConfig, name string) bool {
	return slices.ContainsFunc(config.Links, func(link string) bool { return strings.HasPrefix(link+":", name+":") })
}

func (s *service) restart() {
	if !s.take("restart") {
		return
	}
	if s.at("deploy")["restart_policy"] != nil {
		s.note("deploy.restart_policy counts in place of restart")
		return
	}
	condition, attempts, _ := strings.Cut(s.config.Restart, ":")
	switch policy := s.at("deploy", "restart_policy"); condition {
	case types.RestartPolicyNo:
		policy["condition"] = "none"
	case types.RestartPolicyAlways, types.RestartPolicyUnlessStopped: // as every service
		s.at("deploy").take("restart_policy")
	case types.RestartPolicyOnFailure:
		policy["condition"] = condition
		if n, err := strconv.Atoi(attempts); err == nil {
			policy["max_attempts"] = n
		} else if attempts != "" {
			s.cannot("restart: %s: write a number of attempts, as in on-failure:3", s.config.Restart)
		}
	default:
		s.at("deploy").take("restart_policy")
		s.cannot("restart: %s: choose no, always, unless-stopped or on-failure", s.config.Restart)
	}
}

func (s *service) resources() {
	if s.mapping["cpus"] != nil {
		s.mapping["cpus"] = fmt.Sprint(s.mapping["cpus"])
	}
	for key, to := range map[string][]string{
		"scale": {"replicas"}, "cpus": {"resources", "limits", "cpus"}, "mem_limit": {"resources", "limits", "memory"},
		"pids_limit": {"resources", "limits", "pids"}, "mem_reservation": {"resources", "reservations", "memory"},
	} {
		if value := s.mapping[key]; s.take(key) {
			s.at("deploy").at(to[:len(to)-1]...).setDefault(to[len(to)-1], value)
		}
	}
	for _, kind := range []string{"limits", "reservations"} {
		r, _ := s.at("deploy", "resources")[kind].(map[string]any)
		if mapping(r).take("devices") {
			s.cannot("deploy.resources.%s.devices: name them in the label %s", kind, labels.Devices)
		}
	}
}

func (s *service) networks() {
	switch mode := s.config.NetworkMode; {
	case !s.take("network_mode"):
	case mode == "host" || mode == "none":
		s.top.at("networks")["shoal-"+mode] = map[string]any{"external": true, "name": mode}
		s.at("networks", "shoal-"+mode)
	default:
		s.cannotDrop(restrictsNetwork(mode),
			"network_mode: %s: put the services on one network, where they reach each other by name", mode)
	}
	if s.take("container_name") {
		if s.addAlias(s.config.Name, s.config.ContainerName); len(s.config.Networks) == 0 {
			s.note("container_name has no effect without a network")
		}
	}
	s.take("links")
	for _, link := range s.config.Links {
		if name, alias, has := strings.Cut(link, ":"); has {
			s.addAlias(name, alias)
		}
	}
	for _, key := range sorted(s.config.Networks) {
		for _, choice := range []string{"ipv4_address", "ipv6_address", "link_local_ips", "mac_address", "gw_priority",
			"priority"} {
			if s.at("networks", key).take(choice) {
				s.cannot("networks.%s.%s: tasks come and go, so reach the service by its name", key, choice)
			}
		}
		if name := s.at("networks", key)["interface_name"]; s.at("networks", key).take("interface_name") {
			s.at("networks", key, "driver_opts")[api.InterfaceNameOption] = name
		}
	}
}

// addAlias gives a service one more name on all its networks.
func (s *service) addAlias(name, alias string) {
	for key := range s.project.Services[name].Networks {
		on := s.top.at("services", name, "networks", key)
		if aliases, _ := on["aliases"].([]any); alias != name && !slices.Contains(aliases, any(alias)) {
			on["aliases"] = append(aliases, alias)
		}
	}
}

func (s *service) ports() {
	addrs := map[string][]string{}
	for i, m := range s.items("ports") {
		p := s.config.Ports[i]
		if m.take("app_protocol") {
			s.note("app_protocol has no effect: ports are balanced by connection")
		}
		if m.take("name") {
			s.namePort(p)
		}
		m.take("host_ip")
		if m.text("published") != "" && m.take("published") {
			s.cannot("ports: %s for the one port %d: choose one of them", p.Published, p.Target)
		}
		if strings.Trim(p.HostIP, "[]") == "::1" {
			s.cannotDrop(true, "ports: a service cannot publish a port at [::1]: use 127.0.0.1")
		} else if restrictsPort(p.HostIP) {
			if addrs[p.Published] = append(addrs[p.Published], p.HostIP); m["published"] == nil {
				s.cannotDrop(true, "ports: %d at %s needs a published port", p.Target, p.HostIP)
			}
		}
	}
	for _, port := range sorted(addrs) {
		s.label("the address in ports", labels.Publish+"."+port, strings.Join(slices.Compact(addrs[port]), ","))
	}
	var once []any // a port at two addresses is one port
	seen := map[string]bool{}
	for _, m := range s.items("ports") {
		if key := fmt.Sprint(m); !seen[key] {
			once, seen[key] = append(once, map[string]any(m)), true
		}
	}
	if once != nil {
		s.mapping["ports"] = once
	}
}

func (s *service) namePort(p types.ServicePortConfig) {
	s.amendSpec(func(spec *swarm.ServiceSpec) {
		for i, port := range spec.EndpointSpec.Ports {
			if port.TargetPort == p.Target && string(port.Protocol) == p.Protocol &&
				fmt.Sprint(port.PublishedPort) == cmp.Or(p.Published, "0") {
				spec.EndpointSpec.Ports[i].Name = p.Name
			}
		}
	})
}
