// Package resolvconf parses the host's resolv.conf(5) and generates the resolv.conf of a task. It works only on text
// and never opens a file.
package resolvconf

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// port is the port of name servers.
const port = 53

// maxServers is the number of name servers that a resolver uses; resolv.conf(5) ignores further ones.
const maxServers = 3

// Config holds the settings of a resolv.conf, or those that a task asks for.
type Config struct {
	Servers []netip.Addr
	Search  []string
	Options []string
}

// Parse reads a resolv.conf. The last search or domain line wins, options accumulate, and invalid addresses of name
// servers are skipped. Lines that begin with # or ; are comments.
func Parse(text string) Config {
	var c Config
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if len(f) < 2 || line[0] == '#' || line[0] == ';' {
			continue
		}
		switch f[0] {
		case "nameserver":
			if a, err := netip.ParseAddr(f[1]); err == nil {
				c.Servers = append(c.Servers, a)
			}
		case "search":
			c.Search = f[1:]
		case "domain":
			c.Search = f[1:2]
		case "options":
			c.Options = append(c.Options, f[1:]...)
		}
	}
	return c
}

// Targets returns the first maxServers servers with the port of name servers. An empty list means the local host, as
// in resolv.conf(5).
func (c Config) Targets() []netip.AddrPort {
	servers := c.Servers
	if len(servers) == 0 {
		servers = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1})}
	}
	return Targets(servers)
}

// Targets returns the first maxServers servers of the list with the port of name servers.
func Targets(servers []netip.Addr) (out []netip.AddrPort) {
	for _, a := range servers[:min(len(servers), maxServers)] {
		out = append(out, netip.AddrPortFrom(a, port))
	}
	return out
}

// Merge returns the configuration of a task that asks for own: each list is the task's own if it has one, or else the
// machine's. A search domain "." in own means no search list and is never in the result.
func Merge(own, machine Config) Config {
	out := machine
	if len(own.Servers) > 0 {
		out.Servers = own.Servers
	}
	if len(own.Search) > 0 {
		out.Search = slices.DeleteFunc(slices.Clone(own.Search), func(s string) bool { return s == "." })
	}
	if len(own.Options) > 0 {
		out.Options = own.Options
	}
	return out
}

// Ndots returns the last valid value of the option ndots; set is false if there is none. The value is not capped,
// although resolvers treat values above 15 as 15.
func (c Config) Ndots() (n int, set bool) {
	for _, o := range c.Options {
		if v, ok := ndots(o); ok && v >= 0 {
			n, set = v, true
		}
	}
	return n, set
}

// ndots parses an option. ok is false if it is not ndots, and value is -1 if the option's value is invalid.
func ndots(option string) (value int, ok bool) {
	name, text, _ := strings.Cut(option, ":")
	if name != "ndots" {
		return 0, false
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		return -1, true
	}
	return max(n, -1), true
}

// NameServer is the address of Shoal's name server in each task's namespace, as Docker's.
var NameServer = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// Render returns the resolv.conf of a task that asks NameServer, with the search list and the options of c. It drops
// invalid ndots options. Without a valid one it sets ndots to 0, because NameServer resolves names of a single label.
func (c Config) Render() string {
	var b strings.Builder
	b.WriteString("nameserver " + NameServer.String() + "\n")
	if len(c.Search) > 0 {
		b.WriteString("search " + strings.Join(c.Search, " ") + "\n")
	}
	options := slices.DeleteFunc(slices.Clone(c.Options), func(o string) bool { n, ok := ndots(o); return ok && n < 0 })
	if _, set := c.Ndots(); !set {
		options = append(options, "ndots:0")
	}
	b.WriteString("options " + strings.Join(options, " ") + "\n")
	return b.String()
}

// RenderDirect returns the resolv.conf of a task that asks the servers of c directly.
func (c Config) RenderDirect() string {
	var b strings.Builder
	for _, a := range c.Servers {
		b.WriteString("nameserver " + a.String() + "\n")
	}
	if len(c.Search) > 0 {
		b.WriteString("search " + strings.Join(c.Search, " ") + "\n")
	}
	if len(c.Options) > 0 {
		b.WriteString("options " + strings.Join(c.Options, " ") + "\n")
	}
	return b.String()
}
