package netfilter

import (
	"cmp"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
)

// Layout is the fixed part of one of Shoal's tables: its sets and maps, whose elements change, and its chains, whose
// rules do not.
type Layout struct {
	Table string
	// Family is the table's family. 0 is inet, which serves IPv4 and IPv6.
	Family nftables.TableFamily
	// Device is the link that the chains are attached to, in a table of the netdev family.
	Device string
	Sets   []nftables.Set
	Chains []Chain
	// UserPrefix is the prefix of the names of those sets and chains in the table that belong to the user. They
	// always stay as they are. "" means that there are none.
	UserPrefix string
}

// isUserOwned reports whether the set or chain of that name belongs to the user.
func (l Layout) isUserOwned(name string) bool {
	return l.UserPrefix != "" && strings.HasPrefix(name, l.UserPrefix)
}

// Chain is a chain with its rules. Without a Hook, only other chains call it.
type Chain struct {
	Name     string
	Type     nftables.ChainType
	Hook     *nftables.ChainHook
	Priority *nftables.ChainPriority
	Rules    []Rule
	// SetsZone marks what ZoneChain returns.
	SetsZone bool
	drops    bool // the policy is to drop
}

// NATChain returns a chain that translates.
func NATChain(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority, rules ...Rule) Chain {
	return Chain{Name: name, Type: nftables.ChainTypeNAT, Hook: hook, Priority: priority, Rules: rules}
}

// Rule is one rule and the comment that identifies it. A comment has at most CommentMax bytes and is unique within
// its chain.
type Rule struct {
	Comment string
	Exprs   []expr.Any
	stored  []byte // the user data of a rule that was read, or that sets a zone
	opaque  bool   // the rule was read without its expressions
}

// CommentMax is the longest comment in bytes that a rule or element may carry. The kernel takes more, but nft(8) does
// not: it would refuse the whole of a saved ruleset with a longer one, and the host would start without its firewall.
const CommentMax = 128

// NFTable returns the table of a layout.
func (l Layout) NFTable() *nftables.Table {
	return &nftables.Table{Name: l.Table, Family: cmp.Or(l.Family, nftables.TableFamilyINet)}
}

// String returns the table's name as nft(8) writes it.
func (l Layout) String() string {
	switch l.NFTable().Family {
	case nftables.TableFamilyBridge:
		return "bridge " + l.Table
	case nftables.TableFamilyIPv4:
		return "ip " + l.Table
	case nftables.TableFamilyNetdev:
		return "netdev " + l.Table
	}
	return "inet " + l.Table
}

// Comment returns a rule's comment, "" if it has no readable one. User data is a list of type, length and value, and
// the comment is the first value of type comment. The library's own parser does not check the lengths.
func Comment(r *nftables.Rule) string {
	for data := r.UserData; len(data) >= 2; {
		kind, length := userdata.Type(data[0]), int(data[1])
		if len(data) < 2+length {
			return ""
		}
		if kind == userdata.TypeComment {
			return strings.TrimSuffix(string(data[2:2+length]), "\x00")
		}
		data = data[2+length:]
	}
	return ""
}

// ClipComment cuts a comment to CommentMax bytes.
func ClipComment(s string) string {
	if len(s) > CommentMax {
		return s[:CommentMax]
	}
	return s
}
