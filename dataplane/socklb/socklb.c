//go:build ignore

// The programs that choose a backend when a socket connects. They run for all sockets of the machine. What an address
// means depends on the network namespace of the socket, which its cookie identifies.
//
// Addresses are IPv6 addresses, with IPv4 as ::ffff:0:0/96. Addresses and ports are in network byte order.
#include <linux/bpf.h>
#include <linux/errno.h>
#include <linux/in.h>
#include <stdbool.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "GPL";

// The kinds of entries in the table of a namespace.
enum kind {
	FRONTEND,   // a service's settings
	SLOT,       // by number, below the frontend's count: the backend that gets the new flow
	BACKEND,    // by the backend's number: every backend of the frontend
	KEPT,       // of a sticky frontend: the backend of the last new flow
	MASQUERADE, // not used here: a socket's flows always have the namespace's own address
};

enum algorithm { BY_CLIENT = 1 << 7 }; // set in those that always give one client the same slot

enum flags { DRAINING = 1 };

struct address {
	__u32 ip[4];
	__u16 port;
	__u16 pad;
};

// key has the frontend of an entry. Port and protocol are 0 for a frontend of every port.
struct key {
	__u32 ip[4];
	__u16 port;
	__u8 protocol;
	__u8 kind;
	__u32 number;
};

struct entry {
	struct address backend; // port 0 keeps the client's
	__u8 algorithm;
	__u8 flags;
	__u16 pad;
	__u32 count;  // FRONTEND: number of slots. SLOT and BACKEND: the backend's weight
	__u32 number; // FRONTEND: seconds for which a client is kept. SLOT and BACKEND: the backend's number, not 0
	__u64 state;  // FRONTEND: new flows so far. KEPT: the backend's number, and the tick until which it counts
};

// clang describes only those structures in the object that a variable leads to.
const struct key *described_key __attribute__((unused));
const struct entry *described_entry __attribute__((unused));

// tables has one table for each namespace that balances, by the namespace's cookie.
struct {
	__uint(type, BPF_MAP_TYPE_HASH_OF_MAPS);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__array(values, struct {
		__uint(type, BPF_MAP_TYPE_HASH);
		__uint(max_entries, 64);
		__uint(map_flags, BPF_F_NO_PREALLOC);
		__type(key, struct key);
		__type(value, struct entry);
	});
} tables SEC(".maps");

struct path { char text[256]; };

// paths has the path at which each of these namespaces was, so that the tables of deleted ones can be found.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct path);
} paths SEC(".maps");

// flow is what became of an address that a program gave to the kernel.
struct flow {
	struct address dest;    // what the program asked for
	struct address backend; // what it got. The same as dest if there was no backend
	__u32 number;           // of the backend, 0 if there was none
	__u32 protocol;
	__u64 netns;
};

// connections has the flow of each open socket that connected to a frontend, by the socket's cookie. It also has all
// other TCP connections of the namespaces that balance, so that they are counted.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct flow);
} connections SEC(".maps");

// opened counts new flows by what became of their address. Those that had no new flow for the longest time are dropped.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow);
	__type(value, __u64);
} opened SEC(".maps");

// traffic is what passed over TCP connections, as seen from the client.
struct traffic {
	__u64 bytes_sent; // without headers, and what was sent again
	__u64 bytes_received;
	__u64 packets_sent;
	__u64 packets_received;
};

// streams has the flows of those connections that account follows, by the socket's cookie, until they end.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct flow);
} streams SEC(".maps");

// ended has the traffic of those that have ended, by what became of their address.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct flow);
	__type(value, struct traffic);
} ended SEC(".maps");

// failed counts the TCP connections that were never established, by what became of their address: those that had no
// backend, and of the others those that account has followed.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct flow);
	__type(value, __u64);
} failed SEC(".maps");

#define PEERS 8

// peers has the flows of a datagram socket to the frontends that it has used last. It goes with the socket.
struct peers {
	struct flow flows[PEERS];
	__u32 next;
	__u32 direct; // bits of those flows whose backend the program has addressed by itself since
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct peers);
} datagrams SEC(".maps");

// known is an address that a datagram socket knows: a frontend that its program has used, or the backend of one.
struct known {
	__u64 socket;
	struct address address;
	__u32 is_backend;
};

// older has the flows of those sockets that use more than PEERS frontends, by the frontend and by the backend.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct known);
	__type(value, struct flow);
} older SEC(".maps");

static __always_inline bool same(const struct address *a, const struct address *b)
{
	return a->ip[3] == b->ip[3] && a->ip[2] == b->ip[2] && a->ip[1] == b->ip[1] && a->ip[0] == b->ip[0] &&
	       a->port == b->port;
}

// find_frontend returns the entry of the frontend that takes the address, and sets k to its key. A frontend of one port
// wins over that of every port.
static __always_inline struct entry *find_frontend(void *table, const struct address *dest, __u8 protocol,
						   struct key *k)
{
	__builtin_memset(k, 0, sizeof(*k));
	__builtin_memcpy(k->ip, dest->ip, sizeof(k->ip));
	k->port = dest->port;
	k->protocol = protocol;
	struct entry *frontend = bpf_map_lookup_elem(table, k);
	if (frontend)
		return frontend;
	k->port = 0;
	k->protocol = 0;
	return bpf_map_lookup_elem(table, k);
}

static __always_inline struct entry *find_backend(void *table, struct key *k, __u32 number)
{
	k->kind = BACKEND;
	k->number = number;
	return bpf_map_lookup_elem(table, k);
}

// tick is 2^24 ns, about 17 ms. Ticks are compared by their difference, because 32 bits last for 2.2 years.
static __always_inline __u32 ticks(__u64 ns) { return ns >> 24; }

// hash spreads the cookies of namespaces, which are consecutive numbers. It is the finalizer of MurmurHash3.
static __always_inline __u32 hash(__u64 x)
{
	x ^= x >> 33;
	x *= 0xff51afd7ed558ccdULL;
	x ^= x >> 33;
	x *= 0xc4ceb9fe1a85ec53ULL;
	return x >> 32;
}

// pick returns the backend for a new flow, by the frontend's algorithm.
static __always_inline struct entry *pick(void *table, struct key *k, struct entry *frontend, __u64 netns)
{
	__u32 count = frontend->count;
	if (!count)
		return 0;
	k->kind = SLOT;
	if (frontend->algorithm & BY_CLIENT)
		k->number = hash(netns) % count;
	else
		k->number = __sync_fetch_and_add(&frontend->state, 1) % count;
	struct entry *slot = bpf_map_lookup_elem(table, k);
	if (slot)
		return slot;
	k->number = 0; // The table has just become smaller. Its first slot is the last to go.
	return bpf_map_lookup_elem(table, k);
}

// pick_sticky returns the backend of the last new flow while that counts and the backend takes new flows, or else
// another, which is kept from now on.
static __always_inline struct entry *pick_sticky(void *table, struct key *k, struct entry *frontend, __u64 netns)
{
	__u32 now = ticks(bpf_ktime_get_ns()), until = now + ticks(frontend->number * 1000000000ULL);
	k->kind = KEPT;
	k->number = 0;
	struct entry *kept = bpf_map_lookup_elem(table, k), *backend = 0;
	__u64 last = kept ? kept->state : 0;
	if (last && (__s32)((__u32)last - now) >= 0)
		backend = find_backend(table, k, last >> 32);
	if (!backend || backend->flags & DRAINING)
		backend = pick(table, k, frontend, netns);
	if (backend && kept)
		kept->state = (__u64)backend->number << 32 | until;
	return backend;
}

// count adds one to the flow's entry in opened or failed.
static __always_inline void count(void *counts, const struct flow *flow)
{
	__u64 none = 0, *flows = bpf_map_lookup_elem(counts, flow);
	if (!flows) {
		bpf_map_update_elem(counts, flow, &none, BPF_NOEXIST);
		flows = bpf_map_lookup_elem(counts, flow);
	}
	if (flows)
		__sync_fetch_and_add(flows, 1);
}

enum result { PASS, TRANSLATED, NOBODY };

// balance finds the backend for flow->dest.
static __always_inline enum result balance(void *table, __u8 protocol, struct flow *flow)
{
	struct key k;
	flow->protocol = protocol;
	struct entry *frontend = find_frontend(table, &flow->dest, protocol, &k);
	if (!frontend)
		return PASS;
	struct entry *to = frontend->number ? pick_sticky(table, &k, frontend, flow->netns)
					    : pick(table, &k, frontend, flow->netns);
	if (!to)
		return NOBODY;
	flow->backend = to->backend;
	flow->number = to->number;
	if (!flow->backend.port)
		flow->backend.port = flow->dest.port;
	count(&opened, flow);
	return TRANSLATED;
}

static __always_inline void read4(struct bpf_sock_addr *ctx, struct address *a)
{
	a->ip[2] = bpf_htonl(0xffff);
	a->ip[3] = ctx->user_ip4;
	a->port = ctx->user_port;
}

static __always_inline void read6(struct bpf_sock_addr *ctx, struct address *a)
{
	a->ip[0] = ctx->user_ip6[0];
	a->ip[1] = ctx->user_ip6[1];
	a->ip[2] = ctx->user_ip6[2];
	a->ip[3] = ctx->user_ip6[3];
	a->port = ctx->user_port;
}

static __always_inline void write4(struct bpf_sock_addr *ctx, const struct address *a)
{
	ctx->user_ip4 = a->ip[3];
	ctx->user_port = a->port;
}

static __always_inline void write6(struct bpf_sock_addr *ctx, const struct address *a)
{
	ctx->user_ip6[0] = a->ip[0];
	ctx->user_ip6[1] = a->ip[1];
	ctx->user_ip6[2] = a->ip[2];
	ctx->user_ip6[3] = a->ip[3];
	ctx->user_port = a->port;
}

// protocol_of returns TCP or UDP, or 0 for sockets of other protocols, which are not balanced here.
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

// note_older keeps a flow that has no room with its socket.
static __always_inline void note_older(struct bpf_sock_addr *ctx, const struct flow *flow)
{
	struct known key = {.socket = bpf_get_socket_cookie(ctx), .address = flow->dest};
	bpf_map_update_elem(&older, &key, flow, BPF_ANY);
	key.address = flow->backend;
	key.is_backend = 1;
	bpf_map_update_elem(&older, &key, flow, BPF_ANY);
}

static __always_inline struct flow *find_older(struct bpf_sock_addr *ctx, const struct address *address, bool is_backend)
{
	struct known key = {.socket = bpf_get_socket_cookie(ctx), .address = *address, .is_backend = is_backend};
	return bpf_map_lookup_elem(&older, &key);
}

// note_peer adds a flow to those of a datagram socket.
static __always_inline void note_peer(struct bpf_sock_addr *ctx, const struct flow *flow)
{
	struct bpf_sock *sk = ctx->sk;
	struct peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, BPF_SK_STORAGE_GET_F_CREATE) : 0;
	if (!peers)
		return;
	__u32 at = peers->next++ % PEERS;
	if (peers->next > PEERS && !(peers->direct & 1 << at))
		note_older(ctx, &peers->flows[at]);
	peers->flows[at] = *flow;
	peers->direct &= ~(1 << at);
}

// note_direct notes that the program has addressed a backend by itself, so that it sees that address in the answers.
static __always_inline void note_direct(struct bpf_sock_addr *ctx, const struct address *dest)
{
	struct bpf_sock *sk = ctx->sk;
	struct peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, 0) : 0;
	if (!peers)
		return;
#pragma unroll
	for (int i = 0; i < PEERS; i++)
		if (same(&peers->flows[i].backend, dest))
			peers->direct |= 1 << i;
	if (peers->next > PEERS) {
		struct known key = {.socket = bpf_get_socket_cookie(ctx), .address = *dest, .is_backend = 1};
		bpf_map_delete_elem(&older, &key);
	}
}

// connect translates flow->dest. It returns false if the connection must be refused. A datagram socket keeps the
// frontend as its peer if there is no backend, so its program gets no error.
static __always_inline bool connect(struct bpf_sock_addr *ctx, struct flow *flow)
{
	__u8 protocol = protocol_of(ctx);
	flow->netns = bpf_get_netns_cookie(ctx);
	flow->backend = flow->dest;
	void *table = bpf_map_lookup_elem(&tables, &flow->netns);
	if (!table || !protocol)
		return true;
	enum result result = balance(table, protocol, flow);
	if (result == NOBODY && protocol == IPPROTO_TCP) {
		count(&failed, flow);
		bpf_set_retval(-ECONNREFUSED);
		return false;
	}
	__u64 socket = bpf_get_socket_cookie(ctx);
	if (result == PASS && protocol != IPPROTO_TCP) {
		bpf_map_delete_elem(&connections, &socket); // of its last peer
		note_direct(ctx, &flow->dest);
		return true;
	}
	if (result == PASS)
		count(&opened, flow);
	bpf_map_update_elem(&connections, &socket, flow, BPF_ANY);
	if (protocol == IPPROTO_UDP)
		note_peer(ctx, flow);
	return true;
}

SEC("cgroup/connect4") int connect4(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read4(ctx, &flow.dest);
	if (!connect(ctx, &flow))
		return 0;
	write4(ctx, &flow.backend);
	return 1;
}

SEC("cgroup/connect6") int connect6(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read6(ctx, &flow.dest);
	if (!connect(ctx, &flow))
		return 0;
	write6(ctx, &flow.backend);
	return 1;
}

// again reports whether the flow can go on to the backend that it has, and makes it the socket's flow if so.
static __always_inline bool again(void *table, const struct flow *known, struct flow *flow)
{
	struct key k;
	if (!same(&known->dest, &flow->dest) || !find_frontend(table, &flow->dest, IPPROTO_UDP, &k))
		return false;
	struct entry *backend = find_backend(table, &k, known->number);
	if (!backend || backend->backend.ip[3] != known->backend.ip[3])
		return false;
	*flow = *known;
	return true;
}

// send translates the destination of one datagram. The datagrams of a socket to one frontend go to the same backend as
// long as there is that backend.
static __always_inline void send(struct bpf_sock_addr *ctx, struct flow *flow)
{
	flow->netns = bpf_get_netns_cookie(ctx);
	flow->backend = flow->dest;
	void *table = bpf_map_lookup_elem(&tables, &flow->netns);
	struct bpf_sock *sk = ctx->sk;
	if (!table || !sk)
		return;
	struct peers *peers = bpf_sk_storage_get(&datagrams, sk, 0, 0);
	if (peers) {
#pragma unroll
		for (int i = 0; i < PEERS; i++)
			if (again(table, &peers->flows[i], flow)) {
				peers->direct &= ~(1 << i);
				return;
			}
		struct flow *old = peers->next > PEERS ? find_older(ctx, &flow->dest, false) : 0;
		if (old && again(table, old, flow)) {
			note_peer(ctx, flow);
			return;
		}
	}
	switch (balance(table, IPPROTO_UDP, flow)) {
	case TRANSLATED:
		note_peer(ctx, flow);
		break;
	case PASS:
		if (peers)
			note_direct(ctx, &flow->dest);
		break;
	case NOBODY:
		break;
	}
}

SEC("cgroup/sendmsg4") int sendmsg4(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read4(ctx, &flow.dest);
	send(ctx, &flow);
	write4(ctx, &flow.backend);
	return 1;
}

SEC("cgroup/sendmsg6") int sendmsg6(struct bpf_sock_addr *ctx)
{
	struct flow flow = {};
	read6(ctx, &flow.dest);
	send(ctx, &flow);
	write6(ctx, &flow.backend);
	return 1;
}

// restore replaces the address of a backend by that which the program asked for.
static __always_inline bool restore(struct bpf_sock_addr *ctx, struct address *from)
{
	if (protocol_of(ctx) == IPPROTO_TCP) {
		__u64 socket = bpf_get_socket_cookie(ctx);
		struct flow *flow = bpf_map_lookup_elem(&connections, &socket);
		if (!flow || !same(&flow->backend, from))
			return false;
		*from = flow->dest;
		return true;
	}
	struct bpf_sock *sk = ctx->sk;
	struct peers *peers = sk ? bpf_sk_storage_get(&datagrams, sk, 0, 0) : 0;
	if (!peers)
		return false;
#pragma unroll
	for (int i = 0; i < PEERS; i++)
		if (same(&peers->flows[i].backend, from)) {
			if (peers->direct & 1 << i)
				return false;
			*from = peers->flows[i].dest;
			return true;
		}
	struct flow *old = peers->next > PEERS ? find_older(ctx, from, true) : 0;
	if (!old)
		return false;
	*from = old->dest;
	return true;
}

static __always_inline int restore4(struct bpf_sock_addr *ctx)
{
	struct address from = {};
	read4(ctx, &from);
	if (restore(ctx, &from))
		write4(ctx, &from);
	return 1;
}

static __always_inline int restore6(struct bpf_sock_addr *ctx)
{
	struct address from = {};
	read6(ctx, &from);
	if (restore(ctx, &from))
		write6(ctx, &from);
	return 1;
}

SEC("cgroup/recvmsg4") int recvmsg4(struct bpf_sock_addr *ctx) { return restore4(ctx); }
SEC("cgroup/recvmsg6") int recvmsg6(struct bpf_sock_addr *ctx) { return restore6(ctx); }
SEC("cgroup/getpeername4") int getpeername4(struct bpf_sock_addr *ctx) { return restore4(ctx); }
SEC("cgroup/getpeername6") int getpeername6(struct bpf_sock_addr *ctx) { return restore6(ctx); }

SEC("cgroup/sock_release") int release(struct bpf_sock *sk)
{
	__u64 socket = bpf_get_socket_cookie(sk);
	bpf_map_delete_elem(&connections, &socket);
	return 1;
}

// follow makes the kernel call account again when the connection ends.
static __always_inline void follow(struct bpf_sock_ops *ctx)
{
	__u64 socket = bpf_get_socket_cookie(ctx);
	struct flow *flow = bpf_map_lookup_elem(&connections, &socket);
	if (flow && !bpf_map_update_elem(&streams, &socket, flow, BPF_ANY))
		bpf_sock_ops_cb_flags_set(ctx, ctx->bpf_sock_ops_cb_flags | BPF_SOCK_OPS_STATE_CB_FLAG);
}

static __always_inline void add_traffic(struct bpf_sock_ops *ctx)
{
	__u64 socket = bpf_get_socket_cookie(ctx);
	struct flow *flow = bpf_map_lookup_elem(&streams, &socket);
	if (!flow)
		return;
	struct flow key = *flow;
	if (ctx->args[0] == BPF_TCP_SYN_SENT)
		count(&failed, &key);
	struct traffic none = {}, *sum = bpf_map_lookup_elem(&ended, &key);
	if (!sum) {
		bpf_map_update_elem(&ended, &key, &none, BPF_NOEXIST);
		sum = bpf_map_lookup_elem(&ended, &key);
	}
	if (sum) {
		__sync_fetch_and_add(&sum->bytes_sent, ctx->bytes_acked);
		__sync_fetch_and_add(&sum->bytes_received, ctx->bytes_received);
		__sync_fetch_and_add(&sum->packets_sent, ctx->segs_out);
		__sync_fetch_and_add(&sum->packets_received, ctx->segs_in);
	}
	bpf_map_delete_elem(&streams, &socket);
}

// account is attached only while somebody wants to know the traffic, because the kernel calls it a dozen times for each
// TCP connection of the machine.
SEC("sockops") int account(struct bpf_sock_ops *ctx)
{
	if (ctx->op == BPF_SOCK_OPS_TCP_CONNECT_CB)
		follow(ctx);
	else if (ctx->op == BPF_SOCK_OPS_STATE_CB && ctx->args[1] == BPF_TCP_CLOSE)
		add_traffic(ctx);
	return 1;
}
