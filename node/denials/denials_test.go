package denials

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func open(t *testing.T, path string) *Log {
	t.Helper()
	l, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func newLog(t *testing.T) *Log { return open(t, filepath.Join(t.TempDir(), "denials.json")) }

func attempts(port uint16, count uint64) []Entry {
	return []Entry{{Key: Key{PeerKind: PeerService, Peer: "api", Protocol: "tcp", Port: port}, Count: count}}
}

func TestAddMergesEntries(t *testing.T) {
	l, later := newLog(t), start.Add(time.Minute)
	l.Add("db", "shop_db", false, append(attempts(80, 2), attempts(81, 1)...), start)
	l.Add("db", "shop_db", false, attempts(80, 3), later)
	want := []Service{{ID: "db", Name: "shop_db", Updated: later, Totals: Totals{Inbound: 6}, Entries: []Entry{
		{Key: attempts(80, 0)[0].Key, Count: 5, First: start, Last: later},
		{Key: attempts(81, 0)[0].Key, Count: 1, First: start, Last: start},
	}}}
	if got := l.Services(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	l.Add("db", "shop_db", false, []Entry{{Key: Key{Watch: true}, Count: 1}, {Key: Key{Egress: true}, Count: 2},
		{Key: Key{Egress: true, Watch: true}, Count: 3}}, later)
	if got := l.Services()[0].Totals; got != (Totals{Inbound: 6, InboundWatched: 1, Egress: 2, EgressWatched: 3}) {
		t.Errorf("totals: %+v", got)
	}
}

func TestWatchedSince(t *testing.T) {
	l := newLog(t)
	l.Add("db", "db", false, nil, start)
	if got := l.Services(); len(got) > 0 {
		t.Errorf("a service without denials is logged: %+v", got)
	}
	l.Add("db", "db", true, nil, start)
	l.Add("db", "db", true, attempts(80, 1), start.Add(time.Hour))
	if got := l.Services()[0].WatchedSince; !got.Equal(start) {
		t.Errorf("watched since %s, want %s", got, start)
	}
	l.Add("db", "db", false, nil, start.Add(time.Hour))
	if got := l.Services()[0]; !got.WatchedSince.IsZero() || len(got.Entries) != 1 {
		t.Errorf("after watch mode: %+v", got)
	}
}

func TestLimits(t *testing.T) {
	l := newLog(t)
	l.Add("db", "db", false, attempts(1, 100), start)
	var scan []Entry
	for port := range uint16(MaxPerService) {
		scan = append(scan, attempts(1000+port, 1)...)
	}
	l.Add("db", "db", false, scan, start.Add(time.Second))
	s := l.Services()[0]
	if len(s.Entries) != MaxPerService || !s.Truncated || s.Totals.Inbound != 100+MaxPerService ||
		s.Entries[0].Port != 1000 {
		t.Errorf("%d entries, truncated = %t, totals %+v", len(s.Entries), s.Truncated, s.Totals)
	}
	for i := range MaxServices {
		l.Add(fmt.Sprint("s", i), "", false, attempts(80, 1), start.Add(time.Minute))
	}
	if all := l.Services(); len(all) != MaxServices || all[0].ID == "db" {
		t.Errorf("%d services, starting with %s", len(all), all[0].ID)
	}
}

func TestSaveAppliesRetention(t *testing.T) {
	l := newLog(t)
	l.Add("db", "db", true, attempts(80, 1), start)
	l.Add("db", "db", true, attempts(81, 1), start.Add(time.Hour))
	for i, now := range []time.Time{start.Add(Retention), start.Add(Retention + time.Second)} {
		if err := l.Save(now); err != nil {
			t.Fatal(err)
		}
		got := open(t, l.path).Services()
		if !reflect.DeepEqual(got, l.Services()) || len(got[0].Entries) != 2-i || got[0].Entries[0].Port != 81 {
			t.Errorf("saved at %s: %+v", now, got)
		}
	}
}

func TestDamagedCacheStartsANewLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "denials.json")
	if err := os.WriteFile(path, []byte(`[{"ID":"db"},{"ID":7}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := Open(path)
	if err == nil || len(l.Services()) > 0 {
		t.Fatalf("Open() = %+v, %v", l.Services(), err)
	}
	l.Add("web", "web", false, attempts(80, 1), start)
	if err := l.Save(start); err != nil || len(open(t, path).Services()) != 1 {
		t.Errorf("the cache file was not replaced: %v", err)
	}
}

func TestFailedSaveIsRepeated(t *testing.T) {
	l := newLog(t)
	l.Add("db", "db", false, attempts(80, 1), start)
	if err := os.MkdirAll(filepath.Join(l.path, "obstacle"), 0o700); err != nil {
		t.Fatal(err)
	}
	if l.Save(start) == nil {
		t.Fatal("Save replaced a directory")
	}
	if err := os.RemoveAll(l.path); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(start); err != nil || len(open(t, l.path).Services()) != 1 {
		t.Errorf("the second attempt saved nothing: %v", err)
	}
}
