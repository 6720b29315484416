package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestReleasedFlags(t *testing.T) {
	for args, want := range map[string]string{
		"container commit --pause=false web":                                     "pause=0",
		"container create --kernel-memory 64m app":                               "/containers/create",
		"container create --mount type=bind,src=/a,dst=/b,bind-nonrecursive app": `"NonRecursive":true`,
		`container create --mount source=,dst=/b,"volume-opt=o=a,b" app`:         `"o":"a,b"`,
	} {
		d := &daemon{answer: `{"Id":"c1"}`}
		out, err := d.netctl(t, strings.Fields(args)...)
		if err != nil || out != "c1\n" || !strings.Contains(d.asked+d.body, want) {
			t.Errorf("%s: got %q, %v and the request %s %s", args, out, err, d.asked, d.body)
		}
	}
	out, err := (&daemon{answer: "{}"}).netctl(t, "container", "update", "--kernel-memory=64m", "web")
	if err == nil || out != "" {
		t.Errorf("update --kernel-memory: got %q and %v, want only an error", out, err)
	}
	body, err := updateRequest(t, "Replicated", "--mount-add", "src=,dst=/b")
	if err != nil || !strings.Contains(body, `"Target":"/b"`) {
		t.Errorf("--mount-add: got %s and %v", body, err)
	}
}

func TestReleasedOutput(t *testing.T) {
	const (
		container = `{"Id":"c1","HostConfig":{},"State":{"Status":"up"},"NetworkSettings":{"IPAddress":"10.0.0.2",
			"Ports":{"80/tcp":[{"HostPort":"81"}]},"Networks":{"n":{"IPAddress":""}}}}`
		event   = `{"Type":"container","Action":"die","Actor":{"ID":"c1","Attributes":{"image":"app"}}}`
		images  = `[{"Id":"untagged","Size":5}]`
		service = `{"Name":"backend","Endpoint":{"VirtualIPs":[{}]},
			"Spec":{"TaskTemplate":{"ContainerSpec":{},"Networks":[{"Target":"n1"}]}}}`
	)
	for _, tt := range []struct{ args, format, answer, want string }{
		{"inspect c", "{{.ID}} {{.NetworkSettings.IPAddress}} {{upper .State.Status}}", container, "c1 10.0.0.2 UP\n"},
		{"inspect c", `{{.Id}} {{(index (index .NetworkSettings.Ports "80/tcp") 0).HostPort}}`, container, "c1 81\n"},
		{"container inspect c", "<{{.NetworkSettings.Networks.n.IPAddress}}>", container, "<>\n"},
		{"image inspect i", "{{.ID}}{{.Parent}}", `{"Id":"i1","RootFS":{}}`, "i1\n"},
		{"network inspect n", "{{.IPAM.Config}}", `{"IPAM":{"Config":[{}]}}`, "[{   map[]}]\n"},
		{"service inspect s", "<{{(index .Endpoint.VirtualIPs 0).Addr}}>", service, "<>\n"},
		{"service inspect --pretty s", "", service, "Networks: backend"},
		{"events", "{{.Status}} {{.ID}} {{.From}}", event + event, "die c1 app\ndie c1 app\n"},
		{"system events", "json", event, `{"status":"die","id":"c1","from":"app","Type"`},
		{"info", "json", `{"ContainerdCommit":{"ID":"1"}}`, `"Expected":"1"`},
		{"images", "", images, "REPOSITORY"},
		{"images -q", "", images, "untagged\n"},
		{"image ls", "{{.VirtualSize}}", images, "5B\n"},
		{"image ls", "json", images, `"VirtualSize":"5B"`},
		{"system df -v", "json", `{"Images":` + images + `}`, `"VirtualSize":"5B"`},
	} {
		d := &daemon{answer: tt.answer, header: http.Header{"Api-Version": {"1.52"}}}
		out, err := d.netctl(t, append(strings.Fields(tt.args), "--format="+tt.format)...)
		if err != nil || !strings.Contains(out, tt.want) {
			t.Errorf("%s %s: got %q and %v, want %q", tt.args, tt.format, out, err, tt.want)
		}
	}
	for args, want := range map[string]int{
		"inspect c --format={{": 64, "inspect c --format={{.No}}": 1, "events --format={{.No}}": 64,
	} {
		_, err := (&daemon{answer: container}).netctl(t, strings.Fields(args)...)
		if err == nil || exitCode(err) != want {
			t.Errorf("%s: got %v, want exit code %d", args, err, want)
		}
	}
}

func TestServiceUpdatePinsImage(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	for flags, want := range map[string]string{
		"--image app:2":                    `"app:2@` + digest,
		"--image app:2 --no-resolve-image": `"app:2"`,
		"--image app:1":                    digest + `"},"Placement":{"Platforms":[{"OS":"linux"},{"OS":"unknown"}]`,
	} {
		d := &daemon{answer: `{"ID":"web","Spec":{"TaskTemplate":{"ContainerSpec":{"Image":"app:1@` + digest + `"},
			"Placement":{"Platforms":[{"OS":"linux"},{"OS":"unknown"}]}}},
			"Descriptor":{"digest":"` + digest + `"},"Platforms":[{"os":"linux"},{"os":"unknown"}]}`}
		_, err := d.netctl(t, strings.Fields("service update -d web "+flags)...)
		if err != nil || !strings.Contains(d.body, want) {
			t.Errorf("%s: got %s and %v, want %s", flags, d.body, err, want)
		}
	}
}
