package settings

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// refusal is a key that dockerd knows and that Shoal does not carry out.
type refusal struct {
	// instead says why, and what to do instead.
	instead string
	// same has values, as JSON, that ask for what Shoal does anyway. Values that mean "not set" are accepted too.
	same []string
	// alwaysOn marks a switch that cannot be turned off: true is accepted, and false refused.
	alwaysOn bool
}

// check returns an error unless the value asks for what Shoal does anyway.
func (r refusal) check(key string, raw json.RawMessage) error {
	var value any
	if err := json.Unmarshal(raw, &value); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, raw); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	accepted := isUnset(value) || slices.Contains(r.same, compact.String())
	if r.alwaysOn {
		accepted = value == true
	}
	if accepted {
		return nil
	}
	return fmt.Errorf("%s is not supported: %s", key, r.instead)
}

func isUnset(value any) bool {
	switch v := value.(type) {
	case nil:
		return true
	case []any:
		return len(v) == 0
	case map[string]any:
		return len(v) == 0
	}
	return reflect.ValueOf(value).IsZero()
}

// Reasons that several keys share.
const (
	noBridge = "of the default bridge only bip can be set: make a network as you need it with `docker network create`"
	noInit   = "shoald looks for docker-init and tini in the PATH: leave it out"
	onlyRunc = "tasks run with runc: leave it out"
	realTime = "tasks get no real-time processor time: leave it out"
	election = "--raft-election-timeout sets how long managers wait for their leader"
	ownRules = "published ports need Shoal's own nftables tables; rules of yours go to the chain user in inet shoal_nat"
	dropped  = "Docker has dropped it: leave it out"
)

// refusals has the keys that are not carried out.
var refusals = map[string]refusal{
	"allow-direct-routing": {instead: noBridge},
	"bip6":                 {instead: noBridge},
	"bridge":               {instead: noBridge, same: []string{`"none"`}},
	"bridge-accept-fwmark": {instead: noBridge},
	"default-gateway":      {instead: noBridge},
	"default-gateway-v6":   {instead: noBridge},
	"fixed-cidr":           {instead: noBridge},
	"fixed-cidr-v6":        {instead: noBridge},
	"icc": {
		instead:  "tasks on different networks do not reach each other: leave it out",
		alwaysOn: true,
	},
	"ip": {
		instead: "the label shoal.publish.addr of a service says at which addresses its ports answer",
	},
	"ipv6": {instead: "`docker network create --ipv6` gives a network IPv6 addresses"},
	"mtu": {
		instead: "the MTU follows the data path; a network's option com.docker.network.driver.mtu sets it",
	},
	"default-network-opts": {instead: "`docker network create --opt` sets the options of a network"},
	"userland-proxy":       {instead: "published ports need no proxy, also from the node itself: leave it out"},
	"userland-proxy-path":  {instead: "published ports need no proxy: leave it out"},
	"iptables":             {instead: ownRules, alwaysOn: true},
	"ip6tables":            {instead: ownRules, alwaysOn: true},
	"ip-masq": {
		instead:  "tasks reach the outside by the node's address: leave it out",
		alwaysOn: true,
	},
	"ip-forward": {instead: "tasks reach the outside through the node: leave it out", alwaysOn: true},
	"ip-forward-no-drop": {
		instead:  "Shoal does not change the policy of the host's own chains: leave it out",
		alwaysOn: true,
	},
	"firewall-backend":          {instead: "Shoal uses nftables: leave it out", same: []string{`"nftables"`}},
	"host-gateway-ip":           {instead: "name the address itself in extra_hosts (--host)"},
	"host-gateway-ips":          {instead: "name the address itself in extra_hosts (--host)"},
	"network-diagnostic-port":   {instead: "`netctl` shows the network as it is"},
	"network-control-plane-mtu": {instead: "nodes follow the MTU of the path between them: leave it out"},

	"api-cors-header": {instead: dropped},
	"authorization-plugins": {
		instead: "whoever can open the API's socket controls the node: its mode and owner decide that",
	},
	"group":           {instead: "the API's socket belongs to root; use sudo, or DOCKER_HOST=ssh://root@…"},
	"min-api-version": {instead: "the API answers to versions 1.24 and later: leave it out"},
	"tls":             {instead: "clients have to prove who they are: set tlsverify"},
	"metrics-addr": {
		instead: "every node serves metrics on its socket and on 7946/tcp, see docs/reference/metrics.md",
	},
	"pidfile":  {instead: "systemd knows the process: `systemctl show -P MainPID shoald`"},
	"raw-logs": {instead: "logs have no colors and full times: leave it out", same: []string{"true"}},
	"shutdown-timeout": {
		instead: "tasks go on while shoald is stopped; `docker node update --availability drain` stops them",
	},
	"live-restore": {
		instead:  "tasks always go on while shoald is stopped; draining the node stops them",
		alwaysOn: true,
	},
	"experimental": {instead: "there are no experimental features: leave it out"},
	"features": {
		instead: "images are containerd's, and nothing else can be chosen",
		same:    []string{`{"containerd-snapshotter":true}`},
	},
	"swarm-raft-heartbeat-tick": {instead: election},
	"swarm-raft-election-tick":  {instead: election},

	"storage-driver": {instead: "containerd stores the images, with overlayfs where it can",
		same: []string{`"overlay2"`}},
	"storage-opts": {instead: "containerd stores the images: set it in containerd's configuration"},
	"exec-opts": {instead: "containers are in the cgroup of shoald's flag --cgroup-parent: leave it out",
		same: []string{`["native.cgroupdriver=cgroupfs"]`, `["native.cgroupdriver=systemd"]`}},
	"cgroup-parent": {instead: "containers are in the cgroup of shoald's flag --cgroup-parent, which the " +
		"package sets to shoal-tasks.service: limit that one"},
	"containerd-plugin-namespace": {instead: "plugins have no namespace of their own: leave it out"},
	"cri-containerd":              {instead: "shoald uses the containerd that runs on the node: set it up there"},
	"builder":                     {instead: "the build cache has a tenth of the disk, 20 GB at most: leave it out"},
	"max-concurrent-uploads":      {instead: "containerd decides how many layers go at a time: leave it out"},
	"max-download-attempts": {
		instead: "a task whose image cannot be pulled is tried again by its restart policy",
	},
	"nri-opts": {instead: "containerd serves NRI: set it up there"},

	"runtimes":        {instead: onlyRunc},
	"default-runtime": {instead: onlyRunc, same: []string{`"runc"`}},
	"init-path":       {instead: noInit},
	"default-init":    {instead: noInit},
	"cpu-rt-period":   {instead: realTime},
	"cpu-rt-runtime":  {instead: realTime},
	"default-shm-size": {instead: "mount a tmpfs at /dev/shm, of the size that a service needs",
		same: []string{`"64M"`}},
	"default-ipc-mode":      {instead: "every task has its own: leave it out", same: []string{`"private"`}},
	"default-cgroupns-mode": {instead: "it cannot be chosen: leave it out"},
	"seccomp-profile":       {instead: "tasks have Docker's default profile", same: []string{`"builtin"`}},
	"selinux-enabled":       {instead: "tasks get no SELinux labels: leave it out"},
	"userns-remap":          {instead: "tasks share the node's users: leave it out"},
	"rootless":              {instead: "shoald makes network namespaces and mounts, and needs root"},

	"allow-nondistributable-artifacts": {instead: dropped},
	"cluster-advertise":                {instead: dropped},
	"cluster-store":                    {instead: dropped},
	"cluster-store-opts":               {instead: dropped},
	"deprecated-key-path":              {instead: dropped},
	"graph":                            {instead: "it is called data-root"},
	"oom-score-adjust":                 {instead: "OOMScoreAdjust in shoald.service sets it"},
}
