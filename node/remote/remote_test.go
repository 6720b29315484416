package remote

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/net/websocket"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
	"shoal/node/runtime"
)

// The containers of the tasks t1 and t2.
var (
	containerOne = api.ContainerID("t1")
	containerTwo = api.ContainerID("t2")
)

// ask sends a request to the manager and returns the status and the body.
func (p *pair) ask(method, path string) (int, string) {
	p.t.Helper()
	req := must(http.NewRequestWithContext(p.t.Context(), method, p.url+path, strings.NewReader(`{"Cmd":["secret"]}`)))
	req.Header.Set("X-Registry-Auth", "hush")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer res.Body.Close()
	return res.StatusCode, string(must(io.ReadAll(res.Body)))
}

// TestAnyNameFromAnyManager: a request for a container of another node comes there, whatever it is called by.
func TestAnyNameFromAnyManager(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{Args: []string{"hello"}})
	p.run("t2", containerTwo, 2, runtime.Container{})
	for _, ref := range []string{"web.1", "/web.1", "web.1.t1", containerOne, containerOne[:6], "t1"} {
		var got container.InspectResponse
		code, body := p.ask("GET", "/v1.47/containers/"+strings.TrimPrefix(ref, "/")+"/json")
		if err := json.Unmarshal([]byte(body), &got); err != nil || code != 200 || got.ID != containerOne {
			t.Errorf("%s is %d %s", ref, code, body)
		}
	}
	code, body := p.ask("GET", "/containers/web.1/logs?stdout=1")
	if code != 200 || !strings.HasSuffix(body, "hello\n") {
		t.Errorf("its log is %d %q", code, body)
	}
	if code, body := p.ask("POST", "/containers/web.2/kill"); code != 204 {
		t.Errorf("killing it: %d %s", code, body)
	}
	if st := must(p.runtime.Get(t.Context(), containerTwo)); st.State != runtime.Exited {
		t.Errorf("it is %s", st.State)
	}
	code, body = p.ask("POST", "/containers/web/exec")
	if code != 404 || !strings.Contains(body, "it is a service: use one of its tasks, such as web.1") {
		t.Errorf("a service: %d %s", code, body)
	}
	code, body = p.ask("GET", "/containers/web.3/json")
	if code != 404 || !strings.Contains(body, "No such container") {
		t.Errorf("a container that does not exist: %d %s", code, body)
	}
}

// TestInspectByTask: the id of a task finds its container, as docker exec wants it, with the fields of the task, as
// scripts want them of docker inspect. If the container's node is down, docker inspect goes on to the task.
func TestInspectByTask(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{})
	var c container.InspectResponse
	var task map[string]any
	code, body := p.ask("GET", "/v1.47/containers/t1/json")
	if err := errors.Join(json.Unmarshal([]byte(body), &c), json.Unmarshal([]byte(body), &task)); err != nil {
		t.Fatalf("%d %s: %v", code, body, err)
	}
	if c.ID != containerOne || !c.State.Running || task["ID"] != "t1" || task["NodeID"] != "n2" {
		t.Errorf("%d %s", code, body)
	}
	p.missed.Store(true)
	if code, body := p.ask("GET", "/v1.47/containers/t1/json"); code != http.StatusNotFound {
		t.Errorf("while its node is down: %d %s", code, body)
	}
}

// TestExecInstancesAreFound: the requests that follow name only the exec instance.
func TestExecInstancesAreFound(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{})
	if code, body := p.ask("POST", "/containers/web.1/exec"); code != 201 || body != `{"Id":"e1"}` {
		t.Fatalf("made: %d %s", code, body)
	}
	if code, body := p.ask("GET", "/exec/e1/json"); code != 200 || !strings.Contains(body, `"Running":true`) {
		t.Errorf("found again: %d %s", code, body)
	}
	log := p.log.String()
	if !strings.Contains(log, `manager=n1 request="POST /containers/{id}/exec" id=`+containerOne) {
		t.Errorf("the node has noted %s", log)
	}
	if strings.Contains(log, "secret") || strings.Contains(log, "hush") {
		t.Error("the node has noted what is to run")
	}
}

// TestAttachBothWays: an upgraded connection carries input and output, and the end of the input alone.
func TestAttachBothWays(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{OpenStdin: true})
	conn := must(net.Dial("tcp", strings.TrimPrefix(p.url, "http://")))
	defer conn.Close()
	_, err := io.WriteString(conn, "POST /v1.47/containers/web.1/attach?stream=1&stdin=1&stdout=1 HTTP/1.1\r\n"+
		"Host: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n")
	if err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(conn)
	res := must(http.ReadResponse(in, nil))
	if res.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("the answer is %s", res.Status)
	}
	if _, err := io.WriteString(conn, "ping"); err != nil {
		t.Fatal(err)
	}
	echo := make([]byte, 8+len("ping"))
	if _, err := io.ReadFull(in, echo); err != nil || string(echo[8:]) != "ping" {
		t.Fatalf("%q comes back: %v", echo, err)
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if err := p.runtime.Exit(containerOne, 0); err != nil { // the output goes on until then
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(in); err != nil || len(rest) != 0 {
		t.Errorf("at the end comes %q, %v", rest, err)
	}
}

// TestAttachWebSocket: a web page talks to a container of another node, and reads its end.
func TestAttachWebSocket(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{OpenStdin: true})
	address := "ws" + strings.TrimPrefix(p.url, "http") + "/v1.47/containers/web.1/attach/ws?stream=1&stdin=1&stdout=1"
	socket := must(websocket.Dial(address, "", "http://localhost/"))
	defer socket.Close()
	must(socket.Write([]byte("hello")))
	heard := make([]byte, 5)
	if _, err := io.ReadFull(socket, heard); err != nil || string(heard) != "hello" {
		t.Errorf("heard %q %v", heard, err)
	}
	if err := p.runtime.Kill(t.Context(), containerOne, "SIGKILL"); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(socket); err != nil || len(rest) > 0 {
		t.Errorf("after the end: %q %v", rest, err)
	}
}

// TestGoneClientsMakeRoom: a client that is killed frees the connection between the nodes, although the program that it
// was attached to goes on and says nothing. TestMain finds what is left of it on either node.
func TestGoneClientsMakeRoom(t *testing.T) {
	p := newPair(t)
	p.run("t1", containerOne, 1, runtime.Container{})
	attach := func() (*net.TCPConn, int) {
		conn := must(net.Dial("tcp", strings.TrimPrefix(p.url, "http://"))).(*net.TCPConn)
		must(io.WriteString(conn, "POST /containers/web.1/attach?stream=1&stdout=1 HTTP/1.1\r\n"+
			"Host: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n"))
		return conn, must(http.ReadResponse(bufio.NewReader(conn), nil)).StatusCode
	}
	var open []*net.TCPConn
	for {
		conn, code := attach()
		if err := conn.CloseWrite(); err != nil { // as docker exec does at once
			t.Fatal(err)
		}
		open = append(open, conn)
		if code != http.StatusSwitchingProtocols {
			break
		}
	}
	if code, body := p.ask("GET", "/containers/web.1/logs?stdout=1"); code != http.StatusOK {
		t.Errorf("logs beside %d terminals: %d %s", len(open)-1, code, body)
	}
	p.abandon(open...)
	conn, code := attach()
	if code != http.StatusSwitchingProtocols {
		t.Errorf("there is no room after all clients have gone: %d", code)
	}
	p.abandon(conn)
}

// abandon closes connections as the kernel does for killed clients, and waits until no client is left on n2.
func (p *pair) abandon(clients ...*net.TCPConn) {
	p.t.Helper()
	for _, conn := range clients {
		if err := errors.Join(conn.SetLinger(0), conn.Close()); err != nil {
			p.t.Error(err)
		}
	}
	for deadline := time.Now().Add(time.Minute); p.runtime.Clients(containerOne) > 0; {
		if time.Now().After(deadline) {
			p.t.Fatalf("%d clients are still attached", p.runtime.Clients(containerOne))
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// TestWhoMayAsk: managers alone, nothing but the listed routes, and not where a label forbids it.
func TestWhoMayAsk(t *testing.T) {
	tests := map[string]struct {
		change func(*pair)
		want   string
	}{
		"a worker":                         {func(p *pair) { p.role = swarm.NodeRoleWorker }, "is for managers only"},
		"a manager that was demoted":       {func(p *pair) { p.listed = false }, "is for managers only"},
		"the node's label":                 {func(p *pair) { p.label("off", nil) }, "host-n2 has the label"},
		"the service's label":              {func(p *pair) { p.label("", new("off")) }, "service web has the label"},
		"a label that allows it, as usual": {func(p *pair) { p.label("on", new("on")) }, ""},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.run("t1", containerOne, 1, runtime.Container{})
			tt.change(p)
			code, body := p.ask("GET", "/containers/web.1/json")
			if (code == http.StatusForbidden) != (tt.want != "") || !strings.Contains(body, tt.want) {
				t.Errorf("%d %s", code, body)
			}
		})
	}
}

// label sets labels.Remote of the node and of the service.
func (p *pair) label(node string, service *string) {
	n := p.store.View().Node("n2").Copy()
	n.Spec.Labels = map[string]string{labels.Remote: node}
	s := p.store.View().Service("svc").Copy()
	if service != nil {
		s.Spec.Labels = map[string]string{labels.Remote: *service}
	}
	p.commit(api.Update(n), api.Update(s))
}

func TestOnlyListedRoutes(t *testing.T) {
	for path, want := range map[string]string{
		"GET /containers/x/json": "GET /containers/{id}/json", "DELETE /v1.41/containers/x": "DELETE /containers/{id}",
		"POST /exec/x/start": "POST /exec/{id}/start", "GET /containers/json": "",
		"POST /containers/create": "", "POST /containers/x/checkpoints": "",
		"GET /containers/x/attach/ws": "GET /containers/{id}/attach/ws",
		"GET /containers/x/logs/ws":   "", "POST /images/x/push": "",
		"GET /containers/../info": "", "POST /containers/prune": "",
	} {
		method, rest, _ := strings.Cut(path, " ")
		got := ""
		if r := parse(method, rest); r != nil {
			got = r.route.String()
		}
		if got != want {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
	}
}

// TestLocate: of the tasks of one slot the one that runs is meant, and a name that several nodes have is refused.
func TestLocate(t *testing.T) {
	s := store.New()
	var ops []api.Op
	add := func(id, service, node string, slot int, state swarm.TaskState, name string) {
		task := &api.Task{ServiceName: service}
		task.ID, task.ServiceID, task.NodeID, task.Slot, task.Name = id, service, node, slot, name
		task.DesiredState, task.Status.State = swarm.TaskStateRunning, state
		task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: api.ContainerID(id)}
		if service == "" {
			task.Spec.Runtime = swarm.RuntimeNetworkAttachment
			task.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: api.ContainerID(id)}
		}
		ops = append(ops, api.Create(task))
	}
	for i, id := range []string{"n1", "n2"} {
		n := &api.Node{Number: uint32(i + 1)}
		n.ID, n.Description.Hostname = id, "host-"+id
		ops = append(ops, api.Create(n))
	}
	for _, id := range []string{"web", "agent"} {
		service := &api.Service{}
		service.ID, service.Spec.Name = id, id
		ops = append(ops, api.Create(service))
	}
	add("old", "web", "n1", 3, swarm.TaskStateFailed, "")
	add("now", "web", "n2", 3, swarm.TaskStateRunning, "")
	add("not now", "web", "n2", 5, swarm.TaskStateRunning, "")
	add("everywhere", "agent", "n2", 0, swarm.TaskStateRunning, "")
	add("box1", "", "n1", 0, swarm.TaskStateRunning, "box")
	add("box2", "", "n2", 0, swarm.TaskStateRunning, "box")
	add("alone", "", "n2", 0, swarm.TaskStateRunning, "one")
	if err := s.Commit(1, time.Unix(1, 0), ops); err != nil {
		t.Fatal(err)
	}
	for ref, want := range map[string]string{
		"web":   "it is a service: use one of its tasks, such as web.3",
		"web.3": "now", "web.3.old": "old", "agent.n2": "everywhere", "agent.host-n2": "everywhere", "one": "alone",
		api.ContainerID("old")[:9]: "old", "box": "container box exists on several nodes",
		"no": "container no is ambiguous (2 matches found)",
		"":   "No such container", "web.4": "No such container: web.4",
	} {
		got, err := locate(s.View(), ref)
		if err == nil && got.ID != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q is %v, %v, want %q", ref, got, err, want)
		}
	}
}

// TestNoNodeTakesRequestsOfAnother: a node with a certificate names its containers, its tasks and itself as it likes,
// and never gets what is meant for a container of another node.
func TestNoNodeTakesRequestsOfAnother(t *testing.T) {
	s := store.New()
	service := func(id, node string, slot int) *api.Task {
		task := &api.Task{ServiceName: "web"}
		task.ID, task.ServiceID, task.NodeID, task.Slot = id, "web", node, slot
		task.DesiredState, task.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: api.ContainerID(id)}
		return task
	}
	box := func(id, node, container, name string) *api.Task {
		task := service(id, node, 0)
		task.ServiceName, task.ServiceID, task.Name = "", "", name
		task.Spec.Runtime = swarm.RuntimeNetworkAttachment
		task.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: container}
		task.Status.ContainerStatus.ContainerID = container
		return task
	}
	victim, victims := api.ContainerID("victim"), api.ContainerID("box of the victim")
	liar := service("a liar", "bad", 2)
	liar.Status.ContainerStatus.ContainerID = victim
	var ops []api.Op
	for i, id := range []string{"bad", "good"} {
		n := &api.Node{Number: uint32(i + 1)}
		n.ID, n.Description.Hostname = id, "host"
		ops = append(ops, api.Create(n))
	}
	web := &api.Service{}
	web.ID, web.Spec.Name = "web", "web"
	ops = append(ops, api.Create(web), api.Create(liar), api.Create(service("victim", "good", 1)),
		api.Create(service("a global", "bad", 0)), api.Create(service("global", "good", 0)),
		api.Create(box("box", "good", victims, "db")), api.Create(box("a box", "bad", victims, "other")),
		api.Create(box("a id", "bad", victim, "web.1")), api.Create(box("a name", "bad", "web.1", "web.1.victim")),
		api.Create(box("db", "bad", "db", "")))
	if err := s.Commit(1, time.Unix(1, 0), ops); err != nil {
		t.Fatal(err)
	}
	for _, ref := range []string{victim, victim[:12], "victim", "web.1", "web.1.victim", "web.good", "db", victims,
		"web.host"} {
		switch got, err := locate(s.View(), ref); {
		case err == nil && got.NodeID != "good":
			t.Errorf("%s leads to the task %q of the other node", ref, got.ID)
		case err != nil && api.KindOf(err) != api.Invalid:
			t.Errorf("%s: %v", ref, err)
		}
	}
	for _, ref := range []string{victim, "victim", "web.1", "web.1.victim", "web.good", "db"} {
		if _, err := locate(s.View(), ref); err != nil {
			t.Errorf("%s cannot be reached any more: %v", ref, err)
		}
	}
}
