package zone

import (
	"fmt"
	"net/netip"
	"testing"
)

// A health check can call a dnsrr service by name before any task is ready. Other services must not reach such a task.
func TestStartingTaskFindsItsService(t *testing.T) {
	starting := Task{Name: "db.1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.3")}, Draining: true, Starting: true}
	ready := Task{Name: "db.2", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.4")}}
	for _, c := range []struct {
		tasks        []Task
		client, want string
	}{
		{[]Task{starting}, "db", "[10.0.0.3]"},
		{[]Task{starting}, "web", "[]"},
		{[]Task{starting, ready}, "db", "[10.0.0.4]"},
	} {
		db := &Service{Name: "db", Aliases: []string{"store"}, Tasks: c.tasks}
		z := Build(Model{Networks: []Network{{ID: "n", Name: "app", Services: []*Service{db}}}})
		for _, name := range []string{"db", "store", "db.app"} {
			addrs, _ := z.AddrsFor(Client{Networks: []string{"n"}, Service: c.client}, name)
			if got := fmt.Sprint(addrs); got != c.want {
				t.Errorf("%s resolves %s with %d tasks to %s, want %s", c.client, name, len(c.tasks), got, c.want)
			}
		}
	}
}
