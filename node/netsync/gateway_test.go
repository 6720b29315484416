package netsync

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"

	"shoal/node/plan"
)

func TestAddressesOutliveARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gateway.json")
	a, err := loadAddresses(path, plan.GatewayPrefix)
	if err != nil {
		t.Fatal(err)
	}
	one, err := a.take("t1")
	if err != nil || one.String() != "172.18.0.2/16" {
		t.Fatal(one, err)
	}
	if a, err = loadAddresses(path, plan.GatewayPrefix); err != nil {
		t.Fatal(err)
	}
	if again, err := a.take("t1"); err != nil || again != one {
		t.Errorf("after a restart %v, %v", again, err)
	}
	if err := a.free("t1"); err != nil {
		t.Fatal(err)
	}
	if other, err := a.take("t2"); err != nil || other == one {
		t.Errorf("a freed address was given at once: %v, %v", other, err)
	}
}

func TestAddressesEnd(t *testing.T) {
	a := noAddresses(filepath.Join(t.TempDir(), "gateway.json"), plan.GatewayPrefix)
	a.Next = netip.MustParseAddr("172.18.255.254")
	for _, want := range []string{"172.18.255.254/16", "172.18.0.2/16"} { // the last one is the broadcast address
		if got, err := a.take(want); err != nil || got.String() != want {
			t.Errorf("got %v, %v, want %s", got, err, want)
		}
	}
	for addr := plan.GatewayPrefix.Addr().Next(); plan.GatewayPrefix.Contains(addr); addr = addr.Next() {
		a.Taken[addr.String()] = addr
	}
	if got, err := a.take("one more"); err == nil {
		t.Errorf("got %v although all are taken", got)
	}
}

func TestAddressesDiffer(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		a := noAddresses(filepath.Join(t.TempDir(), "gateway.json"), plan.GatewayPrefix)
		for range 20 {
			id := rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(rt, "task")
			if rapid.Bool().Draw(rt, "free") {
				if err := a.free(id); err != nil {
					rt.Fatal(err)
				}
				continue
			}
			if _, err := a.take(id); err != nil {
				rt.Fatal(err)
			}
		}
		seen := map[netip.Addr]bool{}
		for id, addr := range a.Taken {
			if seen[addr] || !plan.GatewayPrefix.Contains(addr) || addr == plan.GatewayPrefix.Addr() {
				rt.Fatalf("task %s has %s", id, addr)
			}
			seen[addr] = true
		}
	})
}

func FuzzLoadAddresses(f *testing.F) {
	f.Add([]byte(`{"Next":"172.18.0.3","Taken":{"t1":"172.18.0.2"}}`))
	f.Add([]byte(`{"Taken":null}`))
	f.Add([]byte(`{"Next":"fd00::1"}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		path := filepath.Join(t.TempDir(), "gateway.json")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		a, err := loadAddresses(path, plan.GatewayPrefix)
		if err != nil {
			return
		}
		if got, err := a.take("new"); err == nil && !plan.GatewayPrefix.Contains(got.Addr()) {
			t.Errorf("gave %s", got)
		}
	})
}

// TestGatewaySubnet: beside dockerd's docker_gwbridge, a node has addresses and rules for its own part only.
func TestGatewaySubnet(t *testing.T) {
	b := newBed(t)
	part := netip.MustParsePrefix("172.18.128.0/17")
	cfg := b.cfg
	cfg.Self.GatewaySubnet = part
	var err error
	if b.Syncer, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	masquerade := b.kernel.translations[""].Masquerade
	if got := b.GatewayAddr("t1"); got.String() != "172.18.128.2/17" || masquerade[0].Source != part {
		t.Errorf("the task has %s, and the host masquerades %v", got, masquerade)
	}
}

// TestGatewaySubnetChangesOnlyWithoutTasks checks that the first task causes a new selection, and later tasks do not.
func TestGatewaySubnetChangesOnlyWithoutTasks(t *testing.T) {
	b := newBed(t)
	cfg, third := b.cfg, byte(0)
	cfg.SelectGateway = func() (netip.Prefix, error) {
		third++
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, third, 0}), 24), nil
	}
	var err error
	if b.Syncer, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	start := func(id, addr, want string) {
		t.Helper()
		if err := b.attach(t, aTask(id, addr)); err != nil {
			t.Fatal(err)
		}
		got, source := b.GatewayAddr(id), b.kernel.translations[""].Masquerade[0].Source
		if got.String() != want || source != got.Masked() {
			t.Errorf("task %s has %s, want %s, and the host masquerades %s", id, got, want, source)
		}
	}
	start("t1", "10.0.1.3/24", "192.168.1.2/24")
	start("t2", "10.0.1.4/24", "192.168.1.3/24")
	for _, id := range []string{"t1", "t2"} {
		if err := b.Disconnect(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	start("t3", "10.0.1.5/24", "192.168.2.2/24")
}
