// How programs look packets up in the kernel's connection tracking (linux/netfilter/nf_conntrack*.h).

// These are the parts of the kernel's structures that are read here. The loader finds out where they are.
#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

union nf_inet_addr {
	__be32 ip;
};

struct nf_conntrack_man {
	union nf_inet_addr u3;
	union {
		__be16 all;
	} u;
};

struct nf_conntrack_tuple {
	struct nf_conntrack_man src;
	struct {
		union nf_inet_addr u3;
		union {
			__be16 all;
		} u;
	} dst;
};

struct nf_conntrack_tuple_hash {
	struct nf_conntrack_tuple tuple;
};

struct ip_ct_tcp {
	__u8 state;
};

union nf_conntrack_proto {
	struct ip_ct_tcp tcp;
};

struct nf_conn {
	struct nf_conntrack_tuple_hash tuplehash[2];
	unsigned long status;
	__u32 mark;
	union nf_conntrack_proto proto;
};

#pragma clang attribute pop

struct bpf_ct_opts {
	__s32 netns_id;
	__s32 error;
	__u8 l4proto;
	__u8 dir;
	__u8 reserved[2];
};

// Kernels before 6.0 lack them.
extern struct nf_conn *bpf_skb_ct_lookup(struct __sk_buff *, struct bpf_sock_tuple *, __u32, struct bpf_ct_opts *,
					 __u32) __ksym __weak;
extern void bpf_ct_release(struct nf_conn *) __ksym __weak;
extern int bpf_ct_change_timeout(struct nf_conn *, __u32) __ksym __weak;

#define ESTABLISHED 3 // enum tcp_conntrack. Closed connections have higher states

// Bits of a connection's status (enum ip_conntrack_status). A full table forgets connections that lack ASSURED, which UDP
// gets after two seconds. TRANSLATED is set by netfilter, not by IPVS, which counts connections itself.
#define SEEN_REPLY (1 << 1)
#define ASSURED (1 << 2)
#define TRANSLATED (1 << 5)
#define OPEN (SEEN_REPLY | ASSURED | TRANSLATED)
// DYING, SEQ_ADJUST, HELPER, OFFLOAD, HW_OFFLOAD: something else takes part in these connections.
#define SPECIAL (1 << 9 | 1 << 6 | 1 << 13 | 1 << 14 | 1 << 15)

// Bits of a connection's mark in the ingress network's namespace. dataplane/netfilter has all marks.
#define CARRIED(side) ((side) == CLIENT ? 1u << 27 : 1u << 30) // the programs can carry what this end sends
#define CARRIED_BOTH (CARRIED(CLIENT) | CARRIED(SERVER))
#define CLOSED(side) (1u << (28 + (side))) // this end has closed the connection
#define CLOSED_BOTH (CLOSED(CLIENT) | CLOSED(SERVER))

// flow is a packet's addresses, ports and protocol.
struct flow {
	struct bpf_sock_tuple tuple; // only ipv4 is used
	__u8 proto;
	__u8 closes; // bits of the mark that the packet sets
	bool opens;
};

// side is which end of a connection sent a packet.
enum side { CLIENT, SERVER };

#define OWN (-1) // the network namespace that the program is in

// look translates a packet's addresses as connection tracking of a network namespace does for an open connection. It
// returns null if the kernel must handle the packet, and otherwise the connection, which the caller must release.
static __always_inline struct nf_conn *look(struct __sk_buff *skb, struct flow *f, enum side from, __s32 namespace)
{
	struct bpf_ct_opts opts = {.netns_id = namespace, .l4proto = f->proto};
	struct nf_conn *ct = bpf_skb_ct_lookup(skb, &f->tuple, sizeof(f->tuple.ipv4), &opts, sizeof(opts));
	if (!ct)
		return 0;
	bool open = opts.dir == from && (ct->status & (OPEN | SPECIAL)) == OPEN &&
		    (f->proto != IPPROTO_TCP || ct->proto.tcp.state >= ESTABLISHED);
	if (!open) {
		bpf_ct_release(ct);
		return 0;
	}
	struct nf_conntrack_tuple *back = from == CLIENT ? &ct->tuplehash[SERVER].tuple : &ct->tuplehash[CLIENT].tuple;
	f->tuple.ipv4.saddr = back->dst.u3.ip;
	f->tuple.ipv4.daddr = back->src.u3.ip;
	f->tuple.ipv4.sport = back->dst.u.all;
	f->tuple.ipv4.dport = back->src.u.all;
	return ct;
}

// tracked is a connection as the host and the ingress network's namespace know it.
struct tracked {
	struct nf_conn *host, *mesh;
};

// Two processors may see the two ends of one connection at the same time. So bits of its mark are only set and cleared
// atomically, and each bit belongs to one end.

// both_ways reports whether the programs carry what both ends send. Otherwise connection tracking would see one end close
// and not the other, and remember the connection for days. able is whether they can carry this packet.
static __always_inline bool both_ways(struct tracked c, enum side from, bool able)
{
	__u32 mark = c.mesh->mark;
	if (able && !(mark & CARRIED(from)))
		mark = __sync_fetch_and_or(&c.mesh->mark, CARRIED(from)) | CARRIED(from);
	else if (!able && mark & CARRIED(from))
		mark = __sync_fetch_and_and(&c.mesh->mark, ~CARRIED(from)) & ~CARRIED(from);
	return !c.host->mark && // for routes or rules of the host
	       (mark & CARRIED_BOTH) == CARRIED_BOTH;
}

// keep has both remember a connection for so many ms from now on.
static __always_inline void keep(struct tracked c, __u32 time)
{
	bpf_ct_change_timeout(c.host, time);
	bpf_ct_change_timeout(c.mesh, time);
}

static __always_inline bool closed_both(__u32 mark) { return (mark & CLOSED_BOTH) == CLOSED_BOTH; }

// remember has both remember a connection for as long as it may go on. It returns false if the kernel must handle the
// packet. A closed connection whose client opens it again is forgotten at once, so that the balancer decides anew.
static __always_inline bool remember(struct tracked c, struct flow *f)
{
	if (f->proto != IPPROTO_TCP) {
		keep(c, idle_udp);
		return true;
	}
	__u32 mark = c.mesh->mark;
	bool over = closed_both(mark);
	if (c.host->proto.tcp.state != ESTABLISHED || c.mesh->proto.tcp.state != ESTABLISHED) {
		if (!(mark & CLOSED_BOTH))
			return false;
		over = true; // the kernel has seen the other end close, in a packet that the programs left alone
	}
	if (f->opens) {
		if (over)
			keep(c, 0);
		return false;
	}
	if (!over) {
		keep(c, idle_tcp);
		// The mark is read again after that, because another processor may have seen the last end close meanwhile.
		__u32 closes = f->closes * CLOSED(CLIENT);
		over = closed_both(__sync_fetch_and_or(&c.mesh->mark, closes) | closes);
	}
	if (over) // Or a stranger has sent a reset that both ends ignore.
		keep(c, closed_tcp);
	return true;
}

static __always_inline void release(struct tracked c)
{
	bpf_ct_release(c.host);
	bpf_ct_release(c.mesh);
}
