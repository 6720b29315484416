package dockerapi

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"shoal/control/api"
)

func TestOverviewFollowsFloatingAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(epoch)) // the times of commits start there
		c := newManager(t)
		c.upgrade()
		p := c.open(deployer("shop"))
		defer p.close()
		p.want("full=true nodes=1 services=0 tasks=0 problems=0 removed=0")
		created := time.Now()
		c.commit(api.Create(&api.Address{ID: "a", Spec: api.AddressSpec{
			Name: "web", VRID: 1, Addrs: []netip.Addr{netip.MustParseAddr("192.168.1.80")}}}))
		if o := p.within(time.Minute); len(o.Problems) != 1 || time.Since(created) < 10*time.Second {
			t.Fatalf("got %+v after %s", o, time.Since(created))
		}
		holder := *c.store.View().Node(c.self().ID)
		holder.Addresses = []api.AddressStatus{{ID: "a", State: api.AddressHolder}}
		c.commit(api.Update(&holder))
		p.want("full=false nodes=0 services=0 tasks=0 problems=0 removed=1")
	})
}
