//go:build lab

package ports

import (
	"errors"
	"slices"
)

// unansweredSYN checks that a SYN to a failed node continues at another task, and that open connections stay.
func unansweredSYN(n node, six bool) {
	const port = 8095
	n.publish([]string{"far"}, nil, port)
	open := n.open("tcp", newClient(six), at(six, port))
	n.say(open, "?")
	n.sh(n.h2, `nft 'table inet failed { chain in { type filter hook input priority -10; udp dport 4789 drop; }; }'`)
	from, responses := newClient(six), make(chan error, 1)
	go func() {
		got, err := askOnce(n.lan, "tcp", from, at(six, port), 2*patient())
		if err == nil && got.task != "near" {
			err = errors.New(got.task + " responded")
		}
		responses <- err
	}()
	n.eventually("the SYN is sent to the failed node", func() error {
		flows := n.flowsFrom(n.mesh(), from.Addr())
		if len(flows) == 0 || !slices.Contains(addrsOf("far"), flows[0].Server.Addr()) {
			return errors.New("no conntrack entry")
		}
		return nil
	})
	n.publish([]string{"far", "near"}, nil, port)
	n.table.SetDown("h2")
	n.sync()
	if err := <-responses; err != nil {
		n.Error(err)
	}
	n.sh(n.h2, "nft delete table inet failed")
	n.table.SetDown()
	n.sync()
	if got := n.say(open, "?"); got.task != "far" {
		n.Errorf("%s responds on the open connection", got.task)
	}
}
