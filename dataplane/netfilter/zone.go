package netfilter

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// ZoneChain returns a chain with one rule. It tracks a flow's original direction in the conntrack zone whose number,
// two bytes long, the expressions of r load into the first register. Flows in different zones may have the same
// addresses and ports. Their replies share the default zone, so the kernel translates the source of the later flow.
//
// The nftables library does not support the direction of a zone, so the rule needs a transaction of its own. The
// chain's name says what the rule does: another rule is another chain, to which no packet goes before Write replaces
// the rest of the table. Without its zone, a packet would begin a second flow, and the connection would break.
func ZoneChain(r Rule) Chain {
	hash := zoneFingerprint(r)
	r.stored = userData(r.Comment, hash)
	return Chain{Name: zonePrefix + hex.EncodeToString(hash), SetsZone: true, Rules: []Rule{r}}
}

// zonePrefix starts the names of zone chains.
const zonePrefix = "zone_"

// zoneFingerprint is fingerprint for the rule of a zone chain.
func zoneFingerprint(r Rule) []byte {
	zone, err := setZone()
	if err != nil {
		return nil // zoneRule returns the error
	}
	return fingerprint(nftables.TableFamilyINet, r.Exprs, zone...)
}

// addZoneChains makes the layout's zone chains right. It creates the table if there is none, and changes nothing else.
func (c *Conn) addZoneChains(l Layout) error {
	for _, ch := range l.Chains {
		if !ch.SetsZone {
			continue
		}
		if err := c.addZoneChain(l.Table, ch); err != nil {
			return fmt.Errorf("add chain %s to table %s: %w", ch.Name, l, err)
		}
	}
	return nil
}

func (c *Conn) addZoneChain(table string, ch Chain) error {
	tableName := netlink.Attribute{Type: unix.NFTA_TABLE_NAME, Data: []byte(table + "\x00")}
	chainOf := func(nameType uint16) []netlink.Attribute { // the table's name has type 1 in all messages
		return []netlink.Attribute{tableName, {Type: nameType, Data: []byte(ch.Name + "\x00")}}
	}
	rule, err := zoneRule(table, ch.Name, ch.Rules[0])
	if err != nil {
		return err
	}
	return c.transact(
		change{unix.NFT_MSG_NEWTABLE, netlink.Create, []netlink.Attribute{tableName}},
		change{unix.NFT_MSG_NEWCHAIN, netlink.Create, chainOf(unix.NFTA_CHAIN_NAME)},
		change{unix.NFT_MSG_DELRULE, 0, chainOf(unix.NFTA_RULE_CHAIN)}, // all that somebody has put there
		change{unix.NFT_MSG_NEWRULE, netlink.Create | netlink.Append, rule},
	)
}

// change is a message that changes a table of the inet family.
type change struct {
	kind       netlink.HeaderType // NFT_MSG_*
	flags      netlink.HeaderFlags
	attributes []netlink.Attribute
}

// transact applies all changes or none, without those that are queued on the connection.
func (c *Conn) transact(changes ...change) error {
	conn, err := c.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	batch := func(kind netlink.HeaderType) netlink.Message {
		return netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request},
			Data: binary.BigEndian.AppendUint16([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0}, unix.NFNL_SUBSYS_NFTABLES)}
	}
	messages := []netlink.Message{batch(unix.NFNL_MSG_BATCH_BEGIN)}
	for _, change := range changes {
		data, err := netlink.MarshalAttributes(change.attributes)
		if err != nil {
			return err
		}
		messages = append(messages, netlink.Message{
			Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | change.kind,
				Flags: netlink.Request | netlink.Acknowledge | change.flags},
			Data: append([]byte{byte(nftables.TableFamilyINet), unix.NFNETLINK_V0, 0, 0}, data...),
		})
	}
	if _, err := conn.SendMessages(append(messages, batch(unix.NFNL_MSG_BATCH_END))); err != nil {
		return err
	}
	for range changes {
		if _, err := conn.Receive(); err != nil {
			return err
		}
	}
	return nil
}

// readZoneRules returns the rules of a zone chain, without their expressions.
func (c *Conn) readZoneRules(table, chain string) (out []Rule, err error) {
	conn, err := c.dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	data, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_RULE_TABLE, Data: []byte(table + "\x00")},
		{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chain + "\x00")},
	})
	if err != nil {
		return nil, err
	}
	rules, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE,
			Flags: netlink.Request | netlink.Dump},
		Data: append([]byte{byte(nftables.TableFamilyINet), unix.NFNETLINK_V0, 0, 0}, data...),
	})
	if err != nil {
		return nil, fmt.Errorf("list rules of chain %s in table %s: %w", chain, table, err)
	}
	for _, r := range rules {
		rule, err := parseZone(r.Data)
		if err != nil {
			return nil, err
		}
		out = append(out, rule)
	}
	return out, nil
}

// parseZone parses the message of a rule. It returns only the rule's user data.
func parseZone(msg []byte) (r Rule, err error) {
	const header = 4 // struct nfgenmsg
	if len(msg) < header {
		return r, fmt.Errorf("the netlink message of a rule is too short (%d bytes)", len(msg))
	}
	attrs, err := netlink.UnmarshalAttributes(msg[header:])
	if err != nil {
		return r, fmt.Errorf("parse an nftables rule: %w", err)
	}
	r.stored = []byte{}
	for _, a := range attrs {
		if a.Type&^(unix.NLA_F_NESTED|unix.NLA_F_NET_BYTEORDER) == unix.NFTA_RULE_USERDATA {
			r.stored = a.Data
		}
	}
	return r, nil
}

// dial opens netfilter in the connection's namespace.
func (c *Conn) dial() (*netlink.Conn, error) {
	config := &netlink.Config{}
	if c.ns != nil {
		config.NetNS = int(c.ns.Fd())
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, config)
	if err != nil {
		return nil, fmt.Errorf("open a netfilter socket: %w", err)
	}
	return conn, nil
}

// zoneRule returns the attributes of a zone chain's rule (NFTA_RULE_* of linux/netfilter/nf_tables.h).
func zoneRule(table, chain string, r Rule) ([]netlink.Attribute, error) {
	var list []netlink.Attribute
	for _, e := range r.Exprs {
		data, err := expr.Marshal(byte(nftables.TableFamilyINet), e)
		if err != nil {
			return nil, err
		}
		list = append(list, netlink.Attribute{Type: unix.NLA_F_NESTED | unix.NFTA_LIST_ELEM, Data: data})
	}
	zone, err := setZone()
	if err != nil {
		return nil, err
	}
	exprs, err := netlink.MarshalAttributes(append(list,
		netlink.Attribute{Type: unix.NLA_F_NESTED | unix.NFTA_LIST_ELEM, Data: zone}))
	if err != nil {
		return nil, err
	}
	return []netlink.Attribute{
		{Type: unix.NFTA_RULE_TABLE, Data: []byte(table + "\x00")},
		{Type: unix.NFTA_RULE_CHAIN, Data: []byte(chain + "\x00")},
		{Type: unix.NLA_F_NESTED | unix.NFTA_RULE_EXPRESSIONS, Data: exprs},
		{Type: unix.NFTA_RULE_USERDATA, Data: r.stored},
	}, nil
}

// setZone returns the expression "ct original zone set", with the number in the first register.
func setZone() ([]byte, error) {
	data, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_CT_KEY, Data: binary.BigEndian.AppendUint32(nil, unix.NFT_CT_ZONE)},
		{Type: unix.NFTA_CT_SREG, Data: binary.BigEndian.AppendUint32(nil, Reg1)},
		{Type: unix.NFTA_CT_DIRECTION, Data: []byte{0}}, // IP_CT_DIR_ORIGINAL
	})
	if err != nil {
		return nil, err
	}
	return netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_EXPR_NAME, Data: []byte("ct\x00")},
		{Type: unix.NLA_F_NESTED | unix.NFTA_EXPR_DATA, Data: data},
	})
}
