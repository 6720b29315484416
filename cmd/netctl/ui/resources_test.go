package ui

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"testing"
)

func (d *fakeDaemon) respond(route string, status int, body string) {
	d.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

func (b tab) resources(path string) (list nodeRows[resource]) {
	b.Helper()
	resp, text := b.send("GET "+path, "")
	if err := json.Unmarshal([]byte(text), &list); err != nil || resp.StatusCode != http.StatusOK {
		b.Fatalf("%s: %s %s", path, resp.Status, text)
	}
	return list
}

func TestVolumesOfACluster(t *testing.T) {
	b, _ := signedIn(t, false)
	b.daemon.respond("/info", 200, `{"Swarm":{"ControlAvailable":true}}`)
	b.daemon.respond("/nodes", 200, `[{"ID":"h1"},{"ID":"h2","Status":{"State":"down"}},{"ID":"h3"},{"ID":"h4"}]`)
	b.daemon.respond("/services", 200, `[{"Spec":{"Name":"web"},
		"PreviousSpec":{"TaskTemplate":{"ContainerSpec":{"Mounts":[{"Type":"volume","Source":"previous"}]}}}}]`)
	b.daemon.respond("/shoal/volumes", 200, `[{"Name":"bound","NodeID":"h1","Hostname":"h1","Status":"bound"},
		{"Name":"removed","NodeID":"h1","Hostname":"h1","Status":"unbound"},
		{"Name":"away","NodeID":"h2","Hostname":"h2","Status":"unbound"}]`)
	b.daemon.respond("/shoal/nodes/h1/volumes", 200, `{"Volumes":[{"Name":"bound","Driver":"local"},
		{"Name":"previous","Driver":"local"},{"Name":"mounted","Driver":"local"},{"Name":"spare","Driver":"local"},
		{"Name":"plugin","Driver":"nfs"},{"Name":"csi","ClusterVolume":{}}]}`)
	b.daemon.respond("/shoal/nodes/h1/containers/json", 200, `[{"Names":["/job"],"Mounts":[{"Name":"mounted"}]}]`)
	for _, node := range []string{"h3", "h4"} {
		b.daemon.respond("/shoal/nodes/"+node+"/", 501, `{"message":"earlier release"}`)
	}
	list := b.resources("/ui/volumes")
	var names, unused []string
	for _, row := range list.Rows {
		names = append(names, row.Name)
		if row.Unused {
			unused = append(unused, row.Name)
		}
	}
	if !slices.Equal(names, []string{"bound", "previous", "mounted", "spare", "plugin", "away"}) ||
		!slices.Equal(unused, []string{"spare"}) {
		t.Errorf("volumes %q, unused %q", names, unused)
	}
	want := []string{"no data from h3, h4: earlier release", "no data from h2: the node is down"}
	if !slices.Equal(list.Notes, want) {
		t.Errorf("notes %q", list.Notes)
	}
}

func TestWorkerOffersNoVolumeForRemoval(t *testing.T) {
	for nodeID, unused := range map[string]bool{"": true, "worker": false} {
		b, _ := signedIn(t, false)
		b.daemon.respond("/info", 200, `{"Swarm":{"NodeID":"`+nodeID+`"}}`)
		b.daemon.respond("/shoal/nodes/local/volumes", 200, `{"Volumes":[{"Name":"data","Driver":"local"}]}`)
		if rows := b.resources("/ui/volumes").Rows; len(rows) != 1 || rows[0].Unused != unused {
			t.Errorf("node ID %q: %+v", nodeID, rows)
		}
	}
}

func TestNetworksWithoutASwarm(t *testing.T) {
	b, _ := signedIn(t, false)
	b.daemon.respond("/info", 200, `{"Name":"box"}`)
	b.daemon.respond("/services", 503, `{"message":"This node is not a swarm manager."}`)
	b.daemon.respond("/shoal/nodes/local/networks", 200,
		`[{"Id":"n","Name":"app","IPAM":{"Config":[{"Subnet":"172.20.0.0/16"}]}}]`)
	b.daemon.respond("/shoal/nodes/local/containers/json", 200, `[
		{"Names":["/db"],"NetworkSettings":{"Networks":{"app":{"NetworkID":"n","IPAddress":"172.20.0.2"}}}},
		{"Names":["/stopped"],"NetworkSettings":{"Networks":{"app":{"NetworkID":"n"}}}}]`)
	rows := b.resources("/ui/networks").Rows
	if len(rows) != 1 || rows[0].Hostname != "box" || rows[0].Unused ||
		!slices.Equal(rows[0].Containers, []string{"db", "stopped"}) ||
		!slices.Equal(rows[0].Subnets, []subnet{{"172.20.0.0/16", 1}}) {
		t.Errorf("%+v", rows)
	}
}

func TestResourcesOfAnEarlierRelease(t *testing.T) {
	b, _ := signedIn(t, false)
	b.daemon.respond("/info", 200, `{"Name":"box"}`)
	b.daemon.respond("/shoal/nodes/", 404, `{"message":"page not found"}`)
	b.expect("GET /ui/images", http.StatusNotFound, "runs an earlier release")
}

func TestFitsTemplate(t *testing.T) {
	for _, test := range []struct {
		source, volume string
		want           bool
	}{
		{"data-{{.Task.Slot}}", "data-12", true},
		{"data-{{.Task.Slot}}", "data-1.moved-20270114-093012", false},
		{"data-{{.Task.Slot}}", "mydata-1", false},
		{"{{ .Service.Name }}.data", "db.data", true},
		{"{{.Service.Name}}.data", "web.data", false},
		{"{{.Service.Name}}.data", "db-data", false},
		{"{{.Task.Name}}", "db.1.abc", true},
		{"{{.Task.Name}}", "other", false},
		{"log-{{.Node.Hostname}}", "log-h1", true},
		{"log-{{.Node.Hostname}}", "data", false},
		{"a{{if .Task.Slot}}b{{else}}c{{end}}", "ac", true},
		{"(", "(", true},
		{"({{.Task.Slot}}", "(1", true},
	} {
		if got := volumeMatcher(test.source, "db")(test.volume); got != test.want {
			t.Errorf("%s, %s: %t", test.source, test.volume, got)
		}
	}
}
