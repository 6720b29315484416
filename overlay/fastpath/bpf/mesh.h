// Published ports. On the slow path, the host DNATs a client's packet to the load balancer in the ingress namespace,
// which DNATs it to a task. eBPF applies both translations at the NIC and bypasses both network stacks. The node that
// the client connects to is the "entry node".
//
// A SYN reaches a task in these steps. If one of the steps 1 to 4 fails, the unchanged packet takes the slow path.
//
//	1. from_wire calls from_client. dnat_request parses the packet and finds its port in the map ports.
//	2. find_connection finds no conntrack entry, and calls new_connection.
//	3. new_connection checks that the host's firewall need not see the SYN (may_set_up). It calls select_backend
//	   (balance.h), and finds the backend's node in the FDB (locate_backend).
//	4. ct_create (conntrack.h) inserts the conntrack entries that the slow path would have created.
//	5. dnat_request rewrites the destination. The client's source address is preserved.
//	6. For a local task, from_client redirects the frame to the transit veth, where to_task delivers it. For a
//	   remote task, it encapsulates and transmits the frame. from_wire and to_task deliver it on that node.
//
// Later packets find a cached decision (decisions.h) in step 1 or the conntrack entry in step 2, and continue at step
// 5. The task sends its replies to the MAC address of the entry node's load balancer, where forward_reply reverses the
// translation.

static __always_inline void count_packet(const struct connection *c, enum ct_dir dir, __u32 bytes)
{
	struct backend_key key = {c->post_nat.dest, c->post_nat.dest_port, c->pre_nat.dest_port, c->proto, c->vrid};
	struct traffic *t = bpf_map_lookup_elem(&carried, &key);
	if (!t) {
		struct traffic zero = {};
		bpf_map_update_elem(&carried, &key, &zero, BPF_NOEXIST);
		t = bpf_map_lookup_elem(&carried, &key);
	}
	if (t) {
		t->packets[dir]++;
		t->bytes[dir] += bytes;
	}
}

static __always_inline void copy_mesh_mac(__u8 *mac)
{
#pragma unroll
	for (int i = 0; i < ETH_ALEN / 2; i++)
		((__u16 *)mac)[i] = cfg_mesh_mac[i];
}

static __always_inline bool is_mesh_mac(const __u8 *mac)
{
	__u8 own[ETH_ALEN] __attribute__((aligned(2)));
	copy_mesh_mac(own);
	return cfg_mesh_vni && same_mac(mac, own);
}

static __always_inline struct fdb_entry *find_balancer(void)
{
	struct fdb_key key = {.vni = cfg_mesh_vni};
	copy_mesh_mac(key.mac);
	return bpf_map_lookup_elem(&ways, &key);
}

static __always_inline bool is_client_link(__u32 ifindex)
{
	return cfg_mesh_vni && (ifindex == cfg_client_ifindexes[0] || ifindex == cfg_client_ifindexes[1] ||
				ifindex == cfg_client_ifindexes[2] || ifindex == cfg_client_ifindexes[3]);
}

// lookup_port returns the flags of the published port for a client's flow. It returns NULL if the port is not
// published, or if a rule of the host's firewall could match the flow.
static __always_inline __u8 *lookup_port(__u8 proto, const struct flow *f, bool ipv6)
{
	struct port_key key = published_key(proto, f->dest_port, ipv6);
	__u8 *flags = bpf_map_lookup_elem(&ports, &key);
	if (!flags || (*flags & PORT_FLAG_CHECK_CLIENT_PREFIX && trie_contains(&kernel_clients, &f->source)))
		return NULL;
	if (!(*flags & PORT_FLAG_CHECK_CLIENT_PORT))
		return flags;
	key.port = f->source_port;
	key.kind = PORT_KIND_CLIENT;
	return bpf_map_lookup_elem(&ports, &key) ? NULL : flags;
}

// is_unicast rejects source addresses that the kernel never accepts. The route lookup to the client checks the rest.
static __always_inline bool is_unicast(const struct address *a, bool ipv6)
{
	__u8 first = bpf_ntohl(a->ip[ipv6 ? 0 : 3]) >> 24;
	return ipv6 ? first < 0xfe : first && first != 127 && first < 224;
}

// may_set_up reports whether a new connection may bypass the host's network stack and firewall.
static __always_inline bool may_set_up(__u8 proto, const struct flow *f, __u8 port_flags, bool ipv6)
{
	struct port_key key = published_key(proto, f->dest_port, ipv6);
	key.id = PORT_KEY_HAS_ADDR_ID | addr_id(&f->dest);
	if (!(port_flags & PORT_FLAG_ALLOW_NEW) &&
	    !(port_flags & PORT_FLAG_ALLOW_NEW_BY_ADDR && bpf_map_lookup_elem(&ports, &key)))
		return false;
	return has_lease() && is_host_addr(&f->dest) && is_unicast(&f->source, ipv6) &&
	       !trie_contains(&kernel_opens, &f->source);
}

// locate_backend returns false if the maps contain no path to the backend of a connection.
static __always_inline bool locate_backend(struct backend_path *path, const struct connection *c, bool ipv6)
{
	const struct address *addr = &c->post_nat.dest;
	path->eth = (struct ethernet){.h_proto = ether_type(ipv6), .h_dest = {0x02, 0x42}};
	copy_mesh_mac(path->eth.h_source);
	if (ipv6) {
		struct fdb_key *neighbor = bpf_map_lookup_elem(&neighbors, addr);
		if (!neighbor)
			return false;
		__builtin_memcpy(path->eth.h_dest, neighbor->mac, ETH_ALEN);
	} else {
		__builtin_memcpy(path->eth.h_dest + 2, &addr->ip[3], sizeof(__u32)); // node/plan derives MACs like this
	}
	struct fdb_entry *to = fdb_lookup(c->host_mode ? GATEWAY_VNI : cfg_mesh_vni, path->eth.h_dest);
	if (!to)
		return false;
	path->to = *to;
	return to->vtep || to->task_ifindex;
}

static __always_inline __u32 backend_mtu(const struct connection *c)
{
	return c->host_mode ? cfg_gateway_mtu : cfg_mesh_mtu;
}

static __always_inline struct next_hop *route_to_client(struct __sk_buff *skb, const struct connection *c, bool ipv6)
{
	return lookup_next_hop(skb, &c->pre_nat.dest, &c->pre_nat.source, c->proto, backend_mtu(c), ipv6);
}

// new_connection selects the backend for the first packet of a connection, and creates the conntrack entries. It
// returns false if the slow path must set up the connection.
static __always_inline bool new_connection(struct __sk_buff *skb, const struct packet *p, __u8 port_flags,
					   struct connection *c, struct backend_path *path, bool ipv6)
{
	if ((p->proto == IPPROTO_TCP && p->tcp_flags != SYN) || !may_set_up(p->proto, &p->flow, port_flags, ipv6))
		return false;
	c->pre_nat = c->post_nat = p->flow;
	// Every node knows all floating addresses. If the node has a route to the address, another node holds it.
	if (vrid_of(&c->pre_nat.dest) &&
	    lookup_next_hop(skb, &c->pre_nat.source, &c->pre_nat.dest, c->proto, MIN_MTU, ipv6))
		return false;
	// If replies leave through another interface, the host may apply reverse path filtering. If they could exceed
	// the route's MTU, the host clamps the MSS.
	struct next_hop *hop = route_to_client(skb, c, ipv6);
	if (!hop || hop->ifindex != skb->ifindex || hop->mtu < backend_mtu(c))
		return false;
	struct backend *backend = select_backend(c, ipv6);
	if (!backend)
		return false;
	c->post_nat.dest = backend->address;
	c->post_nat.dest_port = backend->port;
	if (!locate_backend(path, c, ipv6) || !ct_create(skb, c, ipv6))
		return false;
	if (!ipv6 && port_flags & PORT_FLAG_DIRECT_RETURN && c->pre_nat.dest.ip[3] == cfg_vtep4 &&
	    bpf_map_lookup_elem(&direct_hosts, &path->to.vtep))
		path->eth.h_source[4] |= DIRECT_RETURN_BIT;
	return true;
}

// find_connection finds or creates the connection of a client's packet, and the path to its backend. It returns false
// if the packet needs the slow path.
static __always_inline bool find_connection(struct __sk_buff *skb, const struct packet *p, __u8 port_flags,
					    struct connection *c, struct backend_path *path, bool ipv6)
{
	struct decision *d = prepare_decision(p, DIR_ORIGINAL);
	struct flow lb_flow;
	c->pre_nat = p->flow;
	get_lb_flow(&lb_flow, c, ipv6);
	bool dir_matches;
	struct nf_conn *ct =
		ct_lookup(skb, backend_entry_netns(c), p->proto, &lb_flow, DIR_ORIGINAL, &dir_matches, ipv6);
	if (ct) {
		enum ct_verdict verdict = CT_SLOW_PATH;
		// The destination is compared because a client may use one source port for two of the host's addresses.
		// The host's firewall treats UDP datagrams as a new connection until there has been a reply.
		if (dir_matches && ct_read_connection(skb, ct, c, ipv6) &&
		    same_address(&c->pre_nat.dest, &p->flow.dest) &&
		    (p->proto == IPPROTO_TCP || ct->status & IPS_SEEN_REPLY ||
		     may_set_up(p->proto, &p->flow, port_flags, ipv6)))
			verdict = ct_update(skb, ct, c, DIR_ORIGINAL, p->tcp_flags,
					    locate_backend(path, c, ipv6), ipv6);
		if (d && verdict == CT_FAST_PATH && ct_is_settled(ct, p->proto)) {
			d->path = *path;
			store_decision(d, c);
		}
		bpf_ct_release(ct);
		if (verdict != CT_REOPEN)
			return verdict == CT_FAST_PATH;
		if (!c->host_mode)
			ct_delete(skb, cfg_mesh_netns_id, p->proto, &lb_flow, ipv6);
		ct_delete(skb, HOST_NETNS, p->proto, &p->flow, ipv6);
	} else if (p->tcp_flags & (FIN | RST)) {
		ct_expire_orphan(skb, &p->flow, ipv6);
	}
	return new_connection(skb, p, port_flags, c, path, ipv6);
}

static __always_inline int apply_dnat(struct __sk_buff *skb, struct packet *p, const struct connection *c, bool ipv6)
{
	p->hops -= c->host_mode; // host mode does not pass the ingress namespace
	if (!nat_packet(skb, ETH_HLEN, p, &c->post_nat, ipv6))
		return TC_ACT_SHOT;
	count_packet(c, DIR_ORIGINAL, skb->len - ETH_HLEN);
	return TC_ACT_OK;
}

// dnat_request translates a client's packet and finds the path to its backend. It returns TC_ACT_OK on success, and
// otherwise the action for the packet.
static __always_inline int dnat_request(struct __sk_buff *skb, struct backend_path *path, bool ipv6)
{
	struct packet p;
	if (!parse_packet(skb, ETH_HLEN, &p, ipv6))
		return TC_ACT_UNSPEC;
	struct decision *d = find_decision(&p, DIR_ORIGINAL);
	if (d) {
		*path = d->path;
		bool fits = fits_mtu(skb, ETH_HLEN, backend_mtu(&d->c), ipv6);
		return fits ? apply_dnat(skb, &p, &d->c, ipv6) : TC_ACT_UNSPEC;
	}
	__u8 *flags = lookup_port(p.proto, &p.flow, ipv6);
	if (!flags)
		return TC_ACT_UNSPEC;
	struct connection c = {.proto = p.proto, .host_mode = *flags & PORT_FLAG_HOST_MODE};
	if (*flags & PORT_FLAG_FLOATING)
		c.vrid = vrid_of(&p.flow.dest);
	if (!fits_mtu(skb, ETH_HLEN, backend_mtu(&c), ipv6) || !find_connection(skb, &p, *flags, &c, path, ipv6))
		return TC_ACT_UNSPEC;
	return apply_dnat(skb, &p, &c, ipv6);
}

static __always_inline bool can_reply(struct __sk_buff *skb, __u32 l3_off, const struct next_hop *hop, bool ipv6)
{
	return hop && is_client_link(hop->ifindex) && fits_mtu(skb, l3_off, hop->mtu, ipv6);
}

// is_local_connection reports whether a socket of the ingress namespace has opened a TCP connection, as the HTTP proxy
// does. A masqueraded client has the same address, which is also the end of the load balancer's MAC address.
static __always_inline bool is_local_connection(struct nf_conn *ct, const struct packet *reply, bool ipv6)
{
	return !ipv6 && reply->proto == IPPROTO_TCP && !(ct->status & IPS_NAT_MASK) &&
	       reply->flow.dest.ip[3] == (cfg_mesh_mac[1] | (__u32)cfg_mesh_mac[2] << 16);
}

// find_client fills in the connection of a task's packet, and returns the next hop to its client. It returns NULL if
// the packet needs the slow path, or if c->local is set.
static __always_inline struct next_hop *find_client(struct __sk_buff *skb, __u32 l3_off, const struct packet *p,
						    struct connection *c, bool ipv6)
{
	bool dir_matches;
	struct decision *d = prepare_decision(p, DIR_REPLY);
	reverse_flow(&c->post_nat, &p->flow);
	struct nf_conn *ct =
		ct_lookup(skb, backend_entry_netns(c), p->proto, &c->post_nat, DIR_REPLY, &dir_matches, ipv6);
	if (!ct)
		return NULL;
	struct next_hop *hop = NULL;
	enum ct_verdict verdict = CT_SLOW_PATH;
	if (dir_matches && !c->host_mode && is_local_connection(ct, p, ipv6)) {
		c->local = true;
		if (d)
			store_decision(d, c);
	} else if (dir_matches && ct_read_connection(skb, ct, c, ipv6)) {
		// The replies of the kernel's load balancer use the same link as those of the HTTP proxy.
		__u8 *flags = lookup_port(p->proto, &c->pre_nat, ipv6);
		if (flags && (!c->host_mode || *flags & PORT_FLAG_HOST_MODE)) {
			hop = route_to_client(skb, c, ipv6);
			bool can_forward = can_reply(skb, l3_off, hop, ipv6);
			verdict = ct_update(skb, ct, c, DIR_REPLY, p->tcp_flags, can_forward, ipv6);
		}
	} else if (dir_matches && !c->host_mode && !(ct->status & IPS_SEEN_REPLY)) {
		record_affinity(c, ipv6);
	}
	if (d && verdict == CT_FAST_PATH && ct_is_settled(ct, p->proto))
		store_decision(d, c);
	bpf_ct_release(ct);
	return verdict == CT_FAST_PATH ? hop : NULL;
}

// forward_reply returns this instead of TC_ACT_REDIRECT if the client of the routing mesh may be behind WireGuard. Its
// caller verifies the checksum, because the stack has no room for both functions.
#define REDIRECT_IF_INTACT (TC_ACT_VALUE_MAX + 1)
// forward_reply returns this for an unchanged packet that is for a socket of the ingress namespace.
#define DELIVER_TO_SOCKET (TC_ACT_VALUE_MAX + 2)

static __always_inline int send_reply(struct __sk_buff *skb, __u32 l3_off, const struct packet *p,
				      const struct connection *c, struct next_hop *hop, bool ipv6)
{
	if (l3_off > ETH_HLEN && !vxlan_decap(skb, true, ipv6))
		return TC_ACT_UNSPEC;
	struct flow reply;
	reverse_flow(&reply, &c->pre_nat);
	if (!nat_packet(skb, ETH_HLEN, p, &reply, ipv6))
		return TC_ACT_SHOT;
	count_packet(c, DIR_REPLY, skb->len - ETH_HLEN);
	int action = send_to_next_hop(skb, hop, ipv6);
	return is_layer3_link(hop->ifindex) && !c->host_mode && action == TC_ACT_REDIRECT ? REDIRECT_IF_INTACT : action;
}

// forward_reply reverses the DNAT of a task's packet and sends it to the client. The packet is still encapsulated if
// l3_off exceeds ETH_HLEN.
static __always_inline int forward_reply(struct __sk_buff *skb, __u32 l3_off, bool host_mode, bool ipv6)
{
	struct packet p;
	if (!parse_packet(skb, l3_off, &p, ipv6))
		return TC_ACT_UNSPEC;
	p.hops -= host_mode;
	struct decision *d = find_decision(&p, DIR_REPLY);
	if (d && d->c.host_mode == host_mode) {
		if (!host_mode && d->c.local)
			return DELIVER_TO_SOCKET;
		bool valid;
		const struct flow *f = &d->c.pre_nat;
		struct next_hop *hop = hop_entry(&f->dest, &f->source, p.proto, backend_mtu(&d->c), &valid);
		if (valid && can_reply(skb, l3_off, hop, ipv6))
			return send_reply(skb, l3_off, &p, &d->c, hop, ipv6);
	}
	if ((!host_mode || skb->ifindex == cfg_mesh_ifindex) && !find_balancer())
		return TC_ACT_UNSPEC; // an empty FDB must stop a program that shoald cannot detach
	struct connection c = {.proto = p.proto, .host_mode = host_mode};
	keep_in_memory(&c);
	struct next_hop *hop = find_client(skb, l3_off, &p, &c, ipv6);
	if (!host_mode && c.local)
		return DELIVER_TO_SOCKET;
	return hop ? send_reply(skb, l3_off, &p, &c, hop, ipv6) : TC_ACT_UNSPEC;
}

// These are not inlined, so that each has its own stack frame. A frame and its caller's frame share 512 bytes.
static __noinline int dnat4(struct __sk_buff *skb, struct backend_path *to) { return dnat_request(skb, to, false); }
static __noinline int dnat6(struct __sk_buff *skb, struct backend_path *to) { return dnat_request(skb, to, true); }
static __noinline int mesh_reply4(struct __sk_buff *skb, __u32 off) { return forward_reply(skb, off, false, false); }
static __noinline int mesh_reply6(struct __sk_buff *skb, __u32 off) { return forward_reply(skb, off, false, true); }

// send_through_overlay encapsulates a frame of the ingress network and sends it to the backend's node. It returns
// TC_ACT_UNSPEC if only the VXLAN device can send the frame.
static __always_inline int send_through_overlay(struct __sk_buff *skb, const struct backend_path *path)
{
	const struct fdb_entry *to = &path->to;
	if (!fits_mtu(skb, ETH_HLEN, to->mtu, skb->protocol == ether_type(true)) ||
	    !vxlan_encap(skb, &path->eth, to->vtep, cfg_mesh_vni))
		return TC_ACT_UNSPEC;
	return send_to_node(skb, to->vtep, to->host_ifindex, to->layer3, cfg_underlay6);
}

// send_to_remote_backend sends a translated packet to the backend's node.
static __noinline int send_to_remote_backend(struct __sk_buff *skb, const struct backend_path *path)
{
	watch_node(skb, path->to.vtep);
	int action = send_through_overlay(skb, path);
	if (action != TC_ACT_UNSPEC)
		return action;
	// Fall back to the VXLAN device. The host's stack is not an option, because its conntrack may reject the
	// packet.
	struct fdb_entry *balancer = find_balancer();
	if (!balancer || !set_ethernet_header(skb, &path->eth))
		return TC_ACT_SHOT;
	return cross_transit(skb, balancer->host_ifindex, HINT_NONE, 0);
}

// from_client forwards a packet for a published port to its backend.
static __always_inline int from_client(struct __sk_buff *skb, bool ipv6)
{
	if (!is_client_link(skb->ifindex))
		return TC_ACT_UNSPEC;
	struct backend_path path = {};
	int action = ipv6 ? dnat6(skb, &path) : dnat4(skb, &path);
	if (action != TC_ACT_OK)
		return action;
	if (path.to.vtep)
		return has_valid_checksum(skb) ? send_to_remote_backend(skb, &path) : TC_ACT_SHOT;
	if (!set_ethernet_header(skb, &path.eth))
		return TC_ACT_SHOT;
	// In host mode, host_ifindex is the task's own veth, and no program reads the hint.
	return cross_transit(skb, path.to.host_ifindex, HINT_TASK, path.to.task_ifindex);
}

// forward_mesh_reply calls forward_reply for a frame of any EtherType that is addressed to the load balancer.
static __always_inline int forward_mesh_reply(struct __sk_buff *skb, __u32 l3_off, __be16 type)
{
	if (type != ether_type(false) && type != ether_type(true))
		return TC_ACT_UNSPEC;
	int action = type == ether_type(true) ? mesh_reply6(skb, l3_off) : mesh_reply4(skb, l3_off);
	if (action != REDIRECT_IF_INTACT)
		return action;
	return has_valid_checksum(skb) ? TC_ACT_REDIRECT : TC_ACT_SHOT;
}
