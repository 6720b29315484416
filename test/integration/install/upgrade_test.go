//go:build lab

package install

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/servers"
)

// hasUpgraded reports whether the managers have raised the protocol version. They then save the state from before.
func (o operator) hasUpgraded() bool {
	return strings.Contains(o.succeeds("snapshot ls", "NAME"), fmt.Sprint("-protocol", api.ProtocolVersion-1, "."))
}

func TestLabUpgradeAndRollBack(t *testing.T) {
	old, err := servers.ReleasedPackage(t.Context(), labtest.PreviousProtocol())
	if err != nil {
		t.Fatal(err)
	}
	current, broken := servers.CurrentPackage(t), servers.BrokenPackage(t)
	from := func(path string) string { return " --packages " + filepath.Dir(path) }
	o := newOperator(t, "10.94.62", 4)
	allRun := func(path string) {
		t.Helper()
		version := strings.Split(filepath.Base(path), "_")[1]
		o.succeeds("node ls --format {{.Status}},{{.EngineVersion}}", `^(Ready,`+regexp.QuoteMeta(version)+`\n){4}$`)
	}
	o.succeeds("install"+from(old)+" root@"+strings.Join(o.Hosts[:3], " root@"), "managers: 3")
	o.fails("install"+from(old)+" anna@"+o.Hosts[3], "add --join")
	o.succeeds("install --join"+from(old)+" anna@"+o.Hosts[3], "joining as a worker")
	// A manual installation has neither the package file nor the link.
	o.on(o.Hosts[0], "rm -r /var/cache/shoal /usr/bin/docker")
	o.succeeds("swarm update --autolock", "")
	requests := load.StartLimited(t.Context(), labtest.Within(20*time.Millisecond), 20, o.deploy()...)
	defer requests.Stop()

	upgrade := "upgrade --timeout " + labtest.Within(2*time.Minute).String()
	o.fails(upgrade+from(current)+" --ssh server2=root@"+o.Hosts[2], "does not run node server2")
	out := o.fails(upgrade+from(broken), `(?s)anna@.*keeps exiting.*broken on purpose.*runs .* again`)
	if count := strings.Count(out, ": installing"); count != 1 {
		t.Errorf("the broken package was installed on %d nodes", count)
	}
	allRun(old)

	o.interrupt(upgrade+from(current), regexp.MustCompile(o.Hosts[1]+": installing").MatchString)
	o.fails("upgrade --finish", "netctl upgrade first|repair or remove")
	o.succeeds(upgrade+from(current), "--finish")
	allRun(current)
	o.succeeds("status", "An upgrade is not finished")
	// The old release must be able to read what the new release stores.
	o.succeeds("service update -q --force --update-parallelism 0 --update-order start-first --update-monitor 1s "+
		"--mount-add source=data,target=/data web", "")
	// The container runs on the worker. On a locked manager without tasks, it would make the old release close the
	// published ports.
	worker := o.Hosts[3]
	if err := o.Copy(t.Context(), worker, labtest.Program(t, "whoami.tar"), "/tmp/whoami.tar"); err != nil {
		t.Fatal(err)
	}
	o.on(worker, "netctl load -i /tmp/whoami.tar && netctl run -d --name single -v single:/data shoal/whoami")

	if o.hasUpgraded() {
		t.Fatal("the protocol version has risen before --finish")
	}
	o.succeeds(upgrade+" --rollback", "rolled back")
	allRun(old)
	o.on(worker, "netctl ps --filter name=single | grep 'Up ' && netctl volume inspect single | grep _data")

	o.succeeds(upgrade+from(current), "--finish")
	o.succeeds("upgrade --finish", "finished")
	labtest.Eventually(t, time.Minute, "the new protocol version", func() error {
		if !o.hasUpgraded() {
			return errors.New("no snapshot of the previous version exists")
		}
		return nil
	})
	o.fails("upgrade --rollback", "no upgrade to roll back")

	requests.Stop()
	lost, slowest := 0, time.Duration(0)
	for _, sample := range requests.Samples() {
		slowest = max(slowest, sample.Ended.Sub(sample.Began))
		if sample.Failed != "" {
			lost++
			t.Errorf("%s: a request to %s failed: %s", sample.Began.Format(time.StampMilli), sample.Route,
				sample.Failed)
		}
	}
	t.Attr("requests", fmt.Sprintf("%d sent, %d lost, slowest %s", len(requests.Samples()), lost, load.Round(slowest)))
	o.compareBuilds(from(current), from(broken))
}

// compareBuilds edits the installed schemas, so that servers appear to have other builds of the same protocol version.
// The arguments are flags that select a package.
func (o operator) compareBuilds(current, broken string) {
	const file = " /usr/share/shoal/schema.json"
	manager, worker := o.Hosts[1], o.Hosts[3]
	o.on(worker, `sed -i.saved 's/"task.ID"/"task.Extra":1,&/'`+file)
	o.fails("upgrade"+broken, `(?s)no node was changed.*does not store task.Extra`)
	o.on(worker, "mv"+file+".saved"+file)

	o.on(manager, `sed -i.saved 's/"task.ID":1,//'`+file)
	o.fails("upgrade"+broken, `(?s)cannot be rolled back.*store task.ID.*run netctl upgrade again\n`)
	o.on(manager, "mv"+file+".saved"+file) // as if the upgrade had reached this manager
	o.fails("upgrade --rollback", `(?s)no node was changed.*could lose data.*store task.ID`)
	o.succeeds("upgrade"+current, "The upgrade is finished")
	o.fails("upgrade --rollback", "no upgrade to roll back")

	o.on(worker, `netctl swarm leave && sed -i 's/"task.ID":1,//'`+file)
	o.succeeds("node rm --force server4", "")
	o.fails("install --join"+current+" anna@"+worker, `(?s)nothing was installed.*stores other fields`)
}
