//go:build ignore

// The cgroup programs of the socket load balancer. They replace a frontend address (a service's virtual IP) with a
// backend address when a socket connects or sends, so packets need no NAT. They are attached to the root cgroup and run
// for every socket on the machine. The cookie of the socket's network namespace selects the service table.
//
//	Program                Hook                       Job
//	connect4, connect6     connect(2)                 select a backend
//	sendmsg4, sendmsg6     sendmsg(2), UDP            select a backend, or reuse the socket's previous backend
//	recvmsg4, recvmsg6     recvmsg(2), UDP            show the frontend as the sender
//	getpeername4, 6        getpeername(2)             show the frontend as the peer
//	release                the socket is closed       delete the socket's entry in connections
//	account                sockops, only on demand    count the traffic of TCP connections
//
//	Map                    Content                                             Written by
//	tables, paths          service table and path of each network namespace    Go
//	connections            flow of each connected socket                       eBPF
//	datagrams, older       flows of each UDP socket                            eBPF
//	opened, failed, ended  counters by flow                                    eBPF
//	streams                TCP connections that account tracks                 eBPF
//
// bpf2go generates the Go definitions of the enums and structs. Maps are pinned by name and survive an upgrade, so
// their names and layouts must not change (see layouts.go).
//
// IPv4 addresses are stored as IPv4-mapped addresses (::ffff:0:0/96). Addresses and ports are in network byte order.
#include <linux/bpf.h>
#include <linux/errno.h>
#include <linux/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "GPL";

// A service table contains several kinds of entries for each frontend.
//
//	Kind      key.id      entry.count  entry.number                      entry.state
//	FRONTEND  0           slots        affinity timeout in seconds or 0  round robin counter
//	SLOT      slot index  weight       backend ID, never 0
//	BACKEND   backend ID  weight       backend ID, never 0
//	AFFINITY  0                                                          backend ID << 32 | expiry in ticks
enum entry_kind {
	ENTRY_KIND_FRONTEND,
	ENTRY_KIND_SLOT,       // new flows are distributed over the slots
	ENTRY_KIND_BACKEND,    // every backend has this entry, even if it has no slot
	ENTRY_KIND_AFFINITY,   // the backend of the last new flow, if the frontend has session affinity
	ENTRY_KIND_MASQUERADE, // only read by Go, because a socket always uses its namespace's own address
};

enum entry_flag {
	ENTRY_FLAG_DRAINING = 1,   // the backend accepts no new flows
	ENTRY_FLAG_MASQUERADE = 2, // only read by Go
};

enum algorithm_flag { ALGORITHM_FLAG_HASH = 1 << 7 }; // the algorithm always selects the same slot for a client

enum { AF_INET6 = 10 };

struct address {
	__u32 ip[4];
	__u16 port;
	__u16 pad;
};

// service_key identifies a frontend and one of its entries. port and protocol are 0 for a frontend that covers all
// ports.
struct service_key {
	__u32 ip[4];
	__u16 port;
	__u8 protocol;
	__u8 kind;
	__u32 id;
};

struct service_entry {
	struct address backend; // if the port is 0, the client's destination port is kept
	__u8 algorithm;
	__u8 flags;
	__u16 pad;
	__u32 count;
	__u32 number;
	__u64 state; // the only field that eBPF writes
};

// clang emits BTF only for types that a variable or an outer map refers to, and bpf2go needs the BTF of these types.
const struct service_key *btf_service_key __attribute__((unused));
const struct service_entry *btf_service_entry __attribute__((unused));
const enum entry_kind *btf_entry_kind __attribute__((unused));
const enum entry_flag *btf_entry_flag __attribute__((unused));
const enum algorithm_flag *btf_algorithm_flag __attribute__((unused));

// tables maps the cookie of each load-balanced network namespace to its service table.
struct {
	__uint(type, BPF_MAP_TYPE_HASH_OF_MAPS);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__array(values, struct {
		__uint(type, BPF_MAP_TYPE_HASH);
		__uint(max_entries, 64);
		__uint(map_flags, BPF_F_NO_PREALLOC);
		__type(key, struct service_key);
		__type(value, struct service_entry);
	});
} tables SEC(".maps");

struct netns_path { char text[256]; };

// paths maps the cookie of each of these namespaces to its path, so that shoald can find the tables of deleted
// namespaces.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct netns_path);
} paths SEC(".maps");

// flow records how a destination address was translated.
struct flow {
	struct address dest;    // the address that the application passed
	struct address backend; // the address that the kernel used. It equals dest if no backend was selected
	__u32 backend_id;       // 0 if no backend was selected
	__u32 protocol;
	__u64 netns;
};

// connections maps a socket cookie to the socket's flow. It contains every open socket that is connected to a frontend.
// It also contains all other TCP connections of load-balanced namespaces, except over loopback, so that they are
// counted.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct flow);
} connections SEC(".maps");

// opened counts new flows.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow);
	__type(value, __u64);
} opened SEC(".maps");

// traffic is the traffic of TCP connections, from the client's point of view.
struct traffic {
	__u64 bytes_sent; // without headers and retransmissions
	__u64 bytes_received;
	__u64 packets_sent;
	__u64 packets_received;
};

// streams maps a socket cookie to the flow of a TCP connection that account tracks, until the connection ends.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct flow);
} streams SEC(".maps");

// ended contains the total traffic of the tracked connections that have ended.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow);
	__type(value, struct traffic);
} ended SEC(".maps");

// failed counts the TCP connections that were never established. It includes all connections that had no backend, and
// the other failures of connections that account tracks.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct flow);
	__type(value, __u64);
} failed SEC(".maps");

#define MAX_PEERS 8

// udp_peers contains the flows of a UDP socket to its most recent frontends. It is freed with the socket.
struct udp_peers {
	struct flow flows[MAX_PEERS];
	__u32 next;   // counts all flows that were added. flows is a ring buffer
	__u32 direct; // one bit for each flow whose backend the application has since addressed directly
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct udp_peers);
} datagrams SEC(".maps");

// overflow_key identifies a flow of a UDP socket, by its frontend or by its backend.
struct overflow_key {
	__u64 cookie;
	struct address address;
	__u32 is_backend;
};

// older contains the flows that did not fit into udp_peers, because a socket uses more than MAX_PEERS frontends.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct overflow_key);
	__type(value, struct flow);
} older SEC(".maps");

static __always_inline bool same_address(const struct address *a, const struct address *b)
{
	return a->ip[3] == b->ip[3] && a->ip[2] == b->ip[2] && a->ip[1] == b->ip[1] && a->ip[0] == b->ip[0] &&
	       a->port == b->port;
}

// is_loopback reports whether an address is in 127.0.0.0/8 or is ::1. No frontend or backend has such an address.
static __always_inline bool is_loopback(const struct address *a)
{
	if (a->ip[0] || a->ip[1])
		return false;
	if (a->ip[2] == bpf_htonl(0xffff))
		return bpf_ntohl(a->ip[3]) >> 24 == 127;
	return !a->ip[2] && a->ip[3] == bpf_htonl(1);
}

// may_have_flow reports whether connections can contain the socket. It saves host processes and loopback connections a
// lookup in that large map, which usually misses the CPU's cache. Other namespaces may have flows without a table,
// after another driver or layout has taken over.
static __always_inline bool may_have_flow(void *ctx, const struct address *peer)
{
	__u64 netns = bpf_get_netns_cookie(ctx);
	if (netns == bpf_get_netns_cookie(NULL) && !bpf_map_lookup_elem(&tables, &netns)) // the initial namespace
		return false;
	return !is_loopback(peer);
}

// find_frontend returns the frontend for a destination, and sets k to its key. A frontend for a single port takes
// precedence over a frontend for all ports.
static __always_inline struct service_entry *find_frontend(void *table, const struct address *dest, __u8 protocol,
							   struct service_key *k)
{
	__builtin_memset(k, 0, sizeof(*k));
	__builtin_memcpy(k->ip, dest->ip, sizeof(k->ip));
	k->port = dest->port;
	k->protocol = protocol;
	struct service_entry *frontend = bpf_map_lookup_elem(table, k);
	if (frontend)
		return frontend;
	k->port = 0;
	k->protocol = 0;
	return bpf_map_lookup_elem(table, k);
}

static __always_inline struct service_entry *find_backend(void *table, struct service_key *k, __u32 id)
{
	k->kind = ENTRY_KIND_BACKEND;
	k->id = id;
	return bpf_map_lookup_elem(table, k);
}

// A tick is 2^24 ns, about 17 ms. Ticks are compared by their difference, because 32 bits wrap around after 2.2 years.
static __always_inline __u32 ticks(__u64 ns) { return ns >> 24; }

// hash_cookie hashes the cookie of a namespace. Cookies are consecutive numbers. This is the finalizer of MurmurHash3.
static __always_inline __u32 hash_cookie(__u64 x)
{
	x ^= x >> 33;
	x *= 0xff51afd7ed558ccdULL;
	x ^= x >> 33;
	x *= 0xc4ceb9fe1a85ec53ULL;
	return x >> 32;
}

// select_slot returns the backend for a new flow, according to the frontend's algorithm. The client is the namespace.
static __always_inline struct service_entry *select_slot(void *table, struct service_key *k,
							 struct service_entry *frontend, __u64 netns)
{
	__u32 count = frontend->count;
	if (!count)
		return NULL;
	k->kind = ENTRY_KIND_SLOT;
	if (frontend->algorithm & ALGORITHM_FLAG_HASH)
		k->id = hash_cookie(netns) % count;
	else
		k->id = __sync_fetch_and_add(&frontend->state, 1) % count;
	struct service_entry *slot = bpf_map_lookup_elem(table, k);
	if (slot)
		return slot;
	k->id = 0; // The frontend has just lost slots. Its first slot is deleted last.
	return bpf_map_lookup_elem(table, k);
}

// select_with_affinity returns the backend of the last new flow, unless the affinity has expired or the backend is
// draining or gone. In those cases it selects another backend. It then renews the affinity.
static __always_inline struct service_entry *select_with_affinity(void *table, struct service_key *k,
								  struct service_entry *frontend, __u64 netns)
{
	__u32 now = ticks(bpf_ktime_get_ns()), expiry = now + ticks(frontend->number * 1000000000ULL);
	k->kind = ENTRY_KIND_AFFINITY;
	k->id = 0;
	struct service_entry *affinity = bpf_map_lookup_elem(table, k), *backend = NULL;
	__u64 last = affinity ? affinity->state : 0;
	if (last && (__s32)((__u32)last - now) >= 0)
		backend = find_backend(table, k, last >> 32);
	if (!backend || backend->flags & ENTRY_FLAG_DRAINING)
		backend = select_slot(table, k, frontend, netns);
	if (backend && affinity)
		affinity->state = (__u64)backend->number << 32 | expiry;
	return backend;
}

// count_flow increments the flow's counter in the map opened or failed.
static __always_inline void count_flow(void *counts, const struct flow *flow)
{
	__u64 zero = 0, *flows = bpf_map_lookup_elem(counts, flow);
	if (!flows) {
		bpf_map_update_elem(counts, flow, &zero, BPF_NOEXIST);
		flows = bpf_map_lookup_elem(counts, flow);
	}
	if (flows)
		__sync_fetch_and_add(flows, 1);
}

enum lb_result { LB_NO_FRONTEND, LB_SELECTED, LB_NO_BACKEND };

// select_backend selects a backend for flow->dest, and stores it in flow.
static __always_inline enum lb_result select_backend(void *table, __u8 protocol, struct flow *flow)
{
	struct service_key k;
	flow->protocol = protocol;
	struct service_entry *frontend = find_frontend(table, &flow->dest, protocol, &k);
	if (!frontend)
		return LB_NO_FRONTEND;
	struct service_entry *to = frontend->number ? select_with_affinity(table, &k, frontend, flow->netns)
						    : select_slot(table, &k, frontend, flow->netns);
	if (!to)
		return LB_NO_BACKEND;
	flow->backend = to->backend;
	flow->backend_id = to->number;
	if (!flow->backend.port)
		flow->backend.port = flow->dest.port;
	count_flow(&opened, flow);
	return LB_SELECTED;
}

static __always_inline void read_addr4(struct bpf_sock_addr *ctx, struct address *a)
{
	a->ip[2] = bpf_htonl(0xffff);
	a->ip[3] = ctx->user_ip4;
	a->port = ctx->user_port;
}

static __always_inline void read_addr6(struct bpf_sock_addr *ctx, struct address *a)
{
	a->ip[0] = ctx->user_ip6[0];
	a->ip[1] = ctx->user_ip6[1];
	a->ip[2] = ctx->user_ip6[2];
	a->ip[3] = ctx->user_ip6[3];
	a->port = ctx->user_port;
}

static __always_inline void write_addr4(struct bpf_sock_addr *ctx, const struct address *a)
{
	ctx->user_ip4 = a->ip[3];
	ctx->user_port = a->port;
}

static __always_inline void write_addr6(struct bpf_sock_addr *ctx, const struct address *a)
{
	ctx->user_ip6[0] = a->ip[0];
	ctx->user_ip6[1] = a->ip[1];
	ctx->user_ip6[2] = a->ip[2];
	ctx->user_ip6[3] = a->ip[3];
	ctx->user_port = a->port;
}

// protocol_of returns TCP or UDP, or 0 for other protocols, which these programs do not balance.
static __always_inline __u8 protocol_of(struct bpf_sock_addr *ctx)
{
	switch (ctx->protocol) {
	case IPPROTO_TCP:
	case IPPROTO_MPTCP:
		return IPPROTO_TCP;
	case IPPROTO_UDP:
		return IPPROTO_UDP;
	}
	return 0;
}

// save_overflow saves a flow that is evicted from the socket's udp_peers.
static __always_inline void save_overflow(struct bpf_sock_addr *ctx, const struct flow *flow)
{
	struct overflow_key key = {.cookie = bpf_get_socket_cookie(ctx), .address = flow->dest};
	bpf_map_update_elem(&older, &key, flow, BPF_ANY);
	key.address = flow->backend;
	key.is_backend = 1;
	bpf_map_update_elem(&older, &key, flow, BPF_ANY);
}

static __always_inline struct flow *find_overflow(struct bpf_sock_addr *ctx, const struct address *address,
						  bool is_backend)
{
	struct overflow_key key = {.cookie = bpf_get_socket_cookie(ctx), .address = *address, .is_backend = is_backend};
	return bpf_map_lookup_elem(&older, &key);
}

// add_peer adds a flow to the udp_peers of a socket.
static __always_inline void add_peer(struct bpf_sock_addr *ctx, const struct flow *flow)
{
	struct bpf_sock *sk = ctx->sk;
	struct udp_peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, BPF_SK_STORAGE_GET_F_CREATE) : NULL;
	if (!peers)
		return;
	__u32 index = peers->next++ % MAX_PEERS;
	if (peers->next > MAX_PEERS && !(peers->direct & 1 << index))
		save_overflow(ctx, &peers->flows[index]);
	peers->flows[index] = *flow;
	peers->direct &= ~(1 << index);
}

// mark_direct records that the application has addressed a backend directly. Replies from that backend must then show
// the backend's own address.
static __always_inline void mark_direct(struct bpf_sock_addr *ctx, const struct address *dest)
{
	struct bpf_sock *sk = ctx->sk;
	struct udp_peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, 0) : NULL;
	if (!peers)
		return;
#pragma unroll
	for (int i = 0; i < MAX_PEERS; i++)
		if (same_address(&peers->flows[i].backend, dest))
			peers->direct |= 1 << i;
	if (peers->next > MAX_PEERS) {
		struct overflow_key key = {.cookie = bpf_get_socket_cookie(ctx), .address = *dest, .is_backend = 1};
		bpf_map_delete_elem(&older, &key);
	}
}

// translate_connect selects the backend for connect(2). It returns false if the call must fail. If a frontend has no
// backend, a UDP socket stays connected to the frontend, so the application gets no error.
static __always_inline bool translate_connect(struct bpf_sock_addr *ctx, struct flow *flow)
{
	__u8 protocol = protocol_of(ctx);
	flow->netns = bpf_get_netns_cookie(ctx);
	flow->backend = flow->dest;
	void *table = bpf_map_lookup_elem(&tables, &flow->netns);
	if (!table || !protocol || (protocol == IPPROTO_TCP && is_loopback(&flow->dest)))
		return true;
	enum lb_result result = select_backend(table, protocol, flow);
	if (result == LB_NO_BACKEND && protocol == IPPROTO_TCP) {
		count_flow(&failed, flow);
		bpf_set_retval(-ECONNREFUSED);
		return false;
	}
	__u64 cookie = bpf_get_socket_cookie(ctx);
	if (result == LB_NO_FRONTEND && protocol != IPPROTO_TCP) {
		bpf_map_delete_elem(&connections, &cookie); // the flow to its previous peer
		mark_direct(ctx, &flow->dest);
		return true;
	}
	if (result == LB_NO_FRONTEND)
		count_flow(&opened, flow);
	bpf_map_update_elem(&connections, &cookie, flow, BPF_ANY);
	if (protocol == IPPROTO_UDP)
		add_peer(ctx, flow);
	return true;
}

SEC("cgroup/connect4") int connect4(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read_addr4(ctx, &flow.dest);
	if (!translate_connect(ctx, &flow))
		return 0;
	write_addr4(ctx, &flow.backend);
	return 1;
}

SEC("cgroup/connect6") int connect6(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read_addr6(ctx, &flow.dest);
	if (!translate_connect(ctx, &flow))
		return 0;
	write_addr6(ctx, &flow.backend);
	return 1;
}

// reuse_flow copies a previous flow to flow if it has the same frontend and its backend still exists.
static __always_inline bool reuse_flow(void *table, const struct flow *previous, struct flow *flow)
{
	struct service_key k;
	if (!same_address(&previous->dest, &flow->dest) || !find_frontend(table, &flow->dest, IPPROTO_UDP, &k))
		return false;
	struct service_entry *backend = find_backend(table, &k, previous->backend_id);
	if (!backend || backend->backend.ip[3] != previous->backend.ip[3])
		return false;
	*flow = *previous;
	return true;
}

// translate_sendmsg selects the backend for one datagram. All datagrams from a socket to a frontend go to the same
// backend as long as that backend exists.
static __always_inline void translate_sendmsg(struct bpf_sock_addr *ctx, struct flow *flow)
{
	flow->netns = bpf_get_netns_cookie(ctx);
	flow->backend = flow->dest;
	void *table = bpf_map_lookup_elem(&tables, &flow->netns);
	struct bpf_sock *sk = ctx->sk;
	if (!table || !sk)
		return;
	struct udp_peers *peers = bpf_sk_storage_get(&datagrams, sk, 0, 0);
	if (peers) {
#pragma unroll
		for (int i = 0; i < MAX_PEERS; i++)
			if (reuse_flow(table, &peers->flows[i], flow)) {
				peers->direct &= ~(1 << i);
				return;
			}
		struct flow *old = peers->next > MAX_PEERS ? find_overflow(ctx, &flow->dest, false) : NULL;
		if (old && reuse_flow(table, old, flow)) {
			add_peer(ctx, flow);
			return;
		}
	}
	switch (select_backend(table, IPPROTO_UDP, flow)) {
	case LB_SELECTED:
		add_peer(ctx, flow);
		break;
	case LB_NO_FRONTEND:
		if (peers)
			mark_direct(ctx, &flow->dest);
		break;
	case LB_NO_BACKEND:
		break;
	}
}

SEC("cgroup/sendmsg4") int sendmsg4(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read_addr4(ctx, &flow.dest);
	translate_sendmsg(ctx, &flow);
	write_addr4(ctx, &flow.backend);
	return 1;
}

SEC("cgroup/sendmsg6") int sendmsg6(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read_addr6(ctx, &flow.dest);
	translate_sendmsg(ctx, &flow);
	write_addr6(ctx, &flow.backend);
	return 1;
}

// restore_frontend replaces a backend address with the frontend address that the application used.
static __always_inline bool restore_frontend(struct bpf_sock_addr *ctx, struct address *from)
{
	if (protocol_of(ctx) == IPPROTO_TCP) {
		if (!may_have_flow(ctx, from))
			return false;
		__u64 cookie = bpf_get_socket_cookie(ctx);
		struct flow *flow = bpf_map_lookup_elem(&connections, &cookie);
		if (!flow || !same_address(&flow->backend, from))
			return false;
		*from = flow->dest;
		return true;
	}
	struct bpf_sock *sk = ctx->sk;
	struct udp_peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, 0) : NULL;
	if (!peers)
		return false;
#pragma unroll
	for (int i = 0; i < MAX_PEERS; i++)
		if (same_address(&peers->flows[i].backend, from)) {
			if (peers->direct & 1 << i)
				return false;
			*from = peers->flows[i].dest;
			return true;
		}
	struct flow *old = peers->next > MAX_PEERS ? find_overflow(ctx, from, true) : NULL;
	if (!old)
		return false;
	*from = old->dest;
	return true;
}

static __always_inline int restore4(struct bpf_sock_addr *ctx)
{
	struct address from = {};
	read_addr4(ctx, &from);
	if (restore_frontend(ctx, &from))
		write_addr4(ctx, &from);
	return 1;
}

static __always_inline int restore6(struct bpf_sock_addr *ctx)
{
	struct address from = {};
	read_addr6(ctx, &from);
	if (restore_frontend(ctx, &from))
		write_addr6(ctx, &from);
	return 1;
}

SEC("cgroup/recvmsg4") int recvmsg4(struct bpf_sock_addr *ctx) { return restore4(ctx); }
SEC("cgroup/recvmsg6") int recvmsg6(struct bpf_sock_addr *ctx) { return restore6(ctx); }
SEC("cgroup/getpeername4") int getpeername4(struct bpf_sock_addr *ctx) { return restore4(ctx); }
SEC("cgroup/getpeername6") int getpeername6(struct bpf_sock_addr *ctx) { return restore6(ctx); }

SEC("cgroup/sock_release") int release(struct bpf_sock *sk)
{
	// volatile keeps clang from computing pointers into the context, which the verifier rejects.
	const volatile struct bpf_sock *s = sk;
	struct address peer = {{0, 0, bpf_htonl(0xffff), s->dst_ip4}};
	if (s->family == AF_INET6) // dst_ip4 is a placeholder in 127.0.0.0/8
		peer = (struct address){{s->dst_ip6[0], s->dst_ip6[1], s->dst_ip6[2], s->dst_ip6[3]}};
	if (!may_have_flow(sk, &peer))
		return 1;
	__u64 cookie = bpf_get_socket_cookie(sk);
	bpf_map_delete_elem(&connections, &cookie);
	return 1;
}

// track_stream makes the kernel call account again when the state of the connection changes.
static __always_inline void track_stream(struct bpf_sock_ops *ctx)
{
	__u64 cookie = bpf_get_socket_cookie(ctx);
	struct flow *flow = bpf_map_lookup_elem(&connections, &cookie);
	if (flow && !bpf_map_update_elem(&streams, &cookie, flow, BPF_ANY))
		bpf_sock_ops_cb_flags_set(ctx, ctx->bpf_sock_ops_cb_flags | BPF_SOCK_OPS_STATE_CB_FLAG);
}

// end_stream adds the traffic of a closed connection to the map ended.
static __always_inline void end_stream(struct bpf_sock_ops *ctx)
{
	__u64 cookie = bpf_get_socket_cookie(ctx);
	struct flow *flow = bpf_map_lookup_elem(&streams, &cookie);
	if (!flow)
		return;
	struct flow key = *flow;
	if (ctx->args[0] == BPF_TCP_SYN_SENT)
		count_flow(&failed, &key);
	struct traffic zero = {}, *sum = bpf_map_lookup_elem(&ended, &key);
	if (!sum) {
		bpf_map_update_elem(&ended, &key, &zero, BPF_NOEXIST);
		sum = bpf_map_lookup_elem(&ended, &key);
	}
	if (sum) {
		__sync_fetch_and_add(&sum->bytes_sent, ctx->bytes_acked);
		__sync_fetch_and_add(&sum->bytes_received, ctx->bytes_received);
		__sync_fetch_and_add(&sum->packets_sent, ctx->segs_out);
		__sync_fetch_and_add(&sum->packets_received, ctx->segs_in);
	}
	bpf_map_delete_elem(&streams, &cookie);
}

// account is attached only while shoald reads traffic counters, because the kernel calls it a dozen times for each TCP
// connection on the machine.
SEC("sockops") int account(struct bpf_sock_ops *ctx)
{
	if (ctx->op == BPF_SOCK_OPS_TCP_CONNECT_CB)
		track_stream(ctx);
	else if (ctx->op == BPF_SOCK_OPS_STATE_CB && ctx->args[1] == BPF_TCP_CLOSE)
		end_stream(ctx);
	return 1;
}
