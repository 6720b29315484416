package lint

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

const module = "shoal"

// layers holds the layer of each package. A package may import only packages of a lower layer. The longest matching
// prefix counts.
var layers = map[string]int{
	"control/api": 0, "control/api/labels": 0, "control/api/validate": 0, "control/api/logopts": 0,
	"control/api/problem": 0, "internal/htpasswd": 0, "internal/roundtrip": 0, "internal/imagearchive": 0,
	"control/api/routes":  0,
	"control/api/apitest": 0, "internal/durable": 0, "internal/input": 0, "internal/wait": 0, "internal/xeddsa": 0,
	"overlay/netns": 0, "overlay/bpffs": 0, "overlay/wireguard": 0, "internal/redact": 0, "internal/fanout": 0,
	"internal/filearchive": 0, "node/projectfiles": 2,
	"control/store": 1, "control/alloc": 1, "control/scheduler": 1, "control/orchestrate": 1,
	"internal/connlimit": 1, "control/template": 1, "control/schema": 1, "node/freezer": 1,
	"overlay/nodetunnel": 1, "overlay/endpoint": 1, "overlay/vxlan": 1, "overlay/nsmonitor": 1, "dataplane/lb": 1,
	"dataplane/netfilter": 1, "dataplane/ruleset": 1, "dns/zone": 1, "dns/resolvconf": 1,
	"control/seal": 1, "control/raftstore": 2, "control/fsm": 2, "control/raftnode": 2, "control/ca": 2,
	"control/rpc":            2,
	"control/dockerapi/wire": 2, "control/access": 2, "control/overview": 2,
	"overlay/gossip": 2, "overlay/rtnl": 2, "overlay/selftest": 2, "overlay/fastpath": 2,
	"dataplane/ipvs": 2,
	"dataplane/nft":  2, "dataplane/hostfirewall": 2, "dataplane/trace": 2, "dataplane/livetrace": 2,
	"dataplane/sockdiag": 2, "dataplane/hostrules": 2, "dataplane/socklb": 2, "dataplane/returnpath": 2,
	"dns/server": 2, "dataplane/netfilter/netfiltertest": 2, "node/runtime": 2,
	"node/settings": 2, "control/autoscale": 2, "dataplane/activator": 2, "dataplane/relay": 2,
	"node/volume": 2, "node/csi": 2, "node/bridges": 2, "node/sidecar": 2, "control/certs": 2,
	"dataplane/httpproxy": 2, "dataplane/netpolicy": 2, "node/denials": 2, "overlay/floating": 2,
	"node/portforward": 2, "dataplane/porthold": 2, "control/imageupdate": 2,
	"control/leader": 3, "control/dispatch": 3, "control/join": 3, "control/bootstrap": 3, "control/backup": 3,
	"control/dockerapi": 3, "control/notify": 3,
	"node/engineapi": 3, "node/plan": 3, "node/resolver": 3,
	"node/agent":      3,
	"node/plugins":    3,
	"node/proxy":      3,
	"node/builder":    3,
	"node/usage":      3,
	"node/diskspace":  3,
	"node/statedir":   3,
	"node/allowlist":  3,
	"node/addresses":  3,
	"node/vrrp":       3,
	"node/diag":       3,
	"node/containers": 3, "node/netsync": 3, "node/peer": 3, "node/images": 3, "node/logs": 3,
	"node/tunnel": 4, "node/remote": 4, "node/apiauth": 4, "node/volumemove": 4, "node/snapshots": 4,
	"control/manager": 4, "node/netview": 4, "node/metrics": 4, "node/discovery": 4, "node/apiserver": 4,
	"node/standby": 4,
	"node/offsite": 5, "node/cluster": 5, "node/daemon": 5,
	"cmd": 6, "test": 7, "bench": 8,
}

// sameLayer lists the allowed imports between packages of the same layer.
var sameLayer = map[string][]string{
	"control/api":            {"internal/input", "internal/filearchive", "control/api/labels"},
	"control/api/labels":     {"internal/input"},
	"control/api/validate":   {"control/api", "control/api/labels"},
	"control/api/problem":    {"control/api", "control/api/labels"},
	"internal/htpasswd":      {"internal/input"},
	"control/api/logopts":    {"control/api"},
	"control/alloc":          {"control/store"},
	"control/scheduler":      {"control/store", "control/scheduler"},
	"control/orchestrate":    {"control/orchestrate", "control/scheduler", "control/template"},
	"control/raftnode":       {"control/fsm", "control/rpc", "control/raftstore"},
	"control/dockerapi":      {"control/notify"},
	"control/rpc":            {"control/ca"},
	"dataplane/trace":        {"dataplane/hostfirewall", "dataplane/netpolicy"},
	"dataplane/activator":    {"dataplane/netpolicy", "dataplane/sockdiag"},
	"dataplane/hostrules":    {"dataplane/netpolicy"},
	"dataplane/netpolicy":    {"dataplane/sockdiag"},
	"dataplane/socklb":       {"dataplane/sockdiag"},
	"dataplane/hostfirewall": {"dataplane/returnpath"},
	"dataplane/returnpath":   {"overlay/rtnl"},
	"node/runtime":           {"node/runtime"},
	"overlay/nsmonitor":      {"overlay/vxlan"},
	"node/agent":             {"node/plan"},
	"node/proxy":             {"node/plan"},
	"node/vrrp":              {"node/plan"},
	"node/netsync":           {"node/plan", "node/resolver"},
	"overlay/netns":          {"overlay/netns"},
	"overlay/vxlan":          {"overlay/vxlan"},
	"dataplane/lb":           {"dataplane/lb"},
	"node/builder":           {"node/builder"},
	"node/containers":        {"node/agent", "node/plan"},
	"node/engineapi":         {"node/agent", "node/plan", "node/plugins", "node/containers", "node/logs"},
	"node/daemon":            {"node/cluster", "node/offsite"},
	"node/apiauth":           {"node/remote"},
	"node/apiserver":         {"node/apiauth"},
	"node/diag":              {"node/usage"},
	"node/logs":              {"node/peer"},
	"node/metrics":           {"node/netview"},
	"node/volumemove":        {"node/standby"},
}

// allowedDirs lists the top-level directories from which each of them may import. All may import
// from internal.
var allowedDirs = map[string][]string{
	"control":   {"control"},
	"overlay":   {"overlay"},
	"dns":       {"dns"},
	"dataplane": {"dataplane", "overlay"},
	"node":      {"node", "control", "overlay", "dataplane", "dns"},
	"cmd":       {"cmd", "node", "control", "overlay", "dataplane"},
	"bench":     {"bench", "test", "node", "control", "overlay", "dataplane", "dns"},
	"test":      {"test", "node", "control", "overlay", "dataplane", "dns"},
}

// banned lists the modules that Shoal replaces, by path prefix.
var banned = []string{
	"github.com/moby/swarmkit", "github.com/moby/moby/v2/daemon/libnetwork", "github.com/moby/libnetwork",
	"github.com/docker/docker/", // frozen, and replaced by github.com/moby/moby
}

// testHelpers lists the packages that every test may import.
var testHelpers = []string{"test/framework/need", "test/framework/sshsettings", "test/framework/stall"}

// Imports reports imports that layers, sameLayer, allowedDirs or banned forbid.
func Imports(files []File) (complaints []string) {
	for _, f := range files {
		for _, spec := range f.Syntax.Imports {
			target, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				continue
			}
			if why := violation(f, target); why != "" {
				complaints = append(complaints, fmt.Sprintf("%s imports %s: %s", f.Path, target, why))
			}
		}
	}
	return complaints
}

func violation(f File, target string) string {
	for _, b := range banned {
		if strings.HasPrefix(target, b) {
			return "Shoal replaces it"
		}
	}
	target, inModule := strings.CutPrefix(target, module+"/")
	if !inModule {
		return ""
	}
	from := f.Package()
	if f.Test() && (slices.Contains(testHelpers, target) || strings.HasPrefix(path.Base(target), path.Base(from))) {
		return ""
	}
	if f.Test() && from == "test/sim" && strings.HasPrefix(target, "cmd/netctl/") {
		return "" // starting netctl for each generated deployment would be too slow
	}
	if from == target || strings.HasPrefix(target, from+"/") && f.Test() {
		return ""
	}
	if topDir(target) != "internal" && !slices.Contains(allowedDirs[topDir(from)], topDir(target)) {
		return topDir(from) + " may not import " + topDir(target)
	}
	if f.Test() {
		return ""
	}
	return checkLayer(from, target)
}

func checkLayer(from, target string) string {
	fromName, fromLayer, ok := layerOf(from)
	if !ok {
		return from + " has no layer"
	}
	targetName, targetLayer, ok := layerOf(target)
	if !ok {
		return target + " has no layer"
	}
	if targetLayer < fromLayer || testCode(from) || fromName == "cmd" {
		return ""
	}
	if targetLayer == fromLayer && slices.Contains(sameLayer[fromName], targetName) {
		return ""
	}
	return fmt.Sprintf("layer %d may not import layer %d", fromLayer, targetLayer)
}

// testCode reports whether a package exists only for tests or benchmarks.
func testCode(pkg string) bool { return topDir(pkg) == "test" || topDir(pkg) == "bench" }

func topDir(pkg string) string {
	first, _, _ := strings.Cut(pkg, "/")
	return first
}

// layerOf returns the entry of layers that covers a package.
func layerOf(pkg string) (name string, layer int, ok bool) {
	for p := pkg; p != "."; p = path.Dir(p) {
		if layer, ok := layers[p]; ok {
			return p, layer, true
		}
	}
	return "", 0, false
}
