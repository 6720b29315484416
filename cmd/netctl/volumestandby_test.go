package main

import (
	"fmt"
	"strings"
	"testing"
)

// standbyJSON returns a copy of the volumes data and wal with further fields.
func standbyJSON(id, fields string) string {
	return `{"ID":"` + id + `","Volumes":["data","wal"],"From":"h1","To":"h2","Time":"2027-01-02T03:04:05.9Z",
		"Age":240000000000` + fields + `}`
}

// expect runs netctl, and checks its last request and its output. The output ends with the error, or with <nil>.
func (d *daemon) expect(t *testing.T, args, lastRequest, output string) {
	t.Helper()
	out, err := d.netctl(t, strings.Fields(args)...)
	if out += fmt.Sprint(err); !strings.Contains(out, output) || !strings.HasSuffix(d.asked, lastRequest) {
		t.Errorf("netctl %s: got %q after %s, want %q after %s", args, out, d.asked, output, lastRequest)
	}
}

func TestStandbyRowsAreOptInForScripts(t *testing.T) {
	d := &daemon{answer: `[{"Status":"standby","Standby":` + standbyJSON("s1", `,"Paused":300400000`) + `}]`}
	d.expect(t, "volume ls -A", "standbys=1", "standby, 4 minutes old, paused 300ms\n")
	d.expect(t, "volume ls -A --format json", "?size=1", "<nil>")
	d.expect(t, "volume ls -A --standby=false", "?size=1", "<nil>")
	d.expect(t, "volume ls -A --standby --format json", "standbys=1", "<nil>")
}

func TestFailoverActivatesOnlyTheConfirmedCopy(t *testing.T) {
	const dryRun = "dry-run=true&from=&name=data&standby="
	plan := `{"ID":"m1","From":"h3","Warning":"drained","Standby":` + standbyJSON("s1", "") + `}`
	d := &daemon{answers: map[string]string{"failover": plan}}
	d.expect(t, "volume failover data", dryRun, "nothing was changed")
	d.expect(t, "volume failover --yes --dry-run data", dryRun, "data, wal on h2 is 4 minutes old\n"+
		"the tasks will lose what they wrote on h3 after 2027-01-02 03:04:05 UTC\nwarning: drained\n<nil>")
	for result, want := range map[string]string{
		`"committed"`:                     "is now on h2\n<nil>",
		`"committed","Starting":["db.1"]`: "db.1 is not running yet: drained",
		`"aborted","Error":"no copy"`:     "aborted: no copy",
	} {
		d.answer, d.requests = `{"ID":"m1","To":"h2","SourceDown":true,"Phase":`+result+`}`, nil
		d.expect(t, "volume failover --yes data", "/moves/m1", want)
		if got := d.requests[len(d.requests)-2]; !strings.HasSuffix(got, "?from=&name=data&standby=s1") {
			t.Errorf("the failover was requested as %s", got)
		}
	}
}

func TestSyncReportsTheRequestedRound(t *testing.T) {
	d := &daemon{answers: map[string]string{"sync": standbyJSON("s1", `,"Syncing":true,"Error":"earlier"`)}}
	for result, want := range map[string]string{
		standbyJSON("s1", ""):                                  "before 2027-01-02 03:04:05 UTC\n<nil>",
		standbyJSON("s2", ""):                                  "removed or replaced",
		standbyJSON("s1", `,"Error":"disk full"`):              "not up to date: disk full",
		standbyJSON("s1", `,"Syncing":true,"SourceDown":true`): "node h1 is down",
		standbyJSON("s1", `,"ImageError":"no such image"`):     "may not start on h2 after a failover: no such image",
	} {
		d.answer = "[" + result + "]"
		d.expect(t, "volume sync data", "/standbys?from=&name=data", want)
	}
}

func TestSyncContinuesWithANewCopy(t *testing.T) {
	d := &daemon{answers: map[string]string{"sync": standbyJSON("s1", `,"Syncing":true`)}}
	d.answer = "[" + standbyJSON("s1", `,"Replaced":true,"Error":"volume wal was emptied"`) + "]"
	d.expect(t, "volume sync --accept-older data", "/standbys?from=&name=data",
		"warning: volume wal was emptied: the standby copy s1 keeps the earlier data")
	var syncs []string
	for _, request := range d.requests {
		if _, query, found := strings.Cut(request, "/sync?"); found {
			syncs = append(syncs, query)
		}
	}
	if got := fmt.Sprint(syncs); got != "[accept-older=true&from=&name=data from=&name=data]" {
		t.Errorf("the rounds were requested as %s", got)
	}
}

func TestStandbyRemovalRequiresOneConfirmedCopy(t *testing.T) {
	d := &daemon{answer: "[" + standbyJSON("s1", "") + "," + standbyJSON("s2", `,"SourceDown":true`) + "]"}
	d.expect(t, "volume rm --yes data", "", "--yes requires --standby")
	d.expect(t, "volume rm --standby --yes data", "/standbys", "s2: on h2, from h1, 4 minutes old")
	d.expect(t, "volume rm --standby --yes s1 other", "/standbys", `no standby copy matches "other"`)
	d.expect(t, "volume rm --standby --force s2", "/standbys", "only copy of its data\nnothing was changed")
	d.expect(t, "volume rm --standby --yes s2", "/standbys/s2", "removed the standby copy of data, wal on h2\n<nil>")
	d.answer = "[" + standbyJSON("s1", "") + "," + standbyJSON("s3", `,"Stopped":"released"`) + "]"
	d.expect(t, "volume rm --standby --yes data", "/standbys/s3", "<nil>")
}

func TestDefaultStandby(t *testing.T) {
	d := &daemon{answer: "{}", answers: map[string]string{"standbys": "[]"}}
	d.expect(t, "volume default-standby", "/swarm", "not set\n<nil>")
	d.expect(t, "volume default-standby 15", "", "is not an interval")
	d.expect(t, "volume default-standby 15M", "version=0", "15m\n<nil>")
	d.expect(t, "volume default-standby --rate 5 15m", "", "is not a rate")
	d.answers["nodes"] = `[{"Description":{"Hostname":"h1"}}]`
	d.expect(t, "volume default-standby --rate 5M", "/nodes", "node h1 does not support --rate")
	d.answers["nodes"] = "[]"
	d.expect(t, "volume default-standby --rate 5M", "/swarm", "rate limit: 5m\nnot set\n<nil>")
	older := &daemon{status: 404, answer: `{"message":"page not found"}`}
	older.expect(t, "volume default-standby 15m", "/standbys", "run netctl upgrade")
}
