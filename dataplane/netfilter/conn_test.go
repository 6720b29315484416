package netfilter

import (
	"reflect"
	"sync"
	"testing"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
)

// TestConnectionsShareNoState writes one table on several connections concurrently. A set ID from the library's global
// counter would make the messages differ, and the race detector would report the counter.
func TestConnectionsShareNoState(t *testing.T) {
	table := Table{Layout: Layout{Table: "shoal_test", Chains: []Chain{{Name: "empty"}}, Sets: []nftables.Set{
		{Name: "first", KeyType: nftables.TypeIPAddr}, {Name: "second", KeyType: nftables.TypeMark},
	}}}
	sent := make([][][]byte, 4)
	var writers sync.WaitGroup
	for i := range sent {
		conn, err := nftables.New(nftables.WithTestDial(func(batch []netlink.Message) ([]netlink.Message, error) {
			for _, m := range batch {
				sent[i] = append(sent[i], m.Data)
			}
			return batch, nil
		}))
		if err != nil {
			t.Fatal(err)
		}
		writers.Go(func() {
			if err := (&Conn{Conn: conn}).Try(table); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	if len(sent[0]) < len(table.Sets) {
		t.Fatalf("only %d messages were sent", len(sent[0]))
	}
	for i, messages := range sent {
		if !reflect.DeepEqual(messages, sent[0]) {
			t.Errorf("connection %d sent\n%x, connection 0 sent\n%x", i, messages, sent[0])
		}
	}
}
