// Connection tracking for published ports. eBPF has no connection table of its own. It uses the same conntrack entries
// as the slow path, so either path can continue a connection that the other path has set up.
//
// A connection through the routing mesh has two entries:
//
//	Entry          Namespace  DNAT
//	host entry     host       host address → load balancer address (cfg_mesh_addr)
//	backend entry  ingress    load balancer address → task address and port
//
// Every packet looks up the backend entry, whose mark contains the remaining state (enum ct_mark). The host entry is
// looked up only when the timeouts of both entries change. A connection to a port in host mode has a single entry in
// the host's namespace, which serves as its backend entry.
//
// eBPF cannot set the TCP state. An entry that eBPF has created stays in TCP_CONNTRACK_NONE until netfilter sees a SYN
// or a pure ACK from the client. Until then, netfilter treats all other packets of the connection as invalid.

// The fields of kernel structures (net/netfilter/nf_conntrack*.h) that are used here. CO-RE relocates their offsets.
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

// The kfuncs are weak, because kernels before 6.1 lack them.
#define KFUNC __ksym __weak
extern struct nf_conn *bpf_skb_ct_lookup(struct __sk_buff *, struct bpf_sock_tuple *, __u32, struct bpf_ct_opts *,
					 __u32) KFUNC;
extern struct nf_conn___init *bpf_skb_ct_alloc(struct __sk_buff *, struct bpf_sock_tuple *, __u32, struct bpf_ct_opts *,
					       __u32) KFUNC;
extern int bpf_ct_set_nat_info(struct nf_conn___init *, union nf_inet_addr *, int, enum nf_nat_manip_type) KFUNC;
extern void bpf_ct_set_timeout(struct nf_conn___init *, __u32) KFUNC;
extern struct nf_conn *bpf_ct_insert_entry(struct nf_conn___init *) KFUNC;
extern int bpf_ct_change_timeout(struct nf_conn *, __u32) KFUNC;
extern int bpf_ct_change_status(struct nf_conn *, __u32) KFUNC;
extern void bpf_ct_release(struct nf_conn *) KFUNC;

// A full conntrack table evicts entries without IPS_ASSURED, which a UDP flow gets after two seconds. IPS_DST_NAT is
// set by netfilter but not by IPVS, which counts connections itself.
#define STATUS_OPEN (IPS_SEEN_REPLY | IPS_ASSURED | IPS_DST_NAT)
// With any of these bits, another part of the kernel is involved in the connection.
#define STATUS_UNSUPPORTED (IPS_DYING | IPS_SEQ_ADJUST | IPS_HELPER | IPS_OFFLOAD | IPS_HW_OFFLOAD)

// The values are those of the kernel's enum ip_conntrack_dir. The original direction is from the client.
enum ct_dir { DIR_ORIGINAL, DIR_REPLY };

#define MARK_FAST_PATH(dir) ((dir) == DIR_ORIGINAL ? MARK_FAST_PATH_ORIGINAL : MARK_FAST_PATH_REPLY)
#define MARK_FAST_PATH_BOTH (MARK_FAST_PATH_ORIGINAL | MARK_FAST_PATH_REPLY)
#define MARK_CLOSED(dir) ((__u32)MARK_CLOSED_BY_CLIENT << (dir)) // MARK_CLOSED_BY_SERVER for DIR_REPLY
#define MARK_CLOSED_BOTH (MARK_CLOSED_BY_CLIENT | MARK_CLOSED_BY_SERVER)
// In the host's namespace, all other bits belong to the host's own routing and firewall rules.
#define MARK_FOREIGN (~(MARK_FAST_PATH_BOTH | MARK_CLOSED_BOTH))

static __always_inline bool is_host_addr(const struct address *a)
{
	__u32 id = addr_id(a);
	struct address *own = bpf_map_lookup_elem(&addresses, &id);
	return own && same_address(own, a);
}

// vrid_of returns the VRID of a floating address, and 0 for any other address of the host.
static __always_inline __u8 vrid_of(const struct address *a)
{
	struct port_key key = {.kind = PORT_KIND_FLOATING_ADDR, .id = PORT_KEY_HAS_ADDR_ID | addr_id(a)};
	__u8 *vrid = bpf_map_lookup_elem(&ports, &key);
	return vrid ? *vrid : 0;
}

// connection describes the client's packets as they arrive at the host, and as the task receives them.
struct connection {
	struct flow pre_nat, post_nat;
	__u8 proto;
	bool host_mode;
	__u8 vrid; // selects the frontend of a floating address, if the port has PORT_FLAG_FLOATING
	bool local; // the client is a socket of the ingress namespace, so there is no NAT
};

// get_lb_flow returns the original tuple of the backend entry. In the routing mesh, this is the client's flow after the
// host's DNAT and before the load balancer's DNAT.
static __always_inline void get_lb_flow(struct flow *f, const struct connection *c, bool ipv6)
{
	*f = c->pre_nat;
	if (c->host_mode)
		return;
#pragma unroll
	for (int i = 0; i < 4; i++)
		f->dest.ip[i] = cfg_mesh_addr[ipv6].ip[i];
	if (c->vrid) // must match FloatingFrontend in Go
		f->dest.ip[3] = bpf_htonl((bpf_ntohl(f->dest.ip[3]) | 0xff) + 1 + c->vrid);
}

#define HOST_NETNS (-1) // BPF_F_CURRENT_NETNS: only programs in the host's namespace use conntrack

static __always_inline __s32 backend_entry_netns(const struct connection *c)
{
	return c->host_mode ? HOST_NETNS : cfg_mesh_netns_id;
}

// to_tuple converts a flow, or its reverse, to the argument of the kfuncs. It returns the size of the tuple.
static __always_inline __u32 to_tuple(struct bpf_sock_tuple *t, const struct flow *f, bool reverse, bool ipv6)
{
	const struct address *source = reverse ? &f->dest : &f->source, *dest = reverse ? &f->source : &f->dest;
	__be16 source_port = reverse ? f->dest_port : f->source_port;
	__be16 dest_port = reverse ? f->source_port : f->dest_port;
	if (!ipv6) {
		t->ipv4 = (typeof(t->ipv4)){source->ip[3], dest->ip[3], source_port, dest_port};
		return sizeof(t->ipv4);
	}
	*(struct address *)t->ipv6.saddr = *source;
	*(struct address *)t->ipv6.daddr = *dest;
	t->ipv6.sport = source_port;
	t->ipv6.dport = dest_port;
	return sizeof(t->ipv6);
}

static __always_inline void from_tuple(struct flow *f, const struct nf_conntrack_tuple *t, bool ipv6)
{
	if (ipv6) {
		f->source = (struct address){{t->src.u3.all[0], t->src.u3.all[1], t->src.u3.all[2], t->src.u3.all[3]}};
		f->dest = (struct address){{t->dst.u3.all[0], t->dst.u3.all[1], t->dst.u3.all[2], t->dst.u3.all[3]}};
	} else {
		f->source = v4_mapped(t->src.u3.all[0]);
		f->dest = v4_mapped(t->dst.u3.all[0]);
	}
	f->source_port = t->src.u.all;
	f->dest_port = t->dst.u.all;
}

// ct_lookup finds an entry by a flow from the client: the flow before the entry's DNAT for DIR_ORIGINAL, or the flow
// after it for DIR_REPLY. dir_matches is set to false if the tuple matched the entry's other direction.
//
// The caller must release the entry, and must compare it with NULL only once. After a second comparison, the verifier
// of Linux 6.1 reports a leaked reference.
static __always_inline struct nf_conn *ct_lookup(struct __sk_buff *skb, __s32 netns, __u8 proto, const struct flow *f,
						 enum ct_dir dir, bool *dir_matches, bool ipv6)
{
	struct bpf_sock_tuple tuple;
	struct bpf_ct_opts opts = {.netns_id = netns, .l4proto = proto};
	struct nf_conn *ct =
		bpf_skb_ct_lookup(skb, &tuple, to_tuple(&tuple, f, dir == DIR_REPLY, ipv6), &opts, sizeof(opts));
	*dir_matches = opts.dir == dir;
	return ct;
}

static __always_inline struct nf_conn *ct_lookup_host_entry(struct __sk_buff *skb, const struct connection *c,
							    bool *dir_matches, bool ipv6)
{
	struct flow f;
	get_lb_flow(&f, c, ipv6);
	return ct_lookup(skb, HOST_NETNS, c->proto, &f, DIR_REPLY, dir_matches, ipv6);
}

// ct_is_plain_dnat reports whether netfilter applies DNAT to an entry, and nothing else is involved in it.
static __always_inline bool ct_is_plain_dnat(struct nf_conn *ct)
{
	return (ct->status & (IPS_DST_NAT | STATUS_UNSUPPORTED)) == IPS_DST_NAT;
}

// ct_delete deletes the entry whose original tuple is f, so that a new entry does not collide with it. There is no
// kfunc for deletion. The first iteration expires the entry, and the second lookup makes the kernel delete it.
static __always_inline void ct_delete(struct __sk_buff *skb, __s32 netns, __u8 proto, const struct flow *f, bool ipv6)
{
#pragma unroll
	for (int i = 0; i < 2; i++) {
		bool dir_matches;
		struct nf_conn *ct = ct_lookup(skb, netns, proto, f, DIR_ORIGINAL, &dir_matches, ipv6);
		if (!ct)
			return;
		if (dir_matches)
			bpf_ct_change_timeout(ct, 0);
		bpf_ct_release(ct);
	}
}

static __always_inline __u32 initial_timeout(__u8 proto)
{
	return proto == IPPROTO_TCP ? cfg_tcp_timeout_syn_recv : cfg_udp_timeout;
}

// ct_insert creates an entry that DNATs the flow f to the destination of the flow to. It returns false if the table is
// full, or if either tuple collides with an existing entry.
static __always_inline bool ct_insert(struct __sk_buff *skb, __s32 netns, __u8 proto, const struct flow *f,
				      const struct flow *to, __u32 mark, bool ipv6)
{
	struct bpf_sock_tuple tuple;
	struct bpf_ct_opts opts = {.netns_id = netns, .l4proto = proto};
	struct nf_conn___init *init =
		bpf_skb_ct_alloc(skb, &tuple, to_tuple(&tuple, f, false, ipv6), &opts, sizeof(opts));
	if (!init)
		return false;
	struct address dest = ipv6 ? to->dest : (struct address){{to->dest.ip[3]}};
	bpf_ct_set_nat_info(init, (union nf_inet_addr *)&dest, bpf_ntohs(to->dest_port), NF_NAT_MANIP_DST);
	bpf_ct_set_timeout(init, initial_timeout(proto) * 1000);
	struct nf_conn *ct = bpf_ct_insert_entry(init);
	if (!ct)
		return false;
	if (mark)
		ct->mark = mark;
	// Before Linux 6.6, the timeout from bpf_ct_set_timeout counts from boot.
	bpf_ct_change_timeout(ct, initial_timeout(proto) * 1000);
	bpf_ct_release(ct);
	return true;
}

// ct_create creates the entries of a new connection. If it returns false, it has left no entry. The slow path then
// selects another source port, or evicts an entry from the full table.
static __always_inline bool ct_create(struct __sk_buff *skb, const struct connection *c, bool ipv6)
{
	if (c->host_mode)
		return ct_insert(skb, HOST_NETNS, c->proto, &c->pre_nat, &c->post_nat, MARK_FAST_PATH_BOTH, ipv6);
	struct flow lb_flow;
	get_lb_flow(&lb_flow, c, ipv6);
	if (!ct_insert(skb, HOST_NETNS, c->proto, &c->pre_nat, &lb_flow, 0, ipv6))
		return false;
	if (ct_insert(skb, cfg_mesh_netns_id, c->proto, &lb_flow, &c->post_nat,
		      MARK_FAST_PATH_BOTH | MARK_HAS_ADDR_ID | addr_id(&c->pre_nat.dest), ipv6))
		return true;
	ct_delete(skb, HOST_NETNS, c->proto, &c->pre_nat, ipv6);
	return false;
}

// ct_adopt prepares a connection that the slow path has set up for the fast path. It reads the address that the client
// connected to from the host entry, and stores its ID in the mark of the backend entry ct. It returns the bits that it
// stored, or 0 if the connection must stay on the slow path.
static __always_inline __u32 ct_adopt(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c, bool ipv6)
{
	if ((ct->status & STATUS_OPEN) != STATUS_OPEN || !has_lease())
		return 0;
	bool dir_matches;
	struct nf_conn *host = ct_lookup_host_entry(skb, c, &dir_matches, ipv6);
	if (!host)
		return 0;
	struct flow f;
	from_tuple(&f, &host->tuplehash[DIR_ORIGINAL].tuple, ipv6);
	bool plain = dir_matches && ct_is_plain_dnat(host) && !host->mark; // the host's rules or routes use a mark
	bpf_ct_release(host);
	if (!plain || !same_address(&f.source, &c->pre_nat.source) || f.source_port != c->pre_nat.source_port ||
	    f.dest_port != c->pre_nat.dest_port || !is_host_addr(&f.dest))
		return 0;
	__u32 mark = MARK_HAS_ADDR_ID | addr_id(&f.dest);
	// The kernel's load balancer also uses these bits, but only for the first packet.
	__sync_fetch_and_and(&ct->mark, ~MARK_ADDR_ID_MASK | mark);
	__sync_fetch_and_or(&ct->mark, mark);
	return mark;
}

// ct_read_connection fills in c from its backend entry. It returns false if the connection needs the slow path.
static __always_inline bool ct_read_connection(struct __sk_buff *skb, struct nf_conn *ct, struct connection *c,
					       bool ipv6)
{
	struct flow reply;
	from_tuple(&reply, &ct->tuplehash[DIR_REPLY].tuple, ipv6);
	reverse_flow(&c->post_nat, &reply);
	from_tuple(&c->pre_nat, &ct->tuplehash[DIR_ORIGINAL].tuple, ipv6);
	if (!c->host_mode && c->pre_nat.dest.ip[3] != cfg_mesh_addr[ipv6].ip[3])
		c->vrid = bpf_ntohl(c->pre_nat.dest.ip[3]) & 0xff;
	if (!ct_is_plain_dnat(ct))
		return false;
	__u32 mark = ct->mark;
	if (c->host_mode)
		return mark ? !(mark & MARK_FOREIGN) : (ct->status & STATUS_OPEN) == STATUS_OPEN && has_lease();
	if (!(mark & MARK_HAS_ADDR_ID))
		mark = ct_adopt(skb, ct, c, ipv6);
	__u32 id = mark & MARK_ADDR_ID_MASK;
	struct address *host_addr = mark & MARK_HAS_ADDR_ID ? bpf_map_lookup_elem(&addresses, &id) : NULL;
	if (host_addr)
		c->pre_nat.dest = *host_addr;
	return host_addr;
}

static __always_inline bool ct_lacks_tcp_state(struct nf_conn *ct, __u8 proto)
{
	return proto == IPPROTO_TCP && ct->proto.tcp.state == TCP_CONNTRACK_NONE;
}

// ct_mark_direction records whether eBPF can forward one direction, and reports whether it can forward both. If
// netfilter saw only one direction, it would see only one side close, and would keep the entry for days.
static __always_inline bool ct_mark_direction(struct nf_conn *ct, enum ct_dir dir, bool can_forward)
{
	__u32 mark = ct->mark;
	if (can_forward && !(mark & MARK_FAST_PATH(dir)))
		mark = __sync_fetch_and_or(&ct->mark, MARK_FAST_PATH(dir)) | MARK_FAST_PATH(dir);
	else if (!can_forward && mark & MARK_FAST_PATH(dir))
		mark = __sync_fetch_and_and(&ct->mark, ~MARK_FAST_PATH(dir)) & ~MARK_FAST_PATH(dir);
	return (mark & MARK_FAST_PATH_BOTH) == MARK_FAST_PATH_BOTH;
}

static __always_inline bool closed_by_both(__u32 mark) { return (mark & MARK_CLOSED_BOTH) == MARK_CLOSED_BOTH; }

// ct_needs_refresh reports whether an entry with the given timeout in seconds was refreshed more than two seconds ago.
// For very short timeouts, the limit is half of the timeout.
static __always_inline bool ct_needs_refresh(struct nf_conn *ct, __u32 timeout)
{
	__u32 jiffies = timeout * cfg_hz, elapsed = jiffies - (ct->timeout - (__u32)bpf_jiffies64());
	return elapsed > (timeout < 4 ? jiffies / 2 : 2 * cfg_hz);
}

// ct_refresh_entry adds status bits to an entry and resets its timeout, in seconds. ct is the backend entry.
static __always_inline void ct_refresh_entry(struct nf_conn *entry, struct nf_conn *ct, __u32 status, __u32 timeout)
{
	if (status & ~entry->status)
		bpf_ct_change_status(entry, entry->status | status);
	bpf_ct_change_timeout(entry, timeout * 1000);
	// Another CPU may have seen the connection close in the meantime.
	if (closed_by_both(*(volatile __u32 *)&ct->mark) && timeout != cfg_tcp_timeout_time_wait)
		bpf_ct_change_timeout(entry, cfg_tcp_timeout_time_wait * 1000);
}

// ct_refresh refreshes all entries of a connection. It returns false if the host entry was deleted or changed. The
// packet then needs the slow path.
static __always_inline bool ct_refresh(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c,
				       __u32 status, __u32 timeout, bool ipv6)
{
	bool dir_matches, valid = c->host_mode;
	if (!valid) {
		struct nf_conn *host = ct_lookup_host_entry(skb, c, &dir_matches, ipv6);
		if (host) {
			valid = dir_matches && ct_is_plain_dnat(host) && !host->mark;
			if (valid)
				ct_refresh_entry(host, ct, status, timeout);
			bpf_ct_release(host);
		}
	}
	if (valid)
		ct_refresh_entry(ct, ct, status, timeout);
	else
		__sync_fetch_and_and(&ct->mark, ~MARK_HAS_ADDR_ID);
	return valid;
}

// ct_expire_orphan is called for a client's FIN or RST without a backend entry, because the load balancer has aborted
// the connection. It expires the host entry if that is in TCP_CONNTRACK_NONE. netfilter would treat the segment as
// invalid, and would keep the entry for days.
static __always_inline void ct_expire_orphan(struct __sk_buff *skb, const struct flow *f, bool ipv6)
{
	bool dir_matches;
	struct nf_conn *host = ct_lookup(skb, HOST_NETNS, IPPROTO_TCP, f, DIR_ORIGINAL, &dir_matches, ipv6);
	if (!host)
		return;
	if (dir_matches && ct_lacks_tcp_state(host, IPPROTO_TCP))
		bpf_ct_change_timeout(host, 0);
	bpf_ct_release(host);
}

// ct_verdict is the decision for a packet that has a backend entry.
enum ct_verdict {
	CT_SLOW_PATH,
	CT_FAST_PATH,
	CT_REOPEN, // the connection has ended, and the client opens a new connection from the same port
};

static __always_inline void ct_set_seen_reply(struct nf_conn *ct)
{
	if (!(ct->status & IPS_SEEN_REPLY))
		bpf_ct_change_status(ct, ct->status | IPS_SEEN_REPLY);
}

// ct_update_udp applies the same timeouts as netfilter.
static __always_inline enum ct_verdict ct_update_udp(struct __sk_buff *skb, struct nf_conn *ct,
						     const struct connection *c, enum ct_dir dir, bool ipv6)
{
	if (dir == DIR_REPLY)
		ct_set_seen_reply(ct);
	if (!ct_needs_refresh(ct, ct->status & IPS_ASSURED ? cfg_udp_timeout_stream : cfg_udp_timeout))
		return CT_FAST_PATH;
	bool stream = ct->status & IPS_SEEN_REPLY;
	__u32 timeout = stream ? cfg_udp_timeout_stream : cfg_udp_timeout;
	return ct_refresh(skb, ct, c, stream ? STATUS_OPEN : 0, timeout, ipv6) ? CT_FAST_PATH : CT_SLOW_PATH;
}

// ct_update_syn handles a SYN or SYN-ACK. If a client retransmits its SYN and eBPF has seen no reply, eBPF may have
// been unable to forward the SYN-ACK. The slow path then takes over the handshake.
static __always_inline enum ct_verdict ct_update_syn(struct nf_conn *ct, enum ct_dir dir, __u8 tcp_flags, bool closed)
{
	bool lacks_state = ct->proto.tcp.state == TCP_CONNTRACK_NONE;
	if (dir == DIR_ORIGINAL && tcp_flags == SYN && closed)
		return CT_REOPEN;
	if (dir == DIR_ORIGINAL)
		return lacks_state && ct->status & IPS_SEEN_REPLY ? CT_FAST_PATH : CT_SLOW_PATH;
	if (ct->mark & MARK_CLOSED_BOTH) // left from an earlier connection that one side has forgotten
		__sync_fetch_and_and(&ct->mark, ~MARK_CLOSED_BOTH);
	if (!lacks_state)
		return CT_SLOW_PATH;
	ct_set_seen_reply(ct);
	return CT_FAST_PATH;
}

// Many clients of the HTTP proxy disappear without a FIN, and their entries would fill the table. The proxy sends TCP
// keepalives, so an open connection is never silent for this many seconds.
#define PROXY_TIMEOUT 600

static __always_inline __u32 established_timeout(const struct connection *c, bool ipv6)
{
	const __u32 *server = c->post_nat.dest.ip; // word 2 cannot differ alone, because no task is in the proxy's /64
	bool proxy = c->host_mode && server[0] == cfg_mesh_addr[ipv6].ip[0] && server[1] == cfg_mesh_addr[ipv6].ip[1] &&
		     server[3] == cfg_mesh_addr[ipv6].ip[3];
	return proxy ? PROXY_TIMEOUT : cfg_tcp_timeout_established;
}

// ct_update_tcp records FIN and RST, and refreshes the timeouts. Once a connection is two seconds old, it passes the
// client's next pure ACK to the slow path. That sets the TCP state, so netfilter can take over at any later time.
static __always_inline enum ct_verdict ct_update_tcp(struct __sk_buff *skb, struct nf_conn *ct,
						     const struct connection *c, enum ct_dir dir, __u8 tcp_flags,
						     bool ipv6)
{
	__u32 mark = ct->mark, status = ct->status;
	__u8 state = ct->proto.tcp.state;
	// netfilter finishes a handshake or a close that it has begun. The closing states follow ESTABLISHED.
	if (state != TCP_CONNTRACK_NONE && (state < TCP_CONNTRACK_ESTABLISHED || !(status & IPS_ASSURED) ||
					    (state > TCP_CONNTRACK_ESTABLISHED && !(mark & MARK_CLOSED_BOTH))))
		return CT_SLOW_PATH;
	// A closing state here means that eBPF has seen one side close, and netfilter has seen the other side close.
	bool closed = closed_by_both(mark) || state > TCP_CONNTRACK_ESTABLISHED;
	if (tcp_flags & SYN)
		return ct_update_syn(ct, dir, tcp_flags, closed);
	if (dir == DIR_ORIGINAL && !(status & IPS_SEEN_REPLY) && !(tcp_flags & RST))
		return CT_SLOW_PATH;
	__u32 close_bits = tcp_flags & RST ? MARK_CLOSED_BOTH : tcp_flags & FIN ? MARK_CLOSED(dir) : 0;
	if (close_bits & ~mark)
		closed |= closed_by_both(__sync_fetch_and_or(&ct->mark, close_bits) | close_bits);
	// Packets also refresh a closed connection, because both sides may have ignored a forged RST.
	__u32 timeout = closed ? cfg_tcp_timeout_time_wait : established_timeout(c, ipv6);
	if (!(status & IPS_ASSURED)) {
		if (dir == DIR_REPLY || closed || !(tcp_flags & ACK))
			return CT_FAST_PATH; // the entry stays unassured, so a flood evicts no established connection
	} else if (!ct_needs_refresh(ct, timeout)) {
		return CT_FAST_PATH;
	} else if (state == TCP_CONNTRACK_NONE && !close_bits) {
		return dir == DIR_ORIGINAL && tcp_flags == ACK ? CT_SLOW_PATH : CT_FAST_PATH;
	}
	return ct_refresh(skb, ct, c, STATUS_OPEN, timeout, ipv6) ? CT_FAST_PATH : CT_SLOW_PATH;
}

// ct_update selects the path for a packet of an existing connection, and updates the connection's entries. can_forward
// is false if packets like this one should use the slow path. While the entry lacks a TCP state, netfilter would treat
// the packet as invalid, so eBPF forwards whatever it can.
static __always_inline enum ct_verdict ct_update(struct __sk_buff *skb, struct nf_conn *ct, const struct connection *c,
						 enum ct_dir dir, __u8 tcp_flags, bool can_forward, bool ipv6)
{
	if (!ct_mark_direction(ct, dir, can_forward) &&
	    !(ct_lacks_tcp_state(ct, c->proto) && (can_forward || dir == DIR_REPLY)))
		return CT_SLOW_PATH;
	return c->proto == IPPROTO_TCP ? ct_update_tcp(skb, ct, c, dir, tcp_flags, ipv6)
				       : ct_update_udp(skb, ct, c, dir, ipv6);
}
