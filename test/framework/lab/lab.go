// Package lab simulates several hosts on one machine: network namespaces connected by a bridge, one containerd for
// all, and a shoald in each. It starts, cuts, heals and removes only what it created, and uses the daemons only
// through the Docker API, like any other client.
package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Defaults of a Config.
const (
	DefaultDir    = "/run/shoal-lab"
	DefaultPrefix = "shoal"
	DefaultSubnet = "10.77.0.0/24"
	DefaultHosts  = 3
	// Managers is the number of hosts, from h1 on, that become managers.
	Managers = 3
	// MaxHosts keeps host addresses below the machine's own.
	MaxHosts = 200
	// outside is the host number of the machine's own address.
	outside = 254
)

// Config describes a lab. Zero values select the defaults.
type Config struct {
	// Hosts is the number of hosts, 1 to MaxHosts.
	Hosts int
	// Dir contains all files of the lab. It must not exist before Up.
	Dir string
	// Prefix is the prefix of the namespaces' names: PREFIX-lan and PREFIX-hN.
	Prefix string
	// Subnet is a /24. Host N has its Nth address, the machine itself the 254th.
	Subnet string
	// Underlay6 makes the hosts use IPv6 between each other.
	Underlay6 bool
	// Router connects each host to a second switch, with a router between that switch and a client. See ClientLink.
	Router bool
	// NAT makes Subnet the internet, and places the hosts from h1 on. An element is a kind of connection, such as
	// Double, or the name of an earlier host whose home the host shares. The remaining hosts are public. Host N has
	// the address 192.168.1.N in its home, or 192.168.1.M with the suffix @M. NAT implies NoCluster.
	NAT []string
	// Disk gives each host its own disk for its state, with this file system, one of Disks. PowerCut then loses
	// unsynced data.
	Disk string
	// DiskSize is the size of that disk in bytes. The default is 1 GiB.
	DiskSize int64
	// Shoald is the path of the daemon's program. If it is empty, the lab has no daemons.
	Shoald string
	// Dockerd is a directory with dockerd and docker-proxy. If it is set, the hosts run dockerd instead of shoald, on
	// the lab's containerd. It requires NoCluster.
	Dockerd string
	// Containerd is a directory with containerd and its shim. If it is empty, they are found in PATH.
	Containerd string
	// Cgroup is a directory in the cgroup v2 hierarchy, in which containerd and the daemons start. If it is empty,
	// they inherit the cgroup of this process.
	Cgroup string
	// RuntimeTmpfs mounts a tmpfs on the directories that are below /run on a real host, for a Dir on a disk.
	RuntimeTmpfs bool
	// Upgraded holds the daemon's program of each host that runs another build; see ReplaceDaemon.
	Upgraded map[string]string
	// DaemonFlags are further flags for shoald.
	DaemonFlags []string
	// RemoteAPI makes each daemon serve its API on TCP port 2376 with mutual TLS. See RemoteEnv.
	RemoteAPI bool
	// Heartbeat is the nodes' heartbeat period; 0 selects the daemon's default. A slow machine needs a longer one to
	// restart a daemon in time.
	Heartbeat time.Duration
	// Images are image archives to load on the first host.
	Images []string
	// NoCluster leaves out the cluster and the images: each daemon stays alone.
	NoCluster bool
	// Timeout limits every wait for a daemon. The default is two minutes.
	Timeout time.Duration
}

// Lab is a lab that exists or existed.
type Lab struct {
	cfg    Config
	subnet netip.Prefix
	places []placement
	// clocks contains the offsets that SetClock has set, by host name.
	clocks sync.Map
}

// Host is one host of a lab.
type Host struct {
	// Index counts from 1.
	Index int
	// Name is hN. Namespace is the name of the host's network namespace and of its containerd namespace.
	Name, Namespace string
	Address         netip.Addr
	// Address6 is the host's IPv6 address. It also exists in a lab that uses IPv4, except behind NAT.
	Address6 netip.Addr
	// ClusterAddr is the address that other hosts use.
	ClusterAddr netip.Addr
	// NAT is the kind of the host's internet connection. Public is the initial address of that connection.
	NAT    string
	Public netip.Addr
	// home is placement.home.
	home int
	// program is the shoald of a clone whose original runs another build than Config.Shoald.
	program string
	// Dir contains all files of the host, and State the persistent ones of its daemon. Socket is the daemon's API
	// socket.
	Dir, State, Socket string
}

// New returns a lab without creating anything on the machine.
func New(cfg Config) (*Lab, error) {
	if cfg.Hosts == 0 {
		cfg.Hosts = DefaultHosts
	}
	if cfg.Timeout == 0 {
		cfg.Timeout = 2 * time.Minute
	}
	for field, value := range map[*string]string{
		&cfg.Dir: DefaultDir, &cfg.Prefix: DefaultPrefix, &cfg.Subnet: DefaultSubnet} {
		if *field == "" {
			*field = value
		}
	}
	subnet, err := netip.ParsePrefix(cfg.Subnet)
	if err != nil || !subnet.Addr().Is4() || subnet.Bits() != 24 {
		return nil, fmt.Errorf("lab subnet %q is not an IPv4 /24", cfg.Subnet)
	}
	if cfg.Hosts < 1 || cfg.Hosts > MaxHosts {
		return nil, fmt.Errorf("a lab has 1 to %d hosts, not %d", MaxHosts, cfg.Hosts)
	}
	if !filepath.IsAbs(cfg.Dir) || filepath.Clean(cfg.Dir) == "/" {
		return nil, fmt.Errorf("lab directory %q is not an absolute path of its own", cfg.Dir)
	}
	// A link's name is at most 15 characters long.
	if len(cfg.Prefix) < 1 || len(cfg.Prefix) > 10 {
		return nil, fmt.Errorf("lab prefix %q is not 1 to 10 characters long", cfg.Prefix)
	}
	if cfg.Disk != "" {
		if err := HaveDisk(cfg.Disk); err != nil {
			return nil, fmt.Errorf("disks of the lab: %w", err)
		}
	}
	cfg.Dir = filepath.Clean(cfg.Dir)
	cfg.NoCluster = cfg.NoCluster || len(cfg.NAT) > 0
	places, err := parseNAT(cfg)
	if err != nil {
		return nil, err
	}
	return &Lab{cfg: cfg, subnet: subnet.Masked(), places: places}, nil
}

// Open returns the lab that Up created in a directory.
func Open(dir string) (*Lab, error) {
	raw, err := os.ReadFile(filepath.Join(dir, "lab.json"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("no lab is up in %s", dir)
	}
	if err != nil {
		return nil, fmt.Errorf("read the lab's description: %w", err)
	}
	var cfg Config
	if err := json.Unmarshal(raw, &cfg); err != nil {
		return nil, fmt.Errorf("decode the lab's description: %w", err)
	}
	return New(cfg)
}

// exists reports whether the lab's directory exists.
func (l *Lab) exists() bool {
	_, err := os.Lstat(l.cfg.Dir)
	return err == nil
}

func (l *Lab) save() error {
	raw, err := json.MarshalIndent(l.cfg, "", "\t")
	if err != nil {
		return fmt.Errorf("encode the lab's description: %w", err)
	}
	if err := os.WriteFile(filepath.Join(l.cfg.Dir, "lab.json"), raw, 0o644); err != nil {
		return fmt.Errorf("write the lab's description: %w", err)
	}
	return nil
}

// Hosts returns the lab's hosts in order.
func (l *Lab) Hosts() []Host {
	hosts := make([]Host, l.cfg.Hosts)
	for i := range hosts {
		name := "h" + strconv.Itoa(i+1)
		dir := filepath.Join(l.cfg.Dir, name)
		hosts[i] = Host{
			Index: i + 1, Name: name, Namespace: l.cfg.Prefix + "-" + name, Address: l.address(i + 1),
			Address6: l.address6(i + 1), Dir: dir, Socket: filepath.Join(dir, "shoal.sock"),
		}
		hosts[i].NAT, hosts[i].Public = Public, hosts[i].Address
		if p := l.places[i]; p.home != 0 {
			hosts[i].NAT, hosts[i].Public, hosts[i].home = p.kind, l.address(p.home), p.home
			hosts[i].Address, hosts[i].Address6 = homeAddress(p.number), netip.Addr{}
		}
		hosts[i].State = dir
		if l.cfg.Disk != "" {
			hosts[i].State = filepath.Join(dir, "disk")
		}
		hosts[i].ClusterAddr = hosts[i].Address
		if l.cfg.Underlay6 {
			hosts[i].ClusterAddr = hosts[i].Address6
		}
	}
	return hosts
}

// Host returns a host by name or number: h2 or 2.
func (l *Lab) Host(name string) (Host, error) {
	n, err := strconv.Atoi(strings.TrimPrefix(name, "h"))
	if err != nil || n < 1 || n > l.cfg.Hosts {
		return Host{}, fmt.Errorf("the lab has h1 to h%d, not %q", l.cfg.Hosts, name)
	}
	return l.Hosts()[n-1], nil
}

// Outside returns the machine's own address in the lab, for clients outside the hosts.
func (l *Lab) Outside() netip.Addr { return l.address(outside) }

// Outside6 returns the machine's own IPv6 address in the lab.
func (l *Lab) Outside6() netip.Addr { return l.address6(outside) }

// Manager reports whether the host is one of the managers.
func (h Host) Manager() bool { return h.Index <= Managers }

// pidFile returns the file with the daemon's process id.
func (h Host) pidFile() string { return filepath.Join(h.Dir, "shoald.pid") }

// settingsFile returns the file with the host's own settings, which exists after Configure.
func (h Host) settingsFile() string { return filepath.Join(h.Dir, "daemon.json") }

// LogFile returns the file with the daemon's log.
func (h Host) LogFile() string { return filepath.Join(h.Dir, "shoald.log") }

func (l *Lab) address(n int) netip.Addr {
	octets := l.subnet.Addr().As4()
	octets[3] = byte(n)
	return netip.AddrFrom4(octets)
}

// address6 derives the address from the IPv4 one, so that labs on one machine have different addresses.
func (l *Lab) address6(n int) netip.Addr {
	four := l.address(n).As4()
	return netip.AddrFrom16([16]byte{0: 0xfd, 4: four[0], 5: four[1], 6: four[2], 15: four[3]})
}

// Up creates the lab. It returns when every node is ready and every image is loaded on every host, or, if NoCluster is
// set, when every daemon answers. After a failure it removes everything; the error contains the ends of the logs.
func (l *Lab) Up(ctx context.Context) error {
	for _, name := range l.namespaces() {
		if _, err := os.Lstat(filepath.Join(netnsDir, name)); err == nil && !l.exists() {
			return fmt.Errorf("namespace %s exists already: another lab has the prefix %q", name, l.cfg.Prefix)
		}
	}
	if err := os.Mkdir(l.cfg.Dir, 0o755); err != nil {
		if errors.Is(err, os.ErrExist) {
			return fmt.Errorf("%s exists already: a lab is up, or was not taken down", l.cfg.Dir)
		}
		return fmt.Errorf("make the lab's directory: %w", err)
	}
	err := l.build(ctx)
	if err == nil {
		return nil
	}
	return errors.Join(fmt.Errorf("lab: %w", err), l.Down(context.WithoutCancel(ctx)))
}

func (l *Lab) build(ctx context.Context) error {
	if err := l.save(); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		l.makeNetwork, l.makeRouter, l.mountRuntimeDirs, l.configureRemoteAPI, l.startContainerd, l.startDaemons} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if l.cfg.Shoald == "" || l.cfg.NoCluster {
		return nil
	}
	if err := l.form(ctx); err != nil {
		return err
	}
	return l.loadImages(ctx)
}
