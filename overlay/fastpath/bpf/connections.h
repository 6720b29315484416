// Connections to published ports, in the kernel's connection tracking (linux/netfilter/nf_conntrack*.h). Each has two entries:
// the host's leads it to the balancer, and that of the ingress network's namespace to a task. The programs look the second
// one up for each packet. They touch the first when the time for which both are remembered changes. A connection to a
// port in host mode has only the host's entry, which leads it to its task.

// These are the parts of the kernel's structures that are read here. The loader finds out where they are.
#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

union nf_inet_addr {
	__u32 all[4];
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
	__u32 timeout;
	__u32 mark;
	union nf_conntrack_proto proto;
};

struct nf_conn___init {
	struct nf_conn ct;
};

#pragma clang attribute pop

struct bpf_ct_opts {
	__s32 netns_id;
	__s32 error;
	__u8 l4proto;
	__u8 dir;
	__u8 reserved[2];
};

enum nf_nat_manip_type { NF_NAT_MANIP_SRC, NF_NAT_MANIP_DST };

// Kernels before 6.1 lack them.
#define KERNEL __ksym __weak
extern struct nf_conn *bpf_skb_ct_lookup(struct __sk_buff *, struct bpf_sock_tuple *, __u32, struct bpf_ct_opts *, __u32) KERNEL;
extern struct nf_conn___init *bpf_skb_ct_alloc(struct __sk_buff *, struct bpf_sock_tuple *, __u32, struct bpf_ct_opts *,
					       __u32) KERNEL;
extern int bpf_ct_set_nat_info(struct nf_conn___init *, union nf_inet_addr *, int, enum nf_nat_manip_type) KERNEL;
extern void bpf_ct_set_timeout(struct nf_conn___init *, __u32) KERNEL;
extern struct nf_conn *bpf_ct_insert_entry(struct nf_conn___init *) KERNEL;
extern int bpf_ct_change_timeout(struct nf_conn *, __u32) KERNEL;
extern int bpf_ct_change_status(struct nf_conn *, __u32) KERNEL;
extern void bpf_ct_release(struct nf_conn *) KERNEL;

// States of TCP (enum tcp_conntrack). Closed connections have higher ones. An entry that a program has made is UNSEEN until
// the kernel gets the client's SYN or a plain ACK of it, and until then the kernel takes all other packets as invalid.
enum { UNSEEN = 0, ESTABLISHED = 3 };

// Bits of an entry's status (enum ip_conntrack_status). A full table forgets entries that lack ASSURED, which UDP gets after
// two seconds. TRANSLATED is set by netfilter, not by IPVS, which counts connections itself.
#define SEEN_REPLY (1 << 1)
#define ASSURED (1 << 2)
#define TRANSLATED (1 << 5)
#define OPEN (SEEN_REPLY | ASSURED | TRANSLATED)
// DYING, SEQ_ADJUST, HELPER, OFFLOAD, HW_OFFLOAD: something else takes part in these connections.
#define SPECIAL (1 << 9 | 1 << 6 | 1 << 13 | 1 << 14 | 1 << 15)

// side is which end of a connection sent a packet. The kernel numbers an entry's directions in the same way.
enum side { CLIENT, SERVER };

// Bits of the mark of the entry that leads to the task. dataplane/netfilter has all marks. Two processors may see the
// two ends of one connection at the same time, so bits are only set and cleared atomically.
#define CARRIED(side) ((side) == CLIENT ? 1u << 27 : 1u << 30) // the programs can carry what this end sends
#define CARRIED_BOTH (CARRIED(CLIENT) | CARRIED(SERVER))
#define CLOSED(side) (1u << (28 + (side))) // this end has closed the connection
#define CLOSED_BOTH (CLOSED(CLIENT) | CLOSED(SERVER))
#define NUMBERED (1u << 31) // NUMBER has the number of the host's address, which is all that the host's entry translates
#define NUMBER ((1u << 24) - 1)
#define FOREIGN (~(CARRIED_BOTH | CLOSED_BOTH)) // for a port in host mode: these bits belong to the host's routes or rules

// number_of returns the number of one of the host's addresses.
static __always_inline __u32 number_of(const struct address *a) { return spread(a) >> 8; }

static __always_inline bool is_own(const struct address *a)
{
	__u32 number = number_of(a);
	struct address *own = bpf_map_lookup_elem(&addresses, &number);
	return own && same_address(own, a);
}

// vrid_of returns the VRID of a floating address, and 0 for any other address of the host.
static __always_inline __u8 vrid_of(const struct address *a)
{
	struct published key = {.kind = FLOATING_ADDRESS, .number = NUMBERED | number_of(a)};
	__u8 *vrid = bpf_map_lookup_elem(&ports, &key);
	return vrid ? *vrid : 0;
}

// connection has the packets of a client as they arrive, and as the task gets them.
struct connection {
	struct flow outer, inner;
	__u8 proto;
	bool host_mode;
	__u8 vrid; // selects the frontend of a floating address, if the port has the flag FLOATING
};

// between returns the flow of the client's packets as they reach the entry that leads to the task: in the routing mesh, between
// the host and the balancer.
static __always_inline void between(struct flow *f, const struct connection *c, bool six)
{
	*f = c->outer;
	if (c->host_mode)
		return;
#pragma unroll
	for (int i = 0; i < 4; i++)
		f->dest.ip[i] = mesh_addr[six].ip[i];
	if (c->vrid) // as FloatingFrontend in floating.go
		f->dest.ip[3] = bpf_htonl((bpf_ntohl(f->dest.ip[3]) | 0xff) + 1 + c->vrid);
}

#define HOST (-1) // the network namespace that the program is in

// namespace_of returns the namespace of the entry that leads to the task.
static __always_inline __s32 namespace_of(const struct connection *c) { return c->host_mode ? HOST : mesh_namespace; }

// to_tuple writes a flow, or its answers, as the kernel takes it, and returns the size.
static __always_inline __u32 to_tuple(struct bpf_sock_tuple *t, const struct flow *f, bool answers, bool six)
{
	const struct address *source = answers ? &f->dest : &f->source, *dest = answers ? &f->source : &f->dest;
	__be16 source_port = answers ? f->dest_port : f->source_port, dest_port = answers ? f->source_port : f->dest_port;
	if (!six) {
		t->ipv4 = (typeof(t->ipv4)){source->ip[3], dest->ip[3], source_port, dest_port};
		return sizeof(t->ipv4);
	}
	*(struct address *)t->ipv6.saddr = *source;
	*(struct address *)t->ipv6.daddr = *dest;
	t->ipv6.sport = source_port;
	t->ipv6.dport = dest_port;
	return sizeof(t->ipv6);
}

// read_flow reads one direction of an entry.
static __always_inline void read_flow(struct flow *f, const struct nf_conntrack_tuple *t, bool six)
{
	if (six) {
		f->source = (struct address){{t->src.u3.all[0], t->src.u3.all[1], t->src.u3.all[2], t->src.u3.all[3]}};
		f->dest = (struct address){{t->dst.u3.all[0], t->dst.u3.all[1], t->dst.u3.all[2], t->dst.u3.all[3]}};
	} else {
		f->source = mapped(t->src.u3.all[0]);
		f->dest = mapped(t->dst.u3.all[0]);
	}
	f->source_port = t->src.u.all;
	f->dest_port = t->dst.u.all;
}

// look_up returns the entry of a namespace that has the flow of a client's packets: as they arrive there (CLIENT), or as they
// leave (SERVER), which is how the answers arrive. It clears forward if the entry has the flow in the other direction. The
// caller must release the entry, and compare it with null only once: at a second comparison the verifier of Linux 6.1 takes
// it for lost.
static __always_inline struct nf_conn *look_up(struct __sk_buff *skb, __s32 namespace, __u8 proto, const struct flow *f,
					       enum side from, bool *forward, bool six)
{
	struct bpf_sock_tuple tuple;
	struct bpf_ct_opts opts = {.netns_id = namespace, .l4proto = proto};
	struct nf_conn *ct = bpf_skb_ct_lookup(skb, &tuple, to_tuple(&tuple, f, from == SERVER, six), &opts, sizeof(opts));
	*forward = opts.dir == from;
	return ct;
}

// look_up_host is look_up for the host's entry of a connection.
static __always_inline struct nf_conn *look_up_host(struct __sk_buff *skb, const struct connection *c, bool *forward, bool six)
{
	struct flow f;
	between(&f, c, six);
	return look_up(skb, HOST, c->proto, &f, SERVER, forward, six);
}

// is_plain reports whether netfilter translates an entry, and nothing else takes part in it.
static __always_inline bool is_plain(struct nf_conn *ct) { return (ct->status & (TRANSLATED | SPECIAL)) == TRANSLATED; }

// forget deletes the entry with a flow that arrives in a namespace, so that a new one does not collide with it. The kernel
// deletes an entry that it finds expired.
static __always_inline void forget(struct __sk_buff *skb, __s32 namespace, __u8 proto, const struct flow *f, bool six)
{
#pragma unroll
	for (int i = 0; i < 2; i++) {
		bool forward;
		struct nf_conn *ct = look_up(skb, namespace, proto, f, CLIENT, &forward, six);
		if (!ct)
			return;
		if (forward)
			bpf_ct_change_timeout(ct, 0);
		bpf_ct_release(ct);
	}
}

static __always_inline __u32 opening(__u8 proto) { return proto == IPPROTO_TCP ? opening_tcp : opening_udp; }

// insert makes an entry that gives a flow the destination of another one. It returns false if the table is full, or has an
// entry with the same packets or answers.
static __always_inline bool insert(struct __sk_buff *skb, __s32 namespace, __u8 proto, const struct flow *f,
				   const struct flow *to, __u32 mark, bool six)
{
	struct bpf_sock_tuple tuple;
	struct bpf_ct_opts opts = {.netns_id = namespace, .l4proto = proto};
	struct nf_conn___init *fresh = bpf_skb_ct_alloc(skb, &tuple, to_tuple(&tuple, f, false, six), &opts, sizeof(opts));
	if (!fresh)
		return false;
	struct address dest = six ? to->dest : (struct address){{to->dest.ip[3]}};
	bpf_ct_set_nat_info(fresh, (union nf_inet_addr *)&dest, bpf_ntohs(to->dest_port), NF_NAT_MANIP_DST);
	bpf_ct_set_timeout(fresh, opening(proto) * 1000);
	struct nf_conn *ct = bpf_ct_insert_entry(fresh);
	if (!ct)
		return false;
	if (mark)
		ct->mark = mark;
	bpf_ct_change_timeout(ct, opening(proto) * 1000); // Linux before 6.6 counts the first one from the machine's start
	bpf_ct_release(ct);
	return true;
}

// track makes the entries of a new connection. If it returns false, there is none, and the kernel finds another source port
// or makes room.
static __always_inline bool track(struct __sk_buff *skb, const struct connection *c, bool six)
{
	if (c->host_mode)
		return insert(skb, HOST, c->proto, &c->outer, &c->inner, CARRIED_BOTH, six);
	struct flow middle;
	between(&middle, c, six);
	if (!insert(skb, HOST, c->proto, &c->outer, &middle, 0, six))
		return false;
	if (insert(skb, mesh_namespace, c->proto, &middle, &c->inner, CARRIED_BOTH | NUMBERED | number_of(&c->outer.dest), six))
		return true;
	forget(skb, HOST, c->proto, &c->outer, six);
	return false;
}

// take_over finds out which of the host's addresses a connection leads to that the kernel has opened, and notes its number.
// It returns the new mark. NUMBERED is missing there if the kernel must go on with the connection.
static __always_inline __u32 take_over(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c, bool six)
{
	if ((ct->status & OPEN) != OPEN || !has_lease())
		return 0;
	bool forward;
	struct nf_conn *host = look_up_host(skb, c, &forward, six);
	if (!host)
		return 0;
	struct flow f;
	read_flow(&f, &host->tuplehash[CLIENT].tuple, six);
	bool plain = forward && is_plain(host) && !host->mark; // a mark is for the host's routes or rules
	bpf_ct_release(host);
	if (!plain || !same_address(&f.source, &c->outer.source) || f.source_port != c->outer.source_port ||
	    f.dest_port != c->outer.dest_port || !is_own(&f.dest))
		return 0;
	__u32 mark = NUMBERED | number_of(&f.dest);
	__sync_fetch_and_and(&ct->mark, ~NUMBER | mark); // the balancer needs these bits for the first packet only
	__sync_fetch_and_or(&ct->mark, mark);
	return mark;
}

// read_connection reads the connection of the entry that leads to the task. It returns false if the kernel must handle its
// packets.
static __always_inline bool read_connection(struct __sk_buff *skb, struct nf_conn *ct, struct connection *c, bool six)
{
	struct flow answers;
	read_flow(&answers, &ct->tuplehash[SERVER].tuple, six);
	reverse(&c->inner, &answers);
	read_flow(&c->outer, &ct->tuplehash[CLIENT].tuple, six);
	if (!c->host_mode && c->outer.dest.ip[3] != mesh_addr[six].ip[3])
		c->vrid = bpf_ntohl(c->outer.dest.ip[3]) & 0xff;
	if (!is_plain(ct))
		return false;
	__u32 mark = ct->mark;
	if (c->host_mode)
		return mark ? !(mark & FOREIGN) : (ct->status & OPEN) == OPEN && has_lease();
	if (!(mark & NUMBERED))
		mark = take_over(skb, ct, c, six);
	__u32 number = mark & NUMBER;
	struct address *own = mark & NUMBERED ? bpf_map_lookup_elem(&addresses, &number) : 0;
	if (own)
		c->outer.dest = *own;
	return own;
}

static __always_inline bool is_unseen(struct nf_conn *ct, __u8 proto)
{
	return proto == IPPROTO_TCP && ct->proto.tcp.state == UNSEEN;
}

// both_ways reports whether the programs carry what both ends send. Otherwise connection tracking would see one end close
// and not the other, and remember the connection for days. able is whether they can carry this packet.
static __always_inline bool both_ways(struct nf_conn *ct, enum side from, bool able)
{
	__u32 mark = ct->mark;
	if (able && !(mark & CARRIED(from)))
		mark = __sync_fetch_and_or(&ct->mark, CARRIED(from)) | CARRIED(from);
	else if (!able && mark & CARRIED(from))
		mark = __sync_fetch_and_and(&ct->mark, ~CARRIED(from)) & ~CARRIED(from);
	return (mark & CARRIED_BOTH) == CARRIED_BOTH;
}

static __always_inline bool closed_both(__u32 mark) { return (mark & CLOSED_BOTH) == CLOSED_BOTH; }

// is_due reports whether two seconds, or half of the time, have passed since an entry was to be remembered for so many.
static __always_inline bool is_due(struct nf_conn *ct, __u32 seconds)
{
	__u32 whole = seconds * hz, passed = whole - (ct->timeout - (__u32)bpf_jiffies64());
	return passed > (seconds < 4 ? whole / 2 : 2 * hz);
}

// keep_entry has an entry remembered for so many seconds from now on, with further bits of status. ct is the one that leads to
// the task.
static __always_inline void keep_entry(struct nf_conn *entry, struct nf_conn *ct, __u32 status, __u32 seconds)
{
	if (status & ~entry->status)
		bpf_ct_change_status(entry, entry->status | status);
	bpf_ct_change_timeout(entry, seconds * 1000);
	// Another processor may have seen the last end close meanwhile.
	if (closed_both(*(volatile __u32 *)&ct->mark) && seconds != closed_tcp)
		bpf_ct_change_timeout(entry, closed_tcp * 1000);
}

// keep is keep_entry for all entries of a connection. It returns false if the host's entry has gone or changed. The kernel must
// then handle the packet.
static __always_inline bool keep(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c, __u32 status,
				 __u32 seconds, bool six)
{
	bool forward, kept = c->host_mode;
	if (!kept) {
		struct nf_conn *host = look_up_host(skb, c, &forward, six);
		if (host) {
			kept = forward && is_plain(host) && !host->mark;
			if (kept)
				keep_entry(host, ct, status, seconds);
			bpf_ct_release(host);
		}
	}
	if (kept)
		keep_entry(ct, ct, status, seconds);
	else
		__sync_fetch_and_and(&ct->mark, ~NUMBERED);
	return kept;
}

// forget_cut deletes the host's entry of a connection that the balancer has cut and its client closes, if it is UNSEEN. The
// kernel would take the segment as invalid, and remember the connection for days.
static __always_inline void forget_cut(struct __sk_buff *skb, const struct flow *f, bool six)
{
	bool forward;
	struct nf_conn *host = look_up(skb, HOST, IPPROTO_TCP, f, CLIENT, &forward, six);
	if (!host)
		return;
	if (forward && is_unseen(host, IPPROTO_TCP))
		bpf_ct_change_timeout(host, 0);
	bpf_ct_release(host);
}

// verdict is what becomes of a packet that has an entry.
enum verdict {
	LEAVE,  // to the kernel
	CARRY,
	REOPEN, // the connection has ended, and its client opens another one from the same port
};

static __always_inline void note_answer(struct nf_conn *ct)
{
	if (!(ct->status & SEEN_REPLY))
		bpf_ct_change_status(ct, ct->status | SEEN_REPLY);
}

// follow_udp has a flow remembered for as long as the kernel would.
static __always_inline enum verdict follow_udp(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c,
					       enum side from, bool six)
{
	if (from == SERVER)
		note_answer(ct);
	if (!is_due(ct, ct->status & ASSURED ? idle_udp : opening_udp))
		return CARRY;
	bool stream = ct->status & SEEN_REPLY;
	return keep(skb, ct, c, stream ? OPEN : 0, stream ? idle_udp : opening_udp, six) ? CARRY : LEAVE;
}

// follow_syn is follow_tcp for a segment with SYN. A client that repeats it may lack an answer that the programs could not
// carry, so the kernel takes over the handshake then.
static __always_inline enum verdict follow_syn(struct nf_conn *ct, enum side from, __u8 flags, bool over)
{
	bool unseen = ct->proto.tcp.state == UNSEEN;
	if (from == CLIENT && flags == SYN && over)
		return REOPEN;
	if (from == CLIENT)
		return unseen && ct->status & SEEN_REPLY ? CARRY : LEAVE;
	if (ct->mark & CLOSED_BOTH) // that was an earlier connection, which one end has forgotten
		__sync_fetch_and_and(&ct->mark, ~CLOSED_BOTH);
	if (!unseen)
		return LEAVE;
	note_answer(ct);
	return CARRY;
}

// follow_tcp has a connection remembered for as long as it may go on. The kernel gets the client's first plain ACK after
// two seconds, so that it can go on with the connection at any time from then on.
static __always_inline enum verdict follow_tcp(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c,
					       enum side from, __u8 flags, bool six)
{
	__u32 mark = ct->mark, status = ct->status;
	__u8 state = ct->proto.tcp.state;
	if (state != UNSEEN && (state < ESTABLISHED || !(status & ASSURED) || (state > ESTABLISHED && !(mark & CLOSED_BOTH))))
		return LEAVE;
	// In a higher state the kernel has seen the other end close, in a packet that the programs left alone.
	bool over = closed_both(mark) || state > ESTABLISHED;
	if (flags & SYN)
		return follow_syn(ct, from, flags, over);
	if (from == CLIENT && !(status & SEEN_REPLY) && !(flags & RST))
		return LEAVE;
	__u32 closes = flags & RST ? CLOSED_BOTH : flags & FIN ? CLOSED(from) : 0;
	if (closes & ~mark)
		over |= closed_both(__sync_fetch_and_or(&ct->mark, closes) | closes);
	// A closed connection goes on being remembered while it has packets: both ends may have ignored a forged reset.
	__u32 seconds = over ? closed_tcp : idle_tcp;
	if (!(status & ASSURED)) {
		if (from == SERVER || over || !(flags & ACK))
			return CARRY; // a flood of these pushes out no open connection
	} else if (!is_due(ct, seconds)) {
		return CARRY;
	} else if (state == UNSEEN && !closes) {
		return from == CLIENT && flags == ACK ? LEAVE : CARRY;
	}
	return keep(skb, ct, c, OPEN, seconds, six) ? CARRY : LEAVE;
}

// follow decides about a packet of a connection, and keeps its entries true. able is whether the programs are to carry such
// packets. While the kernel would take them as invalid, they carry all that they can.
static __always_inline enum verdict follow(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c,
					   enum side from, __u8 flags, bool able, bool six)
{
	if (!both_ways(ct, from, able) && !(is_unseen(ct, c->proto) && (able || from == SERVER)))
		return LEAVE;
	return c->proto == IPPROTO_TCP ? follow_tcp(skb, ct, c, from, flags, six) : follow_udp(skb, ct, c, from, six);
}
