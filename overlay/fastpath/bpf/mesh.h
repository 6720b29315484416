// Published ports: how the packets of clients get past the host's stack and the ingress network's. Each is translated here as
// both would, and goes straight to its task or back to its client.

#ifndef FASTPATH_MESH_H
#define FASTPATH_MESH_H

// count adds a packet of so many bytes to what a server's connections have had.
static __always_inline void count(const struct connection *c, enum side from, __u32 bytes)
{
	struct server key = {c->inner.dest, c->inner.dest_port, c->outer.dest_port, c->proto, c->vrid};
	struct traffic *t = bpf_map_lookup_elem(&carried, &key);
	if (!t) {
		struct traffic none = {};
		bpf_map_update_elem(&carried, &key, &none, BPF_NOEXIST);
		t = bpf_map_lookup_elem(&carried, &key);
	}
	if (t) {
		t->packets[from]++;
		t->bytes[from] += bytes;
	}
}

static __always_inline void write_mesh_mac(__u8 *mac)
{
#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++)
		mac[i] = mesh_mac[i];
}

static __always_inline bool is_mesh(const __u8 *mac)
{
	__u8 own[ETH_ALEN] __attribute__((aligned(2)));
	write_mesh_mac(own);
	return mesh_vni && same_mac(mac, own);
}

static __always_inline bool leads_to_clients(__u32 link)
{
	return mesh_vni && (link == mesh_links[0] || link == mesh_links[1] || link == mesh_links[2] || link == mesh_links[3]);
}

// passes returns the flags of a published port, null if a rule of the host could match the packets of a client's flow to it.
static __always_inline __u8 *passes(__u8 proto, const struct flow *f, bool six)
{
	struct published key = port_of(proto, f->dest_port, six);
	__u8 *flags = bpf_map_lookup_elem(&ports, &key);
	if (!flags || (*flags & BY_PREFIX && has_client(&kernel_clients, &f->source)))
		return 0;
	if (!(*flags & BY_CLIENT))
		return flags;
	key.port = f->source_port;
	key.kind = OF_CLIENTS;
	return bpf_map_lookup_elem(&ports, &key) ? 0 : flags;
}

// task is how frames reach a task: by a link of the host to its node, or if vtep is 0 by the shortcut or the task's own link.
struct task {
	struct ethhdr eth;
	__u32 vtep, link;
};

// find_task returns false if the programs know no way to the task of a connection.
static __always_inline bool find_task(struct task *t, const struct connection *c, bool six)
{
	const struct address *at = &c->inner.dest;
	t->eth = (struct ethhdr){.h_proto = ether_type(six), .h_dest = {0x02, 0x42}};
	write_mesh_mac(t->eth.h_source);
	if (six) {
		struct endpoint *known = bpf_map_lookup_elem(&neighbors, at);
		if (!known)
			return false;
		__builtin_memcpy(t->eth.h_dest, known->mac, ETH_ALEN);
	} else {
		__builtin_memcpy(t->eth.h_dest + 2, &at->ip[3], sizeof(__u32)); // as node/plan does
	}
	struct destination *to = find(c->host_mode ? GATEWAY : mesh_vni, t->eth.h_dest);
	if (!to)
		return false;
	t->vtep = to->vtep;
	if (!t->vtep) {
		t->link = to->shortcut;
		return to->port;
	}
	__u32 *link = bpf_map_lookup_elem(&hosts, &t->vtep);
	t->link = link ? *link : 0;
	return link;
}

static __always_inline __u32 mtu_of(const struct connection *c) { return c->host_mode ? gateway_mtu : mesh_mtu; }

static __always_inline struct hop *hop_to_client(struct __sk_buff *skb, const struct connection *c, bool six)
{
	return find_hop(skb, &c->outer.dest, &c->outer.source, c->proto, mtu_of(c), six);
}

// MAY_ANSWER is a bit in the fifth byte of the entry node's hardware address, in a connection's first frame. It lets the task's
// node answer the client itself: see direct.h.
#define MAY_ANSWER 0x80

// decide chooses the task for the first packet of a connection, and makes the connection's entries. It returns false if the
// kernel must do that. So it is where answers would leave by another link, for which the host may check the source address,
// and where they might be too large for their route, for which the host lowers the size of segments.
static __always_inline bool decide(struct __sk_buff *skb, const struct packet *p, __u8 flags, struct connection *c,
				   struct task *t, bool six)
{
	if ((p->proto == IPPROTO_TCP && p->flags != SYN) || !may_decide(p->proto, &p->flow, flags, six))
		return false;
	c->outer = c->inner = p->flow;
	// Every node knows the floating addresses. A node that has a route to one is not its holder.
	if (vrid_of(&c->outer.dest) && find_hop(skb, &c->outer.source, &c->outer.dest, c->proto, SMALLEST_MTU, six))
		return false;
	struct hop *back = hop_to_client(skb, c, six);
	if (!back || back->link != skb->ifindex || back->mtu < mtu_of(c))
		return false;
	struct backend *chosen = pick(c, six);
	if (!chosen)
		return false;
	c->inner.dest = chosen->address;
	c->inner.dest_port = chosen->port;
	if (!find_task(t, c, six) || !track(skb, c, six))
		return false;
	if (!six && flags & DIRECT && c->outer.dest.ip[3] == self && bpf_map_lookup_elem(&direct_hosts, &t->vtep))
		t->eth.h_source[4] |= MAY_ANSWER;
	return true;
}

// find_connection finds the connection of a client's packet and its task, or makes one. It returns false if the kernel must
// handle the packet.
static __always_inline bool find_connection(struct __sk_buff *skb, const struct packet *p, __u8 flags, struct connection *c,
					    struct task *t, bool six)
{
	struct flow middle;
	c->outer = p->flow;
	between(&middle, c, six);
	bool forward;
	struct nf_conn *ct = look_up(skb, namespace_of(c), p->proto, &middle, CLIENT, &forward, six);
	if (ct) {
		enum verdict verdict = LEAVE;
		// A client may use one port towards two of the host's addresses. To the host's rules, datagrams are those of a
		// new connection until one has been answered.
		if (forward && read_connection(skb, ct, c, six) && same_address(&c->outer.dest, &p->flow.dest) &&
		    (p->proto == IPPROTO_TCP || ct->status & SEEN_REPLY || may_decide(p->proto, &p->flow, flags, six)))
			verdict = follow(skb, ct, c, CLIENT, p->flags, find_task(t, c, six), six);
		bpf_ct_release(ct);
		if (verdict != REOPEN)
			return verdict == CARRY;
		if (!c->host_mode)
			forget(skb, mesh_namespace, p->proto, &middle, six);
		forget(skb, HOST, p->proto, &p->flow, six);
	} else if (p->flags & (FIN | RST)) {
		forget_cut(skb, &p->flow, six);
	}
	return decide(skb, p, flags, c, t, six);
}

#define TRANSLATED_FOR_TASK 0 // a result of enter

// enter translates a packet for a published port, and finds its task.
static __always_inline int enter(struct __sk_buff *skb, struct task *to, bool six)
{
	struct packet p;
	if (!read_packet(skb, ETH_HLEN, &p, six))
		return NEXT;
	__u8 *flags = passes(p.proto, &p.flow, six);
	if (!flags)
		return NEXT;
	struct connection c = {.proto = p.proto, .host_mode = *flags & HOST_MODE};
	if (*flags & FLOATING)
		c.vrid = vrid_of(&p.flow.dest);
	if (!fits(skb, ETH_HLEN, mtu_of(&c), six) || !find_connection(skb, &p, *flags, &c, to, six))
		return NEXT;
	p.hops -= c.host_mode;
	if (!translate(skb, ETH_HLEN, &p, &c.inner, six))
		return DROP;
	count(&c, CLIENT, skb->len - ETH_HLEN);
	return TRANSLATED_FOR_TASK;
}

// answer sends a task's packet to the client. The packet's IP header is at an offset, behind VXLAN headers or none.
static __always_inline int answer(struct __sk_buff *skb, __u32 at, bool host_mode, bool six)
{
	struct packet p;
	if (!read_packet(skb, at, &p, six))
		return NEXT;
	p.hops -= host_mode;
	struct connection c = {.proto = p.proto, .host_mode = host_mode};
	reverse(&c.inner, &p.flow);
	bool forward;
	struct nf_conn *ct = look_up(skb, namespace_of(&c), p.proto, &c.inner, SERVER, &forward, six);
	if (!ct)
		return NEXT;
	struct hop *hop = 0;
	enum verdict verdict = LEAVE;
	if (forward && read_connection(skb, ct, &c, six)) {
		if (passes(p.proto, &c.outer, six)) {
			hop = hop_to_client(skb, &c, six);
			bool able = hop && leads_to_clients(hop->link) && fits(skb, at, hop->mtu, six);
			verdict = follow(skb, ct, &c, SERVER, p.flags, able, six);
		}
	} else if (forward && !host_mode && !(ct->status & SEEN_REPLY)) {
		note_choice(&c, six);
	}
	bpf_ct_release(ct);
	if (verdict != CARRY || !hop || (at > ETH_HLEN && !unwrap(skb, true, six)))
		return NEXT;
	struct flow back;
	reverse(&back, &c.outer);
	if (!translate(skb, ETH_HLEN, &p, &back, six))
		return DROP;
	count(&c, SERVER, skb->len - ETH_HLEN);
	return send_by(skb, hop, six);
}

// Each of these has a stack of its own, which may have 512 bytes together with its caller's.
static __noinline int enter4(struct __sk_buff *skb, struct task *to) { return enter(skb, to, false); }
static __noinline int enter6(struct __sk_buff *skb, struct task *to) { return enter(skb, to, true); }
static __noinline int answer4(struct __sk_buff *skb, __u32 at) { return answer(skb, at, false, false); }
static __noinline int answer6(struct __sk_buff *skb, __u32 at) { return answer(skb, at, false, true); }

// send_to_far_task sends a translated packet to a task on another node.
static __noinline int send_to_far_task(struct __sk_buff *skb, const struct task *to)
{
	if (wrap(skb, &to->eth, to->vtep, mesh_vni)) {
		int sent = underlay6 ? send_to_node6(skb, to->link) : send_to_node4(skb, to->vtep, to->link);
		if (sent != NEXT)
			return sent;
	}
	// The VXLAN device sends it. The host's stack is no alternative, because its conntrack may reject the packet.
	__u8 own[ETH_ALEN];
	write_mesh_mac(own);
	struct destination *balancer = find(mesh_vni, own);
	if (!balancer || bpf_skb_store_bytes(skb, 0, &to->eth, sizeof(to->eth), 0))
		return DROP;
	return bpf_redirect_peer(balancer->shortcut, 0);
}

// from_client sends a packet for a published port to its task.
static __always_inline int from_client(struct __sk_buff *skb, bool six)
{
	if (!leads_to_clients(skb->ifindex))
		return NEXT;
	struct task to = {};
	int result = six ? enter6(skb, &to) : enter4(skb, &to);
	if (result != TRANSLATED_FOR_TASK)
		return result;
	if (to.vtep)
		return send_to_far_task(skb, &to);
	return bpf_skb_store_bytes(skb, 0, &to.eth, sizeof(to.eth), 0) ? DROP : bpf_redirect_peer(to.link, 0);
}

// answer_frame is answer for a frame of any type.
static __always_inline int answer_frame(struct __sk_buff *skb, __u32 at, __be16 type)
{
	if (type == ether_type(false))
		return answer4(skb, at);
	return type == ether_type(true) ? answer6(skb, at) : NEXT;
}

#endif
