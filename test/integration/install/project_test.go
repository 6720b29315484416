//go:build lab

package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
)

const deployShop = "stack deploy shop"

// shop is the project in testdata/shop, with a customer who keeps adding rows.
type shop struct {
	operator
	mu           sync.Mutex
	sent         int
	acknowledged []string
}

// testProject deploys an ordinary Compose project from a computer that shares no files with the servers.
func testProject(o operator, packages string) {
	t, s := o.t, &shop{operator: o}
	s.succeeds("install --packages "+packages+" root@"+strings.Join(s.Hosts, " root@"), "managers: 3")
	for _, image := range []string{"nginx.tar", "postgres.tar"} {
		s.succeeds("load -i "+filepath.Join(labtest.Cache(t), "stacks", image), "Loaded")
	}
	s.checkOut(filepath.Join("testdata", "shop"), "shop")
	s.succeeds(deployShop, `http://\S+:8080`)
	defer load.Start(t.Context(), 250*time.Millisecond, &load.Route{Name: "orders", Ask: s.order}).Stop()
	s.serves("proxy-1", "app-1", "schema-1")
	s.deployReplaces()
	snapshot := filepath.Join(s.home, "swarm.gz")
	s.succeeds("snapshot save "+snapshot, "saved")

	s.edit("nginx.conf", "proxy-1", "proxy-2")
	s.deployReplaces("proxy")
	s.edit("app/shop", "app-1", "app-2")
	s.edit("init.sql", "schema-1", "schema-2")
	s.deployReplaces("app", "db")
	s.serves("proxy-2", "app-2", "schema-2")

	s.checkOut(s.dir, "second checkout")
	s.deployReplaces()
	for _, service := range []string{"proxy", "app", "db"} {
		s.succeeds("service rollback --detach shop_"+service, "")
	}
	s.serves("proxy-1", "app-1", "schema-1")
	s.deployReplaces("proxy", "app", "db")

	drained, _ := s.databaseServer()
	s.succeeds("node drain --move-volumes "+drained, "")
	s.serves("proxy-2", "app-2", "schema-2")
	s.succeeds("node update --availability active "+drained, "")

	s.cutPowerOfDatabase()
	s.serves("proxy-2", "app-2", "schema-2")

	// The snapshot is older than the edits and the move of the data.
	s.succeeds("snapshot restore "+snapshot, "")
	s.serves("proxy-1", "app-1", "schema-1")
	s.awaits("status", "")
}

// checkOut copies the project to a new working directory.
func (s *shop) checkOut(from, name string) {
	s.t.Helper()
	s.dir = filepath.Join(s.home, name)
	if err := os.CopyFS(s.dir, os.DirFS(from)); err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) edit(name, from, to string) {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(strings.ReplaceAll(string(text), from, to)), 0o644)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// deployReplaces deploys the project, which must replace the tasks of exactly these services.
func (s *shop) deployReplaces(want ...string) {
	s.t.Helper()
	const tasks = "stack ps --filter desired-state=running --format {{.Name}}.{{.ID}} shop"
	before := s.succeeds(tasks, "")
	s.succeeds(deployShop, "")
	var got []string
	for task := range strings.FieldsSeq(s.succeeds(tasks, `^(shop_\S+\n){3}$`)) {
		if !strings.Contains(before, task) {
			service, _, _ := strings.Cut(strings.TrimPrefix(task, "shop_"), ".")
			got = append(got, service)
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.t.Errorf("the deployment replaced the tasks of %v, want %v", got, want)
	}
}

func (s *shop) databaseServer() (name, host string) {
	s.t.Helper()
	name = strings.TrimSpace(
		s.succeeds("service ps --filter desired-state=running --format {{.Node}} shop_db", `^server[123]\n$`))
	return name, s.Hosts[name[len(name)-1]-'1']
}

// cutPowerOfDatabase keeps the database's server off until netctl status reports that the database waits for it.
func (s *shop) cutPowerOfDatabase() {
	s.t.Helper()
	_, host := s.databaseServer()
	if err := s.PowerOff(s.t.Context(), host); err != nil {
		s.t.Fatal(err)
	}
	labtest.Eventually(s.t, 2*time.Minute, "netctl status to name the database", func() error {
		out, err := s.try("status")
		if err == nil || !strings.Contains(out, "shop_db is waiting for the node that stores its data") {
			time.Sleep(time.Second) // each attempt is an SSH login
			return fmt.Errorf("got %q and the error %v", out, err)
		}
		return nil
	})
	if err := s.PowerOn(s.t.Context(), host); err != nil {
		s.t.Fatal(err)
	}
}

// get returns a response that contains a text.
func (s *shop) get(ctx context.Context, host, path, want string) (string, error) {
	url := "http://" + net.JoinHostPort(host, "8080") + path
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: labtest.Within(3 * time.Second)}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != http.StatusOK || !strings.Contains(string(body), want)) {
		err = fmt.Errorf("%s: got %s and %q, want %q", url, response.Status, body, want)
	}
	return string(body), err
}

// order adds a row through the next server.
func (s *shop) order(ctx context.Context) (string, error) {
	s.mu.Lock()
	s.sent++
	id, host := strconv.Itoa(s.sent), s.Hosts[s.sent%len(s.Hosts)]
	s.mu.Unlock()
	text, err := s.get(ctx, host, "/add?"+id, "INSERT 0 1")
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.acknowledged = append(s.acknowledged, id)
	}
	return text, err
}

// serves waits until all servers respond with these versions. The database must then contain every acknowledged row.
func (s *shop) serves(versions ...string) {
	s.t.Helper()
	ctx := s.t.Context()
	var want, rows []string
	labtest.Eventually(s.t, 2*time.Minute, fmt.Sprint("the versions ", versions), func() error {
		for _, host := range s.Hosts {
			for _, version := range versions {
				part, _, _ := strings.Cut(version, "-")
				if _, err := s.get(ctx, host, "/"+part, version); err != nil {
					return err
				}
			}
		}
		_, orderErr := s.order(ctx)
		s.mu.Lock()
		want = slices.Clone(s.acknowledged)
		s.mu.Unlock()
		text, err := s.get(ctx, s.Hosts[0], "/orders", "\n")
		rows = strings.Fields(text)
		return errors.Join(orderErr, err)
	})
	if lost := slices.DeleteFunc(want, func(id string) bool { return slices.Contains(rows, id) }); len(lost) > 0 {
		s.t.Fatalf("the database has lost the acknowledged rows %v", lost)
	}
	s.t.Logf("the project serves %v and %d rows", versions, len(rows))
}
