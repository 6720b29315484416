package apiauth

import (
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
)

const (
	forbidden    = http.StatusForbidden
	unauthorized = http.StatusUnauthorized
)

func TestReader(t *testing.T) {
	m := newManager(t)
	m.root.ok("POST /services/create", service("shop", "web"))
	reader := m.user("rita", api.RoleReader)
	if list := reader.ok("GET /v1.47/services/", nil); !strings.Contains(list, "shop_web") {
		t.Errorf("the services are %s", list)
	}
	reader.ok("GET /containers/x/logs", nil)
	reader.ok("GET /shoal/trace?from=a", nil)
	for _, request := range []string{
		"GET /swarm", "GET /v1.47/swarm/", "GET /swarm/unlockkey", "GET /shoal/snapshot", "GET /shoal/users",
		"GET /containers/x/attach/ws", "GET /containers/x/archive", "GET /containers/x/export", "GET /shoal/trace?live",
		"GET /shoal/later", "POST /containers/x/exec", "POST /services/create", "DELETE /services/shop_web",
		"POST /shoal/users", "DELETE /shoal/users/rita",
	} {
		reader.refused(forbidden, "user rita may not call", request, nil)
	}
}

func TestAdmins(t *testing.T) {
	m := newManager(t)
	pipeline, _ := m.certificate("pipeline")
	ada := m.user("ada", api.RoleAdmin)
	for _, admin := range []client{m.root, pipeline, ada} {
		admin.ok("GET /swarm", nil)
		admin.ok("GET /shoal/later", nil)
		admin.refused(http.StatusNotFound, "page not found", "GET /nothing", nil)
	}
	m.leaderless.Store(true)
	pipeline.ok("POST /containers/create", nil)
	ada.refused(http.StatusServiceUnavailable, "has a leader", "POST /containers/create", nil)
	m.leaderless.Store(false)
	ada.ok("DELETE /shoal/users/ada", nil)
	ada.refused(unauthorized, "no user has this certificate", "GET /_ping", nil)
}

func tokenUser(name, token string, lifetime time.Duration) api.UserSpec {
	return api.UserSpec{
		Name: name, Role: api.RoleReader, TokenDigest: api.TokenDigest(token), Expires: time.Now().Add(lifetime)}
}

func TestTokens(t *testing.T) {
	m := newManager(t)
	m.root.ok("POST /shoal/users", tokenUser("\ufefftom\r\n", "SECRET", time.Hour))
	m.root.refused(http.StatusConflict, "already exists", "POST /shoal/users", tokenUser("tom", "OTHER", time.Hour))
	m.root.refused(http.StatusConflict, "another user", "POST /shoal/users", tokenUser("tim", "SECRET", time.Hour))
	proxy := m.user("page", api.RoleProxy)
	pipeline, _ := m.certificate("pipeline")
	proxy.refused(forbidden, "must send a user's token", "GET /services", nil)
	for _, c := range []client{proxy, pipeline, m.root} {
		if who := c.with("\ufeff'SECRET'").ok("GET /shoal/whoami", nil); !strings.Contains(who, `"tom"`) {
			t.Errorf("the token is that of %s", who)
		}
		c.with("SECRET").refused(forbidden, "user tom may not", "GET /swarm", nil)
		for _, wrong := range []string{"WRONG", "", api.TokenDigest("SECRET")} {
			c.with(wrong).refused(unauthorized, "no user has this token", "GET /services", nil)
		}
		c.with("SECRET", "SECRET").refused(unauthorized, "send only one", "GET /services", nil)
	}
	m.user("dora", api.RoleDeployer, "shop").with("SECRET").refused(forbidden, "may not send", "GET /services", nil)
	if log := m.logged(); strings.Contains(log, "SECRET") || strings.Contains(log, "WRONG") {
		t.Errorf("the log has a token:\n%s", log)
	}
}

// TestLastingRequestsEnd: what a user has opened ends when the user, or its proxy, is no longer accepted.
func TestLastingRequestsEnd(t *testing.T) {
	for name, end := range map[string]func(*manager){
		"user removed":  func(m *manager) { m.root.ok("DELETE /shoal/users/tom", nil) },
		"proxy removed": func(m *manager) { m.root.ok("DELETE /shoal/users/page", nil) },
		"no leader":     func(m *manager) { m.leaderless.Store(true) },
		"expired":       nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, lifetime := newManager(t), time.Hour
			if end == nil {
				lifetime = 2 * time.Second
			}
			tom := m.user("page", api.RoleProxy).with("SECRET")
			m.root.ok("POST /shoal/users", tokenUser("tom", "SECRET", lifetime))
			events := tom.send("GET /events", nil)
			defer events.Body.Close()
			if end != nil {
				end(m)
			}
			_, err := io.ReadAll(events.Body)
			if events.StatusCode != http.StatusOK || err == nil || os.IsTimeout(err) {
				t.Errorf("the stream has status %d, and ends with %v", events.StatusCode, err)
			}
			if status, _ := tom.do("GET /services", nil); status < 400 {
				t.Errorf("the next request has status %d", status)
			}
		})
	}
}

func TestLog(t *testing.T) {
	m := newManager(t)
	dora := m.user("dora", api.RoleDeployer, "shop")
	pipeline, _ := m.certificate("pipeline")
	dora.ok("POST /secrets/create", file(in("shop", "key"), "hunter2"))
	dora.ok("DELETE /secrets/shop_key", nil)
	dora.ok("GET /services", nil)
	dora.do("GET /swarm", nil)
	dora.do("POST /services/create", service("bank", "web"))
	pipeline.ok("POST /containers/create?name=hunter2", nil)
	log := m.logged()
	for _, want := range []string{
		`a user has made a change" user=root action=create kind=user name=dora`,
		`a user has made a change" user=dora from=\S+ action=create kind=secret name=shop_key`,
		`a user has made a change" user=dora from=\S+ action=delete kind=secret name=shop_key`,
		`a user is refused" user=dora from=\S+ request="GET /swarm"`,
		`a user's change is refused" user=dora from=\S+ action=create kind=service name=bank_web`,
		`a user asks" user=certificate:pipeline from=\S+ request="POST /containers/create"`,
	} {
		if !regexp.MustCompile(want).MatchString(log) {
			t.Errorf("the log lacks %s:\n%s", want, log)
		}
	}
	if strings.Contains(log, "hunter2") || strings.Contains(log, "GET /services") {
		t.Errorf("the log has content, parameters or reads:\n%s", log)
	}
}
