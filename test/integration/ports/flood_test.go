//go:build lab

package ports

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabFlood sends SYNs from addresses that never answer. Their entries are the first that a full table forgets, so
// open connections go on, and new ones are made.
func TestLabFlood(t *testing.T) {
	const port, syns = 8080, 1500
	n := newNode(t)
	n.publish([]string{"near"}, nil, port)
	n.sh(n.lan, "ip route add blackhole 203.0.113.0/24")
	open := []client{n.open("tcp", newClient(false), at(false, port)), n.open("tcp", newClient(true), at(true, port))}
	flood := func(n node, from byte) {
		for _, c := range open {
			n.say(c, "?")
		}
		n.must(netns.Do(n.lan, func() error { return sendSYNs(from, syns, at(false, port)) }))
		for _, c := range open {
			n.say(c, "?")
		}
		n.ask("tcp", newClient(false), at(false, port))
	}
	n.run("entries", func(n node) {
		flood(n, 1)
		for _, namespace := range []string{"", n.mesh()} {
			listed := n.sh(namespace, "conntrack -L -s 203.0.113.1 2>/dev/null")
			entries := strings.Split(strings.TrimSpace(listed), "\n")
			if len(entries) < syns/2 {
				n.Fatalf("namespace %q has %d entries", namespace, len(entries))
			}
			for _, entry := range entries {
				seconds, _ := strconv.Atoi(strings.Fields(entry)[2])
				if seconds > 60 || strings.Contains(entry, "ASSURED") {
					n.Fatalf("namespace %q has %s", namespace, entry)
				}
			}
		}
	})
	n.run("full table", func(n node) {
		var shared error // the size is that of all namespaces of the machine
		if os.Getenv("SHOAL_VM") == "" {
			shared = errors.New("this is not the virtual machine of the tests")
		}
		need.Feature(n, "own-machine", shared)
		const machine, set = "/proc/1/ns/net", "sysctl -qw net.netfilter.nf_conntrack_max=%s"
		defer n.sh(machine, set, n.sh(machine, "sysctl -n net.netfilter.nf_conntrack_max"))
		n.sh(machine, set, fmt.Sprint(syns+syns/2))
		flood(n, 2)
	})
}

// sendSYNs sends so many from different ports of 203.0.113.from.
func sendSYNs(from byte, count uint16, to netip.AddrPort) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for i := range count {
		// The kernel fills in the length and the checksum of the IP header.
		p := append([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, unix.IPPROTO_TCP, 0, 0, 203, 0, 113, from},
			to.Addr().AsSlice()...)
		p = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(p, 1024+i), to.Port())
		p = append(p, 0, 0, 0, 1, 0, 0, 0, 0, 5<<4, 2, 0xff, 0xff, 0, 0, 0, 0)
		sum := uint32(unix.IPPROTO_TCP + 20)
		for at := 12; at < len(p); at += 2 {
			sum += uint32(binary.BigEndian.Uint16(p[at:]))
		}
		sum = sum>>16 + sum&0xffff
		binary.BigEndian.PutUint16(p[36:], ^uint16(sum+sum>>16))
		if err := unix.Sendto(fd, p, 0, &unix.SockaddrInet4{Addr: to.Addr().As4()}); err != nil {
			return err
		}
	}
	return nil
}

// BenchmarkNewConnections makes one connection after the other, each from the next client address to the next published
// port, with one question. An operation has one from each client, and 10,000 at least.
func BenchmarkNewConnections(b *testing.B) {
	n := newNodeWith(b, true)
	n.protocols = []network.IPProtocol{network.TCP}
	n.extraWait = 5 * time.Minute // 10,000 ports take several seconds, and longer on a busy machine
	for _, size := range []struct{ clients, ports int }{{1, 1}, {10_000, 1000}, {100_000, 1000}, {100_000, 10_000}} {
		ports := make([]uint16, size.ports)
		for i := range ports {
			ports[i] = uint16(10_000 + i)
		}
		began := time.Now()
		for some := 0; some < len(ports); { // as many at a time as a service may have
			some = min(some+1000, len(ports))
			n.publish([]string{"near", "far"}, nil, ports[:some]...)
		}
		published := time.Since(began)
		for _, by := range []struct{ who, rule string }{{"programs", "true"}, {"kernel", marks}} {
			name := fmt.Sprintf("clients=%d/ports=%d/decided=%s", size.clients, size.ports, by.who)
			b.Run(name, func(b *testing.B) {
				n.changeRules("%s", by.rule)
				defer n.changeRules("nft 'table inet x; delete table inet x'; conntrack -F 2>/dev/null")
				defer n.sh(n.mesh(), "conntrack -F 2>/dev/null")
				each := max(size.clients, 10_000)
				for b.Loop() {
					n.must(netns.Do(n.lan, func() (err error) {
						for i := 0; err == nil && i < each; i++ {
							c := i % size.clients
							from := [4]byte{198, 18 + byte(c>>16), byte(c >> 8), byte(c)}
							err = connectOnce(from, ports[i%len(ports)])
						}
						return err
					}))
				}
				b.ReportMetric(float64(b.N*each)/b.Elapsed().Seconds(), "connections/s")
				b.ReportMetric(published.Seconds(), "s-to-publish")
				n.reportMemory(b)
			})
		}
	}
}

// reportMemory reports what the node's connection tracking, its programs' maps and the process take.
func (n node) reportMemory(b *testing.B) {
	const mebibyte = 1 << 20
	number := func(namespace, command string) float64 {
		v, err := strconv.ParseFloat(strings.TrimSpace(n.sh(namespace, "%s", command)), 64)
		n.must(err)
		return v
	}
	entries := number("", "conntrack -C") + number(n.mesh(), "conntrack -C")
	b.ReportMetric(entries*number("", "cat /sys/kernel/slab/nf_conntrack/slab_size")/mebibyte, "MiB-conntrack")
	pins, err := filepath.Glob(filepath.Join(n.fastPath().Dir, "*", "*"))
	n.must(err)
	var inMaps uint64
	for _, pin := range pins {
		if m, err := ebpf.LoadPinnedMap(pin, nil); err == nil { // the others keep programs
			info, err := m.Info()
			n.must(errors.Join(err, m.Close()))
			size, _ := info.Memlock()
			inMaps += size
		}
	}
	b.ReportMetric(float64(inMaps)/mebibyte, "MiB-maps")
	var heap runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&heap)
	b.ReportMetric(float64(heap.HeapAlloc)/mebibyte, "MiB-heap")
}

// connectOnce asks a published port from an address of the thread's namespace, and resets the connection.
func connectOnce(from [4]byte, port uint16) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	err = errors.Join(unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: from}),
		unix.Connect(fd, &unix.SockaddrInet4{Addr: own[false].As4(), Port: int(port)}))
	if err == nil {
		_, err = unix.Write(fd, []byte("?\n"))
	}
	if err == nil {
		_, err = unix.Read(fd, make([]byte, 64))
	}
	return err
}
