package usage

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// kernelFiles has the files of a task in both versions of cgroups, shortened.
var kernelFiles = map[string]string{
	"shoal/c1/cpu.stat":                     "usage_usec 2000\nuser_usec 1500\n",
	"shoal/c1/memory.current":               "1000\n",
	"shoal/c1/memory.stat":                  "anon 600\ninactive_file 300\nactive_file 100\n",
	"bare/c1/cpu.stat":                      "usage_usec 2000\n",
	"cpu,cpuacct/shoal/c1/cpuacct.usage":    "3000000\n",
	"memory/shoal/c1/memory.usage_in_bytes": "900\n",
	"memory/shoal/c1/memory.stat":           "inactive_file 1\ntotal_inactive_file 100\n",
	"net/snmp": "Tcp: RtoAlgorithm RtoMin RtoMax MaxConn ActiveOpens PassiveOpens AttemptFails EstabResets " +
		"CurrEstab InSegs\nTcp: 1 200 120000 -1 11 12 13 14 15 16\nUdp: InDatagrams\nUdp: 7\n",
	"net/netstat": "IpExt: InNoRoutes InTruncatedPkts InMcastPkts OutMcastPkts InBcastPkts OutBcastPkts InOctets " +
		"OutOctets InMcastOctets\nIpExt: 1 2 3 4 5 6 1000 2000 9\nMPTcpExt: MPCapableSYNRX\nMPTcpExt: 0\n",
	"net/snmp6": "Ip6InOctets     \t100\nIp6OutOctets    \t200\nIp6InMcastOctets\t5\n",
	"net/dev":   "Inter-|   Receive\n face |bytes packets\n    lo:      50       2\n  eth0:     999       9\n",
}

func TestCountersAreReadFromFiles(t *testing.T) {
	root := t.TempDir()
	for name, content := range kernelFiles {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(root, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for groups, want := range map[string]Counters{
		"0::/shoal/c1\n":            {CPU: 2 * time.Millisecond, MemoryBytes: 700},
		"0::/shoal/c1/init.scope\n": {CPU: 2 * time.Millisecond, MemoryBytes: 700},
		"0::/bare/c1\n":             {CPU: 2 * time.Millisecond},
		"4:memory:/shoal/c1\n2:cpu,cpuacct:/shoal/c1\n0::/shoal/c1\n": {CPU: 3 * time.Millisecond, MemoryBytes: 800},
	} {
		files, err := cgroupsOf(root, groups, "c1")
		if err != nil {
			t.Fatal(err)
		}
		files.net, files.ipv6 = filepath.Join(root, "net"), true
		got, err := files.read()
		want.At, want.Accepted, want.Connections, want.BytesIn, want.BytesOut = got.At, 12, 15, 1050, 2150
		if err != nil || got != want {
			t.Errorf("%q: %+v, %v; want %+v", groups, got, err, want)
		}
	}
	if files, err := cgroupsOf(root, "0::/shoal/c12\n", "c1"); err == nil {
		t.Errorf("another process with the task's id is read at %+v", files)
	}
	if got, err := (counterFiles{cpu: filepath.Join(root, "ended")}).read(); err == nil {
		t.Errorf("a task that has ended uses %+v", got)
	}
}

func TestOnlyTheCPUCounterOfAnIdleTaskIsRead(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := idleReader{files: counterFiles{cpu: dir, memory: dir}}
	wantMemory := func(when string, want int64) {
		t.Helper()
		if got, err := r.read(); err != nil || got.MemoryBytes != want {
			t.Errorf("%s: %d bytes, %v, want %d", when, got.MemoryBytes, err, want)
		}
	}
	write("memory.stat", "inactive_file 0")
	write("cpu.stat", "usage_usec 5")
	write("memory.current", "100")
	wantMemory("first reading", 100)
	write("memory.current", "200")
	wantMemory("the task has not run", 100)
	write("cpu.stat", "usage_usec 6")
	wantMemory("the task has run", 200)
	write("memory.current", "50")
	r.last.At = r.last.At.Add(-idleRefresh)
	wantMemory("the reading is old", 50)
}
