package stackfile

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"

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
		s.note("the label %s overrides %s", name, key)
	}
}

// waysOut has the keys that no service can have, by what to do instead.
var waysOut = map[string][]string{
	"add the required capabilities with cap_add":        {"privileged"},
	"mount the same volumes in both services":           {"volumes_from"},
	"attach both services to the same external network": {"external_links"},
	"list the devices under the key devices":            {"device_cgroup_rules"},
	"run these commands in the entrypoint":              {"post_start", "pre_stop"},
	"run the umask command in the entrypoint":           {"umask"},
	"mount the socket with volumes":                     {"use_api_socket"},
	"run it as a service with an image":                 {"provider", "models"},
	"set limits with cpus and mem_limit": {"blkio_config", "cpu_count", "cpu_percent", "cpu_period", "cpu_quota",
		"cpu_rt_period", "cpu_rt_runtime", "cpu_shares", "cpuset", "memswap_limit", "mem_swappiness",
		"oom_kill_disable", "storage_opt"},
	"remove this key from the Compose file, or run the container with docker compose": {"annotations", "cgroup",
		"cgroup_parent", "domainname", "ipc", "pid", "userns_mode", "uts"},
	"remove this key, or attach the service to a macvlan network": {"mac_address"},
}

func (s *service) translate() {
	inOlderForms(s.mapping, s.config)
	s.macAddress()
	for _, instead := range sorted(waysOut) {
		for _, key := range waysOut[instead] {
			if s.take(key) {
				s.cannot("%s is not supported: %s", key, instead)
			}
		}
	}
	// These have had their effect when the file was read, or have none: on a network all ports are open.
	s.take("label_file", "expose")
	if s.take("attach") {
		s.note("attach applies only to docker compose up: use netctl service logs to see the output")
	}
	for _, step := range []func(){s.image, s.order, s.restart, s.resources, s.networks, s.addresses, s.ports,
		s.mounts, s.privileges, s.devices, s.process, s.command, s.templates} {
		step()
	}
}

func (s *service) image() {
	if s.projectMode && s.config.Build != nil {
		s.addBuild()
	} else if s.take("build") {
		image := cmp.Or(s.config.Image, s.project.Name+"-"+s.config.Name)
		s.mapping["image"] = image
		s.note("build is ignored, and the service uses the image %s: build it with docker compose -p %s build", image,
			s.project.Name)
	}
	if s.take("develop") {
		s.note("develop applies only to docker compose watch")
	}
	if s.take("pull_policy") {
		s.note("pull_policy is ignored: use --resolve-image to control registry queries")
	}
	if s.take("platform") {
		system, rest, _ := strings.Cut(s.config.Platform, "/")
		processor, variant, _ := strings.Cut(rest, "/")
		if variant != "" {
			s.note("platform: tasks can run on any %s/%s node, because the variant %s is ignored", system, processor,
				variant)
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
			s.note("depends_on: restart is ignored, so the service is not restarted when %s restarts", name)
		}
		if s.config.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
			s.runOnce(name)
			other := s.top.at("services", name, "deploy")
			if other.setDefault("mode", "replicated-job"); !strings.HasSuffix(other.text("mode"), "-job") {
				s.note("depends_on: the service waits only until %s is running, because a service in %s mode never "+
					"completes: make the dependency a job", name,
					other["mode"])
			}
		}
		if !s.config.DependsOn[name].Required {
			s.note("depends_on: the service waits for %s despite required: false, because that service is also "+
				"deployed", name)
		}
	}
	if len(first) > 0 {
		s.label("depends_on", labels.DependsOn, strings.Join(first, ","))
	}
}

// runOnce gives a dependency that becomes a job the default of Compose, which never repeats a failed migration.
func (s *service) runOnce(name string) {
	switch deploy := s.top.at("services", name, "deploy"); {
	case deploy["mode"] != nil, deploy["restart_policy"] != nil, s.project.Services[name].Restart != "":
	case s.projectMode:
		deploy.at("restart_policy")["condition"] = "none"
	default:
		s.note(`depends_on: %s is repeated until it succeeds: to run it only once, give it restart: "no"`, name)
	}
}

// linksTo reports whether links names a service. compose-go makes a dependency with restart of each link.
func linksTo(config types.ServiceConfig, name string) bool {
	return slices.ContainsFunc(config.Links, func(link string) bool { return strings.HasPrefix(link+":", name+":") })
}

func (s *service) restart() {
	// Compose accepts the values of restart as conditions too.
	switch policy, _ := s.at("deploy")["restart_policy"].(map[string]any); policy["condition"] {
	case types.RestartPolicyAlways, types.RestartPolicyUnlessStopped:
		policy["condition"] = "any"
	case types.RestartPolicyNo:
		policy["condition"] = "none"
	}
	if !s.take("restart") {
		return
	}
	if s.at("deploy")["restart_policy"] != nil {
		s.note("deploy.restart_policy overrides restart")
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
			s.cannot("restart: invalid value %s: the number of attempts must be an integer, as in on-failure:3",
				s.config.Restart)
		}
	default:
		s.at("deploy").take("restart_policy")
		s.cannot("restart: invalid value %s: use no, always, unless-stopped or on-failure", s.config.Restart)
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
}

func (s *service) networks() {
	switch mode := s.config.NetworkMode; {
	case !s.take("network_mode"):
	case mode == "host" || mode == "none":
		s.top.at("networks")["shoal-"+mode] = map[string]any{"external": true, "name": mode}
		s.at("networks", "shoal-"+mode)
	default:
		s.cannotDrop(restrictsNetwork(mode),
			"network_mode: %s is not supported: attach the services to the same network, where they can reach each "+
				"other by name", mode)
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
		if s.at("networks", key).take("mac_address") {
			s.cannot("networks.%s.mac_address is supported only on one macvlan network: remove this key", key)
		}
		for _, choice := range []string{"link_local_ips", "gw_priority", "priority"} {
			if s.at("networks", key).take(choice) {
				s.cannot("networks.%s.%s is not supported for services: connect to the service by name", key, choice)
			}
		}
		if s.at("networks", key)["use_service_name_alias"] == false {
			s.cannot("networks.%s.use_service_name_alias must be true, because the name of a service always "+
				"resolves: remove this key", key)
		}
		s.at("networks", key).take("use_service_name_alias")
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
			s.note("app_protocol has no effect, because ports are load balanced per connection")
		}
		if m.take("name") {
			s.namePort(p)
		}
		m.take("host_ip")
		if m.text("published") != "" && m.take("published") {
			s.cannot("ports: the range %s cannot be published for the single port %d: choose one port from the range",
				p.Published, p.Target)
		}
		if strings.Trim(p.HostIP, "[]") == "::1" {
			s.cannotDrop(true, "ports: a service cannot publish a port at [::1]: use 127.0.0.1")
		} else if restrictsPort(p.HostIP) {
			if addrs[p.Published] = append(addrs[p.Published], p.HostIP); m["published"] == nil {
				s.cannotDrop(true, "ports: target port %d with host address %s requires an explicit published port",
					p.Target, p.HostIP)
			}
		}
	}
	for _, port := range sorted(addrs) {
		s.label("the host address in ports", labels.Publish+"."+port, strings.Join(slices.Compact(addrs[port]), ","))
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
