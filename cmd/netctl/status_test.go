package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestStatus(t *testing.T) {
	const (
		notice = `{"Problems":[{"Severity":"notice","Title":"h2 is busy"}]}`
		broken = `{"Tasks":[{"ID":"t"}],"Problems":[{"Severity":"error","Title":"web fails",` +
			`"Reason":"a\u001b[2J\nerror:\u202eb","Advice":"Mend it."}]}`
	)
	for _, row := range []struct {
		args, answer, prints string
		fails                bool
	}{
		{"status", `{"Full":true}`, "no problems found\n", false},
		{"status", notice, "notice: h2 is busy\n", false},
		{"status", broken, "error: web fails\n  a [2J error: b\n  Mend it.\n", true},
		{"status", `{"Nodes":[{"Tunneled":true}],"Paths":[{"Node":"a","Peer":"b","Up":true,"Relay":"c",` +
			`"RoundTrip":1500000}]}`, "no problems found\ntunnel from a to b: via c, round trip 1.5 ms\n", false},
		{"--format json status", `{"Full":true,"Tasks":[{"ID":"t"}]}`, "{}\n", false},
	} {
		d := &daemon{status: http.StatusOK, answer: row.answer}
		out, err := d.netctl(t, strings.Fields(row.args)...)
		if out != row.prints || (err != nil) != row.fails || err != nil && (exitCode(err) != 1 || err.Error() != "") {
			t.Errorf("%s of %s prints %q and returns %v", row.args, row.answer, out, err)
		}
	}
}

func TestStatusIsNotCleanBeforeEverythingHasStarted(t *testing.T) {
	for _, node := range []string{"unknown", "ready"} {
		for _, desired := range []string{"running", "shutdown"} {
			for state := range strings.FieldsSeq("new pending assigned preparing ready starting running") {
				d := &daemon{answer: fmt.Sprintf(`{"Nodes":[{"ID":"n","State":%q}],"Services":[{"ID":"s"}],`+
					`"Tasks":[{"ServiceID":"s","State":%q,"DesiredState":%q}]}`, node, state, desired)}
				known := node == "ready" && (state == desired || desired == "shutdown")
				out, err := d.netctl(t, "status")
				if err != nil || strings.Contains(out, "no problems") != known ||
					strings.Contains(out, "not known yet") == known {
					t.Errorf("status of %s prints %q and returns %v", d.answer, out, err)
				}
			}
		}
	}
}
