package logs

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// TestOneStream: the output of all nodes comes in the order of its times, with what the stock CLI needs to name the
// tasks.
func TestOneStream(t *testing.T) {
	s := newSwarm(t, "n1", "n2", "n3")
	s.run("t1", "n1")
	s.run("t2", "n2")
	s.run("t3", "n3")
	s.print("t2", 100, "one")
	s.print("t1", 101, "two")
	s.print("t3", 102, "!three")
	s.print("t2", 103, "four")
	s.end("t2")
	for query, want := range map[string][]string{
		"":                    {"1:one", "1:two", "2:!three", "1:four"},
		"tail=1":              {"1:two", "2:!three", "1:four"},
		"tail=0":              nil,
		"since=102":           {"2:!three", "1:four"},
		"until=101.5":         {"1:one", "1:two"},
		"until=101&follow=1":  {"1:one", "1:two"},
		"timestamps=1&tail=0": nil,
		"details=1&timestamps=1&until=100": {"1:1970-01-01T00:01:40.000000000Z com.docker.swarm.node.id=n2," +
			"com.docker.swarm.service.id=svc,com.docker.swarm.task.id=t2 one"},
	} {
		if got := all(s.open("", query)); !slices.Equal(got, want) {
			t.Errorf("%s gives %q, want %q", query, got, want)
		}
	}
	if got := all(s.open("t2", "follow=1")); !slices.Equal(got, []string{"1:one", "1:four"}) {
		t.Errorf("of one task that has ended comes %q", got)
	}
}

// TestANodeIsAway: its output costs a warning at the end, and the others' comes all the same. So does that of a node
// which forbids to be asked.
func TestANodeIsAway(t *testing.T) {
	s := newSwarm(t, "n1", "n2", "n3")
	s.run("t1", "n1")
	s.run("t2", "n2")
	s.run("t3", "n3")
	s.print("t1", 100, "one")
	s.print("t2", 101, "two")
	s.print("t3", 102, "three")
	s.setAway("n2", true)
	shy := s.store.View().Node("n3").Copy()
	shy.Spec.Labels = map[string]string{labels.Remote: "off"}
	s.commit(api.Update(shy))
	got := all(s.open("", ""))
	if len(got) != 2 || got[0] != "1:one" || !strings.HasPrefix(got[1], "3:Error grabbing logs: warning: ") ||
		!strings.Contains(got[1], "node host-n2 cannot be asked: ") || !strings.Contains(got[1], "shoal.remote=off") {
		t.Errorf("without two nodes comes %q", got)
	}
}

// TestFollow: new lines, new tasks on new nodes, and a node that comes back; the end comes with the service's.
func TestFollow(t *testing.T) {
	s := newSwarm(t, "n1", "n2", "n3")
	s.run("t1", "n1")
	s.run("t2", "n2")
	s.print("t1", 100, "old")
	s.setAway("n2", true)
	frames := s.open("", "follow=1")
	expect := func(want string) {
		t.Helper()
		if got := s.next(frames); !strings.Contains(got, want) {
			t.Fatalf("%q comes, not %q", got, want)
		}
	}
	expect("1:old")
	expect("2:[shoal: output is missing: node host-n2 cannot be asked: ")
	now := time.Now().Unix()
	s.print("t1", now, "new")
	expect("1:new")
	s.run("t3", "n3")
	s.print("t3", now, "of a new node")
	expect("1:of a new node")
	s.print("t2", now, "written meanwhile")
	s.setAway("n2", false)
	expect("1:written meanwhile")
	v := s.store.View()
	s.commit(api.Delete(v.Task("t1")), api.Delete(v.Task("t2")), api.Delete(v.Task("t3")), api.Delete(v.Service("svc")))
	if rest := all(frames); len(rest) != 0 {
		t.Errorf("at the end comes %q", rest)
	}
}

// TestRefusals: what cannot be answered is refused before the answer begins.
func TestRefusals(t *testing.T) {
	s := newSwarm(t, "n1")
	silent := s.store.View().Service("svc").Copy()
	silent.Spec.TaskTemplate.LogDriver = &swarm.Driver{Name: "none"}
	s.commit(api.Update(silent))
	c := &Cluster{}
	for query, want := range map[string]string{"": "at least one stream", "stdout=1": "its log driver is none"} {
		if err := c.Serve(nil, request(query), s.store.View().Service("svc"), nil); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", query, err)
		}
	}
}

// TestNoNodeSpeaksForOthers: lines of tasks that are not the node's are left out.
func TestNoNodeSpeaksForOthers(t *testing.T) {
	s := newSwarm(t, "n1", "n2")
	s.run("t1", "n1")
	s.run("t2", "n2")
	s.print("t2", 100, "honest")
	s.mu.Lock()
	forged := s.containers["n2"][0]
	forged.ID, forged.Labels = "forged", map[string]string{runtime.LabelTask: "t1", runtime.LabelServiceID: "svc"}
	s.containers["n2"] = append(s.containers["n2"], forged)
	s.mu.Unlock()
	if got := all(s.open("", "")); !slices.Equal(got, []string{"1:honest"}) {
		t.Errorf("%q comes", got)
	}
}

// countingRecorder counts the writes to a response.
type countingRecorder struct {
	*httptest.ResponseRecorder
	writes int
}

func (c *countingRecorder) Write(p []byte) (int, error) {
	c.writes++
	return c.ResponseRecorder.Write(p)
}

// TestBatch checks that entries share one write, keep their own frames, and are sent before an error.
func TestBatch(t *testing.T) {
	response := &countingRecorder{ResponseRecorder: httptest.NewRecorder()}
	w, err := NewWriter(response, request("stdout=1"), Options{Stdout: true}, false)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if err := w.Add(logfile.Entry{Log: "a\n", Stream: "stdout"}, ""); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Fail(http.ErrAbortHandler); err != nil {
		t.Fatal(err)
	}
	want := strings.Repeat("\x01\x00\x00\x00\x00\x00\x00\x02a\n", 100) + "\x03"
	if got := response.Body.String(); !strings.HasPrefix(got, want) || response.writes != 1 {
		t.Errorf("got %q in %d writes", got, response.writes)
	}
}

// TestTerminal: the output of a terminal has no frames, as the stock CLI expects for --raw.
func TestTerminal(t *testing.T) {
	answer := httptest.NewRecorder()
	w, err := NewWriter(answer, request("stdout=1"), Options{Stdout: true}, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Write(logfile.Entry{Log: "$ ls\r\n", Stream: "stdout"}, ""); err != nil {
		t.Fatal(err)
	}
	if got := answer.Body.String(); got != "$ ls\r\n" || answer.Header().Get("Content-Type") != wire.RawStream {
		t.Errorf("%q comes as %s", got, answer.Header().Get("Content-Type"))
	}
}
