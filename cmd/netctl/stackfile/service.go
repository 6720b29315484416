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
)

// service translates one service: it reads config, and changes mapping.
type service struct {
	*Stack
	mapping
	config  types.ServiceConfig
	project *types.Project
	top     mapping
}

func (s *service) cannot(format string, args ...any) {
	s.impossible = append(s.impossible, "service "+s.config.Name+": "+fmt.Sprintf(format, args...))
}

func (s *service) note(format string, args ...any) {
	s.Notes = append(s.Notes, "service "+s.config.Name+": "+fmt.Sprintf(format, args...))
}

func (s *service) amend(change func(*swarm.ContainerSpec)) {
	s.amendments[s.config.Name] = append(s.amendments[s.config.Name],
		func(spec *swarm.ServiceSpec) { change(spec.TaskTemplate.ContainerSpec) })
}

func (s *service) label(name, value string) { s.at("deploy", "labels").setDefault(name, value) }

// waysOut has the keys that no service can have, by what to do instead.
var waysOut = map[string][]string{
	"give it the capabilities that it needs with cap_add": {"privileged"},
	"mount the same volumes in both services":             {"volumes_from"},
	"name the driver at the volume":                       {"volume_driver"},
	"put both on one external network":                    {"external_links"},
	"name its devices in the label " + api.LabelDevices:   {"gpus", "device_cgroup_rules"},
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
	for _, instead := range sorted(waysOut) {
		for _, key := range waysOut[instead] {
			if s.take(key) {
				s.cannot("%s: %s", key, instead)
			}
		}
	}
	// These have had their effect when the file was read, or have none: on a network all ports are open.
	s.take("profiles", "label_file", "expose", "attach")
	for _, step := range []func(){s.image, s.order, s.restart, s.resources, s.networks, s.ports, s.mounts, s.files,
		s.privileges, s.process} {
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
		processor, _, _ := strings.Cut(rest, "/")
		s.amendments[s.config.Name] = append(s.amendments[s.config.Name], func(spec *swarm.ServiceSpec) {
			spec.TaskTemplate.Placement.Platforms = []swarm.Platform{{OS: system, Architecture: processor}}
		})
	}
}

// order makes a label of depends_on. A service that must have completed becomes a job.
func (s *service) order() {
	s.take("depends_on")
	var first []string
	for _, name := range sorted(s.config.DependsOn) {
		if _, there := s.project.Services[name]; !there { // it is optional, and its profile is off
			continue
		}
		if first = append(first, name); s.config.DependsOn[name].Restart && len(s.config.Links) == 0 {
			s.note("it is not restarted with %s", name)
		}
		if s.config.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
			s.top.at("services", name, "deploy").setDefault("mode", "replicated-job")
		}
	}
	if len(first) > 0 {
		s.label(api.LabelDependsOn, strings.Join(first, ","))
	}
}

func (s *service) restart() {
	if !s.take("restart") || s.at("deploy")["restart_policy"] != nil {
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
		}
	default:
		s.at("deploy").take("restart_policy")
		s.cannot("restart: %s: choose no, always, unless-stopped or on-failure", s.config.Restart)
	}
}

func (s *service) resources() {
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
		if r["cpus"] != nil {
			r["cpus"] = fmt.Sprint(r["cpus"])
		}
		if mapping(r).take("devices") {
			s.cannot("deploy.resources.%s.devices: name them in the label %s", kind, api.LabelDevices)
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
		s.cannot("network_mode: %s: put the services on one network, where they reach each other by name", mode)
	}
	if s.take("container_name") {
		s.addAlias(s.config.Name, s.config.ContainerName)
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
		m.take("name", "app_protocol", "host_ip") // the first two are for people
		if number, err := strconv.Atoi(p.Published); err == nil {
			m["published"] = number
		} else if m.take("published") {
			s.cannot("ports: %s for the one port %d: choose one of them", p.Published, p.Target)
		}
		if p.HostIP != "" && p.HostIP != "0.0.0.0" && p.HostIP != "::" {
			if addrs[p.Published] = append(addrs[p.Published], p.HostIP); m["published"] == nil {
				s.cannot("ports: %d at %s needs a published port", p.Target, p.HostIP)
			}
		}
	}
	for port, list := range addrs {
		s.label(api.LabelPublish+"."+port, strings.Join(slices.Compact(list), ","))
	}
}
