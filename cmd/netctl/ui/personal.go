package ui

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// browsersMax bounds the cookies that are valid. One more ends the oldest.
const browsersMax = 32

// Personal is the Authenticator of one person's page on loopback. Other users of the machine reach that too, so a
// browser needs a token once, and gets a cookie for it.
//
// A browser sends a host's cookies to all its ports: to another user's server, or to a task with a published port. So
// the page has a host of its own, a random name below localhost that no other server learns.
type Personal struct {
	// Listeners are those of IPv4 and, if the machine has it, IPv6.
	Listeners []net.Listener
	host      string

	mu       sync.Mutex
	token    string // empty once it is used
	file     string // that has the token
	browsers []browser
}

type browser struct{ host, cookie string }

// ListenPersonal listens on a port of loopback, with 0 on a free one.
func ListenPersonal(port int) (*Personal, error) {
	four, err := listen(net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return nil, err
	}
	chosen := strconv.Itoa(four.Addr().(*net.TCPAddr).Port)
	p := &Personal{Listeners: []net.Listener{four},
		host: "shoal-" + strings.ToLower(rand.Text()[:12]) + ".localhost:" + chosen}
	// Browsers try ::1 first, so another program with this port there would get the token.
	six, err := listen(net.JoinHostPort("::1", chosen))
	if err == nil {
		p.Listeners = append(p.Listeners, six)
	} else if probe, noIPv6 := listen("[::1]:0"); noIPv6 == nil {
		return nil, cmp.Or(err, probe.Close(), four.Close())
	}
	return p, nil
}

// NewAddress returns an address that admits one browser. The address before it becomes invalid.
func (p *Personal) NewAddress() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropToken()
	p.token = rand.Text()
	return p.address()
}

func (p *Personal) address() string { return "http://" + p.host + "/?token=" + p.token }

// AddressFile writes a page of mode 0600 that leads to the last address, and returns its path. A browser that is
// started with the path has no token among its arguments, which all users can read. The file ends with the token.
func (p *Personal) AddressFile() (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, err := os.CreateTemp("", "netctl-ui-*.html")
	if err != nil {
		return "", err
	}
	p.file = f.Name()
	_, err = f.WriteString(notice{Text: "opening the web UI", Next: p.address()}.html())
	return p.file, cmp.Or(err, f.Close())
}

// Close makes the last address invalid, and removes its file.
func (p *Personal) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropToken()
}

func (p *Personal) dropToken() {
	if p.file != "" {
		_ = os.Remove(p.file) // what is left has a token that opens nothing
	}
	p.token, p.file = "", ""
}

// origin takes every name of loopback, so a refusal does not help to guess the page's own. It takes every port, since
// ssh -L may forward another one. A name that DNS leads to loopback is refused.
func (*Personal) origin(host string) (string, error) {
	name := (&url.URL{Host: host}).Hostname()
	if name != "127.0.0.1" && name != "::1" && !strings.HasSuffix("."+name, ".localhost") {
		return "", refusef(http.StatusForbidden, "invalid host %s: open the URL that netctl ui prints", host)
	}
	return "http://" + host, nil
}

// cookieName has the port, so that two pages at 127.0.0.1 keep their cookies.
func cookieName(r *http.Request) string { return "shoal-" + (&url.URL{Host: r.Host}).Port() }

func same(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func (p *Personal) knows(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(r.CookiesNamed(cookieName(r)), func(c *http.Cookie) bool {
		return slices.ContainsFunc(p.browsers, func(b browser) bool {
			return b.host == r.Host && same(b.cookie, c.Value)
		})
	})
}

// redeem returns a new cookie for the valid token, and nothing for any other.
func (p *Personal) redeem(token, host string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.token == "" || !same(token, p.token) {
		return ""
	}
	p.dropToken()
	b := browser{host, rand.Text()}
	p.browsers = append(p.browsers[max(0, len(p.browsers)+1-browsersMax):], b)
	return b.cookie
}

func (p *Personal) admit(w http.ResponseWriter, r *http.Request) (string, bool) {
	const advice = "press Enter in the terminal where netctl ui is running, and open the new URL"
	token := r.URL.Query().Get("token")
	if token == "" || r.URL.Path != "/" || r.Method != http.MethodGet {
		if p.knows(r) {
			return "", true
		}
		text := "this browser is not signed in: " + advice
		if isData(r) {
			refuse(w, r, outcome{http.StatusUnauthorized, text})
		} else { // a strict cookie is not sent with a link from another site, and is with one from here
			writeNotice(w, http.StatusUnauthorized, notice{Text: text, Link: "Continue if you have already signed in"})
		}
		return "", false
	}
	if cookie := p.redeem(token, r.Host); cookie != "" {
		http.SetCookie(w, &http.Cookie{Name: cookieName(r), Value: cookie, Path: "/", HttpOnly: true,
			SameSite: http.SameSiteStrictMode})
	} else if !p.knows(r) {
		writeNotice(w, http.StatusUnauthorized, notice{Link: "Continue if this browser is already signed in",
			Text: "this single-use URL is no longer valid: " + advice})
		return "", false
	}
	// After a redirect the navigation would still be one from the file, without the strict cookie.
	writeNotice(w, http.StatusOK, notice{Text: "opening the web UI", Next: "/"})
	return "", false
}
