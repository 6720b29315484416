package soak

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// readOnly matches the commands that change nothing.
var readOnly = regexp.MustCompile(`(^| )(ls|ps|inspect|logs|services|whoami|df|events|info|stats|top|port|diff|` +
	`history|wait|version|images|tree|usage|datapath|dns|drift|endpoints|gossip|lb|overlay|trace|refused|suggest)$|` +
	`^(stack config|compose config|container export|image save|swarm unlock-key)$`)

// exemptions has the reason for each command and label that the soak test does not use.
var exemptions = []struct{ names, reason string }{
	{"cp,exec,kill,rm,stop,pull,image load", "it is another name of a command"},
	{"container attach,container commit,container cp,container exec,image import",
		"it changes only one container or image, and the conformance suite tests it"},
	{"image prune,image rm,system prune", "it would remove the workload's images, and the lab has no registry"},
	{"image build,image pull,image push", "it requires a registry or BuildKit"},
	{"install", "it requires sshd and systemd, and test/integration/install interrupts each of its steps"},
	{"uninstall,node reboot", "it requires sshd and systemd, and test/integration/install tests it"},
	{"context create,context export,context import,context rm,context show,context update,context use",
		"it does not connect to the cluster"},
	{"backup schedule,backup now,backup restore,backup resume,shoal.backup,shoal.backup.live,shoal.volume.exclude",
		"it requires restic, and test/integration/backup tests it"},
	{"swarm standby-manager,shoal.manager.standby", "it applies only to two managers, and test/sim tests it"},
	{"compose pull", "it only downloads images, and the project's images are in no registry"},
	{"adopt,migrate", "it requires dockerd"},
	{"http revoke,http rotate-key", "it requires an ACME server, and control/certs tests it with crashes"},
	{"tunnels rotate", "it requires WireGuard"},
	{"volume update", "it requires a CSI plugin"},
	{"shoal.devices", "it requires a device"},
	{"forward", "it is a client that runs until it is stopped"},
	{"volume release", "it gives up data on purpose"},
	{"shoal.confirm-loss,shoal.renew-anon-volumes", "it gives up data on purpose"},
	{"shoal.drain", "it stops tasks without a replacement, which loses requests on purpose"},
	{"network extend-ingress", "it cannot be undone, so a long run would use up the address pool"},
	{"shoal.http,shoal.publish.addr", "the clients expect every node to serve the site and the port"},
	{"shoal.http.strip,shoal.http.weight", "the workload has one service for each host name"},
	{"shoal.volume.standby.rate,shoal.volume.standby.rate.default", "the workload's volumes are too small for a limit"},
	{"shoal.quorum", "the workload has no replicated database"},
	{"shoal.job.timeout", "each run of the workload's job replaces the previous run"},
	{"shoal.socket", "the workload does not use the API"},
	{"shoal.volume.default,shoal.volume.standby.default,shoal.project.default,shoal.network.default-driver,shoal.ui",
		"a command in the test sets it"},
	{"shoal.project,shoal.project.mounts,shoal.project.build,shoal.deployment",
		"the deployment of the project sets it"},
	{"shoal.project.one-off", "netctl compose run sets it"},
	{"shoal.scale.cpu,shoal.scale.memory,shoal.scale.connections,shoal.scale.query,shoal.scale.query.url," +
		"shoal.scale.query.target", "the number of tasks would depend on the machine's load"},
}

func read(t *testing.T, paths ...string) (text string) {
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text += string(content)
	}
	return text
}

// documented returns the commands and the labels of the reference pages, which are generated from the code.
func documented(t *testing.T) (names []string) {
	commands := read(t, "../../docs/reference/cli.md")
	for _, match := range regexp.MustCompile(`(?m)^#+ netctl (.+)$`).FindAllStringSubmatch(commands, -1) {
		names = append(names, match[1])
	}
	_, table, _ := strings.Cut(commands, "## Docker commands")
	for _, row := range regexp.MustCompile("(?m)^\\| `(.+?)` \\|.*\\|(.*)\\|$").FindAllStringSubmatch(table, -1) {
		names = append(names, row[1])
		for _, sub := range regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(row[2], -1) {
			names = append(names, row[1]+" "+sub[1])
		}
	}
	all := slices.Clone(names)
	names = slices.DeleteFunc(names, func(name string) bool {
		isGroup := slices.ContainsFunc(all, func(other string) bool { return strings.HasPrefix(other, name+" ") })
		return isGroup || name == "command reference" || readOnly.MatchString(name)
	})
	labels, _, _ := strings.Cut(read(t, "../../docs/reference/labels.md"), "## Labels that Shoal sets")
	for _, match := range regexp.MustCompile("(?m)^\\| `(shoal\\.[a-z.-]+)`").FindAllStringSubmatch(labels, -1) {
		names = append(names, match[1])
	}
	return names
}

func TestEveryCommandAndLabelIsUsedOrExempted(t *testing.T) {
	source := read(t, "cluster.go", "operations.go", "faults.go", "invariants.go", "membership.go", "time.go",
		"auth.go", "imageupdate.go", "notify.go", "project.go", "team.go", "tunnel.go", "upgrade.go", "stack.yaml",
		"failover.go", "returning.go", "compose.go", "addresses.go")
	exempted := map[string]bool{}
	for _, e := range exemptions {
		for name := range strings.SplitSeq(e.names, ",") {
			exempted[name] = true
		}
	}
	for _, name := range documented(t) {
		const header = `(\.[A-Z][\w-]*)?` // the suffix of shoal.http.header
		used := regexp.MustCompile(`"` + name + `[ "]|\b` + regexp.QuoteMeta(name) + header + `(: |=)`).
			MatchString(source)
		switch {
		case used && exempted[name]:
			t.Errorf("the soak test uses %s: remove its exemption", name)
		case !used && !exempted[name]:
			t.Errorf("add %s to the soak test, or add an exemption with the reason", name)
		}
		delete(exempted, name)
	}
	for name := range exempted {
		t.Errorf("%s is exempted but not documented: remove its exemption", name)
	}
}
