package stackfile

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

// load reads a file as the stack My.Shop. Beside it are the files .env and base.yml.
func load(t *testing.T, text string, profiles ...string) (*Stack, error) {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"compose.yml": text, ".env": "TAG=7\n", "base.yml": "services: {base: {image: base, user: me}}",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return Load(t.Context(), Source{Name: "My.Shop", Files: []string{filepath.Join(dir, "compose.yml")},
		Profiles: profiles})
}

// requests returns the services as they are sent, one JSON object a line.
func requests(t *testing.T, s *Stack) string {
	t.Helper()
	var lines []string
	m := newManagers()
	m.deploy(t, s, ResolveNever)
	for _, raw := range m.services {
		lines = append(lines, string(raw))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// beside returns a file with the service web, which has keys, and the service db. Its key name is new.
func beside(keys string) string {
	return "name: x\nservices:\n  db: {image: db}\n  web: {image: web, " + keys + "}\n"
}

func TestKeysAreDone(t *testing.T) {
	for _, c := range [][2]string{
		{`depends_on: {db: {condition: service_healthy}}`, `"shoal.depends-on":"db"`},
		{`depends_on: {db: {condition: service_completed_successfully}}`, `"ReplicatedJob":{`},
		{`extends: {file: base.yml, service: base}`, `"User":"me"`},
		{`env_file: [{path: .env}, {path: missing, required: false}]`, `"Env":["TAG=7"]`},
		{`command: [echo, "${TAG}", "$$HOME"]`, `"Args":["echo","7","$HOME"]`},
		{`restart: "no"`, `"Condition":"none"`},
		{`restart: "on-failure:3"`, `"Condition":"on-failure","MaxAttempts":3`},
		{`deploy: {restart_policy: {condition: always}}`, `"Condition":"any"`},
		{`deploy: {restart_policy: {condition: unless-stopped}}`, `"Condition":"any"`},
		{`deploy: {restart_policy: {condition: no}}`, `"Condition":"none"`},
		{`volumes: ["/{{a}}:/{{b}}"]`, `"Source":"/{{\"{{\"}}a}}","Target":"/{{\"{{\"}}b}}"`},
		{`hostname: "{{.Typo}}"`, `"Hostname":"{{.Typo}}"`},
		{`scale: 4`, `"Replicas":4`},
		{`cpus: 0.5, mem_limit: 1m, pids_limit: 9`, `"NanoCPUs":500000000,"MemoryBytes":1048576,"Pids":9`},
		{`deploy: {resources: {reservations: {cpus: "0.1"}}}`, `"Reservations":{"NanoCPUs":100000000}`},
		{`network_mode: host`, `"Networks":[{"Target":"host"`},
		{`container_name: shop`, `"Target":"My.Shop_default","Aliases":["shop","web"]`},
		{`links: ["db:database"]`, `"Aliases":["database","db"]`},
		{`ports: ["127.0.0.1:8080:80"]`, `"shoal.publish.addr.8080":"127.0.0.1"`},
		{`ports: ["8080-8081:80-81/udp"]`, `"udp","TargetPort":81,"PublishedPort":8081`},
		{`volumes: ["/srv:/data"]`, `"CreateMountpoint":true`},
		{`tmpfs: ["/run:size=1k,mode=700"]`, `"TmpfsOptions":{"SizeBytes":1024,"Mode":448}`},
		{`shm_size: 1m`, `"/dev/shm","TmpfsOptions":{"SizeBytes":1048576}`},
		{`security_opt: ["no-new-privileges:true"]`, `"NoNewPrivileges":true`},
		{`devices: ["nvidia.com/gpu=0"]`, `"shoal.devices":"nvidia.com/gpu=0"`},
		{`devices: ["nvidia.com/gpu=0:1", "/dev/b:r", "/dev/a/:/dev/a"]`, `"/dev/a,/dev/b:r,nvidia.com/gpu=0:1"`},
		{`devices: [{source: "/dev/a-0:1.0", target: /dev/b, permissions: rw}]`, `"/dev/a-0:1.0:/dev/b:rw"`},
		{`gpus: all, runtime: nvidia`, `"gpus=all,runtime=nvidia"`},
		{`gpus: [{driver: nvidia}]`, `"nvidia:gpus=all"`},
		{`gpus: [{device_ids: ["0,3"]}, {driver: cdi, device_ids: [a.com/b=c]}]`, `"a.com/b=c,gpu=0,gpu=3"`},
		{`deploy: {resources: {reservations: {devices: [{capabilities: [nvidia-compute]}]}}}`, `"gpus=all"`},
		{`group_add: [audio], dns_opt: [ndots:2]`, `"Groups":["audio"]`},
		{`extra_hosts: ["a=::1", "b:10.0.0.1"]`, `"Hosts":["::1 a","10.0.0.1 b"]`},
		{`platform: linux/arm64/v8`, `"Architecture":"arm64","OS":"linux"`},
		{`healthcheck: {test: "true", start_interval: 1s}`, `"StartInterval":1000000000`},
		{`ulimits: {nofile: 9, nproc: {soft: 1, hard: 2}}`, `"Hard":2,"Soft":1`},
	} {
		keys, want := c[0], c[1]
		s, err := load(t, beside(keys))
		if err != nil {
			t.Errorf("%s: %v", keys, err)
		} else if got := requests(t, s); !strings.Contains(got, want) {
			t.Errorf("%s does not give %s:\n%s", keys, want, got)
		}
	}
}

func TestRefusals(t *testing.T) {
	for _, c := range [][2]string{
		{`privileged: true`, "service web: privileged is not supported: add the required capabilities"},
		{`network_mode: "service:db"`, "network_mode: service:db is not supported: attach the services to the same " +
			"network"},
		{`devices: [/etc/passwd]`, "use a path below /dev"},
		{`devices: ["/dev/a:b"]`, "invalid container path b"},
		{`devices: ["/dev/a,/dev/b"]`, "invalid device name"},
		{`ports: ["8080-8089:80"]`, "choose one port from the range"},
		{`networks: {default: {ipv4_address: 10.0.0.9}}`, "networks.default.ipv4_address"},
		{`colour: red`, "colour"},
		{`cpuset: "1"`, "cpuset is not supported: set limits"},
	} {
		keys, want := c[0], c[1]
		if _, err := load(t, beside(keys)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", keys, err)
		}
	}
}

// TestWaysOutAreKeys keeps the table in step with compose-go.
func TestWaysOutAreKeys(t *testing.T) {
	keys := map[string]bool{}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[types.ServiceConfig]()) {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		keys[key] = true
	}
	for _, list := range waysOut {
		for _, key := range list {
			if !keys[key] {
				t.Errorf("services have no key %s", key)
			}
		}
	}
}

func TestProfilesAndFilesAsSaved(t *testing.T) {
	text := "\ufeff" + strings.ReplaceAll(beside("profiles: [debug]"), "\n", "\r\n")
	for more, profiles := range [][]string{nil, {"debug"}} {
		if s, err := load(t, text, profiles...); err != nil || len(s.Config.Services) != 1+more {
			t.Errorf("with the profiles %v: %+v, %v", profiles, s, err)
		}
	}
	if _, err := load(t, text, "debgu"); err == nil || !strings.Contains(err.Error(), "debug") {
		t.Errorf("a profile that is not there: %v", err)
	}
}

// TestOldFilesGoOn: what only docker stack deploy takes is deployed as before.
func TestOldFilesGoOn(t *testing.T) {
	s, err := load(t, "version: '3.8'\nservices: {web: {image: web, depends_on: [elsewhere]}}")
	if err != nil || len(s.Config.Services) != 1 || !strings.Contains(strings.Join(s.Notes, ""), "elsewhere") {
		t.Errorf("%+v, %v", s, err)
	}
}
