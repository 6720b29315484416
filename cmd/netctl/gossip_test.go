package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

// TestGossipKeys checks that netctl names the nodes for which a key rotation waits, if the answer contains them.
func TestGossipKeys(t *testing.T) {
	since := time.Date(2026, 11, 22, 2, 10, 4, 0, time.UTC)
	when := since.Local().Format("2006-01-02 15:04:05")
	for keys, want := range map[string]string{
		`{}`: "no rotation recorded yet",
		`{"Phase":"settled","Step":7,"Made":7,"Since":%q}`: "up to date since " + when,
		`{"Phase":"install","Step":8,"Made":8,"Since":%q,"Waiting":["h2","h3"]}`: "rotation in progress (step 8, " +
			`phase "install" since ` + when + "): waiting for h2, h3",
		`{"Phase":"use","Step":9,"Made":9,"Since":%q,"Waiting":[]}`: `rotation in progress (step 9, phase "use" ` +
			"since " + when + "): all nodes have completed this step",
		`{"Phase":"use","Step":9,"Made":8,"Since":%q,"Waiting":null}`: "waiting for this node; run netctl gossip " +
			"on a manager to list all pending nodes",
		`{"Phase":"use","Step":9,"Made":9,"Since":%q,"Waiting":null}`: "completed on this node; run netctl gossip " +
			"on a manager to list the pending nodes",
	} {
		if strings.Contains(keys, "%q") {
			keys = fmt.Sprintf(keys, since.Format(time.RFC3339))
		}
		d := &daemon{status: http.StatusOK, answer: `{"DigestSum":1,"Keys":` + keys + `}`}
		out, err := d.netctl(t, "gossip")
		last := out[strings.LastIndex(strings.TrimSpace(out), "\n")+1:]
		if err != nil || !strings.HasPrefix(last, "keys: ") || !strings.HasSuffix(strings.TrimSpace(last), want) {
			t.Errorf("%s: %v, %q, want %q", keys, err, last, want)
		}
	}
}

// TestGossipRefused checks that netctl names the senders of refused data.
func TestGossipRefused(t *testing.T) {
	d := &daemon{status: http.StatusOK, answer: `{"Members":[{"NodeID":"n2","Name":"h2"}],"Refused":{` +
		`"n2":{"Count":3,"Last":"of node n1: not signed"},"n9":{"Count":1,"Last":"of node n1: x"},` +
		`"packets":{"Count":2,"Last":"of node n1: y"}}}`}
	out, err := d.netctl(t, "gossip")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"rejected updates from node h2: 3,", "endpoints of node n1: not signed",
		"rejected updates from node n9: 1,",
		"rejected updates from an unidentified sender: 2,",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing in\n%s", want, out)
		}
	}
}
