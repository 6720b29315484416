// What shoald tells the programs: constants, which are set when a program is loaded, and maps.

#ifndef FASTPATH_TABLES_H
#define FASTPATH_TABLES_H

// address is an address of IPv6, or one of IPv4 within ::ffff:0:0/96.
struct address {
	__u32 ip[4];
};

// Settings of the network whose namespace the program is in, or of the host.
volatile const __u32 vni;        // as in the VXLAN header, the last byte 0
volatile const __u32 shortcut;   // index of this end of the shortcut
volatile const __u32 bridge;     // index
volatile const __u32 self;       // the host's own VTEP, 0 on an IPv6 underlay
volatile const __u16 port;       // UDP port of VXLAN
volatile const __u32 mtu;        // of the network, in bytes, in the host's byte order
volatile const bool is_ingress;  // the network is the ingress network
volatile const bool unwraps_ip6; // the kernel can take headers of IPv4 off IPv6
volatile const bool underlay6;   // the VTEPs are IPv6 addresses
volatile const struct address self6;

static __always_inline struct address own_vtep6(void)
{
	return (struct address){{self6.ip[0], self6.ip[1], self6.ip[2], self6.ip[3]}};
}

// Settings of the routing mesh, for the host's programs.
volatile const __u32 mesh_vni;              // 0 if the kernel carries all of it
volatile const __u32 mesh_mtu;              // of the ingress network
volatile const __s32 mesh_namespace;        // id of the ingress network's namespace, where the balancer is
volatile const __u8 mesh_mac[6];            // of the balancer
volatile const struct address mesh_addr[2]; // to which the host leads published ports: IPv4, IPv6
volatile const __u32 mesh_links[4];         // indexes of the host's links by which the clients come
volatile const __u32 mesh_seed;             // of the balancer's hash of a client's address
volatile const __u32 gateway_mtu;           // of the gateway bridge, behind which ports in host mode are
volatile const __u32 hz;                    // ticks of the kernel's timer in a second
// For how many seconds the host remembers a silent connection that is being opened, is open, or has been closed.
volatile const __u32 opening_tcp, idle_tcp, closed_tcp, opening_udp, idle_udp;

// TABLE declares a map that takes memory only for its entries. clang describes only those structures in the object that a
// variable leads to.
#define TABLE(name, kind, most, key_type, value_type)           \
	const key_type *name##_key __attribute__((unused));     \
	const value_type *name##_value __attribute__((unused)); \
	struct {                                                \
		__uint(type, kind);                             \
		__uint(max_entries, most);                      \
		__uint(map_flags, BPF_F_NO_PREALLOC);           \
		__type(key, key_type);                          \
		__type(value, value_type);                      \
	} name SEC(".maps")

#define GATEWAY 0 // stands for the gateway bridge where others have a VNI

// endpoint is a hardware address of a network.
struct endpoint {
	__u32 vni;
	__u8 mac[6];
	__u16 pad;
};

// destination is where frames for an endpoint go: to the VTEP, or on this host by the shortcut to the network's
// namespace and there to the task's port. Both are indexes of links. The balancer of the routing mesh has no port, and a
// port of the gateway bridge is its own shortcut.
struct destination {
	__u32 vtep;
	__u32 shortcut;
	__u32 port;
};

TABLE(ways, BPF_MAP_TYPE_HASH, 262144, struct endpoint, struct destination);

static __always_inline struct destination *find(__u32 of, const __u8 *mac)
{
	struct endpoint key = {.vni = of};
	__builtin_memcpy(key.mac, mac, ETH_ALEN);
	return bpf_map_lookup_elem(&ways, &key);
}

// taskport is a task's port in the namespace of a network.
struct taskport {
	__u32 vni;
	__u32 index;
};

// source has the addresses with which the task may send.
struct source {
	__u32 ip4;
	__u32 ip6[4];
	__u8 mac[6];
	__u16 direct; // direct_ports has one of its ports
};

TABLE(sources, BPF_MAP_TYPE_HASH, 65536, struct taskport, struct source);

// hosts has the cluster's other nodes by VTEP, each with the host's link that led to it when the tables were written.
TABLE(hosts, BPF_MAP_TYPE_HASH, 65536, __u32, __u32);

// vteps6 has the VTEPs of an IPv6 underlay. The other maps identify such a VTEP by its key here, which is
// spread(address).
TABLE(vteps6, BPF_MAP_TYPE_HASH, 16384, __u32, struct address);

// direct_hosts has those that may answer this node's clients themselves.
TABLE(direct_hosts, BPF_MAP_TYPE_HASH, 65536, __u32, __u8);

// neighbors has the endpoints of the ingress network and of the gateway bridge by their IPv6 addresses. An IPv4 address is a
// part of the hardware address.
TABLE(neighbors, BPF_MAP_TYPE_HASH, 65536, struct address, struct endpoint);

// addresses has the host's own addresses by their numbers, see number_of.
TABLE(addresses, BPF_MAP_TYPE_HASH, 4096, __u32, struct address);

// Ports in host mode have kinds of their own in frontends and slots only: the routing mesh may have the same port.
enum port_kind { PUBLISHED4, PUBLISHED6, OF_CLIENTS, IN_HOST_MODE4, IN_HOST_MODE6, FLOATING_ADDRESS };

// published is a published port, or one of its clients. number is 0, or says more: see the maps.
struct published {
	__u16 port;
	__u8 proto;
	__u8 kind;
	__u32 number;
};

// The flags of a published port.
enum {
	BY_CLIENT = 1,  // the kernel carries the connections from some ports of clients
	DECIDES = 2,    // no rule of the host could match a new connection either
	BY_ADDRESS = 4, // that is so at some of the host's addresses
	BY_PREFIX = 8,  // kernel_clients has entries
	HOST_MODE = 16, // the host leads it to a task behind the gateway bridge, not to the balancer
	DIRECT = 32,    // the task's node may answer the client itself
	FLOATING = 64,  // the balancer has a separate frontend for each floating address
};

// ports has the published ports whose open connections no rule of the host's packet filter could match, with their flags.
// It also has the ports of clients that BY_CLIENT means, and with their numbers the addresses that BY_ADDRESS means.
// The entries of the kind FLOATING_ADDRESS map the number of each floating address to its VRID.
TABLE(ports, BPF_MAP_TYPE_HASH, 131072, struct published, __u8);

struct prefix {
	__u32 bits;
	struct address address;
};

// kernel_clients has the clients whose connections the kernel carries, and kernel_opens those whose connections it opens.
TABLE(kernel_clients, BPF_MAP_TYPE_LPM_TRIE, 8192, struct prefix, __u8);
TABLE(kernel_opens, BPF_MAP_TYPE_LPM_TRIE, 8192, struct prefix, __u8);

static __always_inline bool has_client(void *prefixes, const struct address *client)
{
	struct prefix key = {8 * sizeof(*client), *client};
	return bpf_map_lookup_elem(prefixes, &key);
}

// frontend is how the new connections to a published port are spread over its slots.
struct frontend {
	__u32 slots;  // how many
	__u32 hashed; // the client's address chooses the slot. Otherwise they take turns
	__u32 turn;
	__u32 sticky; // for how many ms the programs repeat the balancer's choice for a client. Then they never choose
};

// In frontends and slots, the top byte of a key's number is the VRID of the frontend's floating address, or 0.
#define VRID_SHIFT 24

TABLE(frontends, BPF_MAP_TYPE_HASH, 16384, struct published, struct frontend);

// backend is a port of a task.
struct backend {
	struct address address;
	__u16 port;
	__u16 pad;
};

// slots has the backends of each frontend, by the slot's number. For a sticky one that is the number of the backend's address.
TABLE(slots, BPF_MAP_TYPE_HASH, 131072, struct published, struct backend);

struct visitor {
	struct address client;
	struct published at;
};

// choice is the task that the balancer has given a client, and when, in ns since the machine's start.
struct choice {
	struct address task;
	__u64 made;
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct visitor);
	__type(value, struct choice);
} choices SEC(".maps");

// lease has the time until which the programs may take on further connections, in ns since the machine's start. Without a
// shoald that renews it, nobody would tell them of a new rule in the host's packet filter.
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} lease SEC(".maps");

static __always_inline bool has_lease(void)
{
	__u32 first = 0;
	__u64 *until = bpf_map_lookup_elem(&lease, &first);
	return until && bpf_ktime_get_coarse_ns() < *until;
}

// server is a task's port, with the published port that leads there.
struct server {
	struct address address;
	__u16 port;
	__u16 entry;
	__u8 proto;
	__u8 vrid; // as in struct connection
	__u8 pad[2];
};

// direct_ports has the published port that leads to a port of a task on this host, if the host may answer the clients of other
// nodes itself. entry is 0 in its keys.
TABLE(direct_ports, BPF_MAP_TYPE_HASH, 65536, struct server, __u16);

// traffic is what passed the balancer here, from clients and to them. Bytes include the IP headers.
struct traffic {
	__u64 packets[2];
	__u64 bytes[2];
};

const struct traffic *carried_value __attribute__((unused));

struct {
	__uint(type, BPF_MAP_TYPE_LRU_PERCPU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct server);
	__type(value, struct traffic);
} carried SEC(".maps");

#endif
