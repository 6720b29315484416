// Published ports: how open connections of clients get past the host's stack and the ingress network's. The first packets
// of a connection take the way through both, which decide what becomes of it and remember that. A packet that follows is
// translated here as they would, and goes straight to its task or back to its client.

#include "conntrack.h"

// server is a task's port, with the port of the ingress network's namespace that the balancer sent there.
struct server {
	__u32 ip4;
	__u16 port;
	__u16 entry;
	__u8 proto;
	__u8 pad[3];
};

// traffic is what passed the balancer here, from clients and to them. Bytes include the IP headers.
struct traffic {
	__u64 packets[2];
	__u64 bytes[2];
};

const struct server *described_server __attribute__((unused));
const struct traffic *described_traffic __attribute__((unused));

struct {
	__uint(type, BPF_MAP_TYPE_LRU_PERCPU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct server);
	__type(value, struct traffic);
} carried SEC(".maps");

// count adds a packet of so many bytes to what a server's connections have had.
static __always_inline void count(struct flow *server, __u16 entry, enum side from, __u32 bytes)
{
	struct server key = {.ip4 = server->tuple.ipv4.daddr, .port = server->tuple.ipv4.dport, .entry = entry,
			     .proto = server->proto};
	if (from == SERVER) {
		key.ip4 = server->tuple.ipv4.saddr;
		key.port = server->tuple.ipv4.sport;
	}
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

static __always_inline bool is_mesh(const __u8 *mac)
{
	__u8 own[ETH_ALEN];
#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++)
		own[i] = mesh_mac[i];
	return mesh_vni && same_mac(mac, own);
}

static __always_inline bool leads_to_clients(__u32 link)
{
	return mesh_vni && (link == mesh_links[0] || link == mesh_links[1] || link == mesh_links[2] || link == mesh_links[3]);
}

// may_pass reports whether no rule of the host could match packets between a published port and the port of a client.
static __always_inline bool may_pass(__u8 proto, __u16 port, __u16 client)
{
	struct published key = {.port = port, .proto = proto};
	__u8 *who = bpf_map_lookup_elem(&ports, &key);
	if (!who || *who != BY_CLIENT)
		return who;
	key.port = client;
	key.client = 1;
	return !bpf_map_lookup_elem(&ports, &key);
}

// is_published reports whether a packet to the host is for a published port and may pass. The ports of TCP and UDP are at
// the same place.
static __always_inline bool is_published(const struct outer *h)
{
	return h->ip.ihl == 5 && may_pass(h->ip.protocol, h->udp.dest, h->udp.source);
}

// leaves returns the link by which the answer to a client leaves, and finds its next hop. It returns 0 if no clients come
// by that link.
static __always_inline __u32 leaves(struct __sk_buff *skb, struct flow *client, struct bpf_redir_neigh *via)
{
	struct bpf_fib_lookup by = {.family = 2 /* AF_INET */, .l4_protocol = client->proto, .ifindex = skb->ifindex,
				    .ipv4_src = client->tuple.ipv4.saddr, .ipv4_dst = client->tuple.ipv4.daddr};
	long found = bpf_fib_lookup(skb, &by, sizeof(by), 0);
	via->nh_family = by.family; // of the next hop, which may have an address of the other one
	__builtin_memcpy(via->ipv6_nh, by.ipv6_dst, sizeof(via->ipv6_nh));
	bool known = found == BPF_FIB_LKUP_RET_SUCCESS || found == BPF_FIB_LKUP_RET_NO_NEIGH;
	return known && leads_to_clients(by.ifindex) ? by.ifindex : 0;
}

#define HOPS 2 // the host and the ingress network's namespace each count one

// follow translates an open connection's packet as the host and the balancer do, in the order in which it would pass them.
// It returns false if the kernel must handle the packet, and otherwise the connection, which the caller must release.
// entry is the port at which the balancer accepts the connection.
static __always_inline bool follow(struct __sk_buff *skb, struct flow *f, enum side from, struct tracked *c, __u16 *entry)
{
	struct nf_conn *first = look(skb, f, from, from == CLIENT ? OWN : mesh_namespace);
	if (!first)
		return false;
	*entry = from == CLIENT ? f->tuple.ipv4.dport : f->tuple.ipv4.sport;
	struct nf_conn *second = look(skb, f, from, from == CLIENT ? mesh_namespace : OWN);
	if (!second) {
		bpf_ct_release(first);
		return false;
	}
	c->host = from == CLIENT ? first : second;
	c->mesh = from == CLIENT ? second : first;
	return true;
}

// read_flow reads the packet whose IP header is at an offset. It returns false if only the kernel can handle the packet:
// fragments, those with options, and answers to those that open a connection.
static __always_inline bool read_flow(struct __sk_buff *skb, __u32 at, enum side from, struct flow *f)
{
	struct iphdr *ip = headers(skb, at + sizeof(struct iphdr) + sizeof(struct udphdr));
	if (!ip)
		return false;
	ip = (void *)ip + at;
	if (ip->ihl != 5 || ip->frag_off & bpf_htons(0x3fff) || ip->ttl <= HOPS)
		return false;
	struct udphdr *l4 = (void *)(ip + 1);
	f->opens = f->closes = 0;
	f->proto = ip->protocol;
	f->tuple.ipv4.saddr = ip->saddr;
	f->tuple.ipv4.daddr = ip->daddr;
	f->tuple.ipv4.sport = l4->source;
	f->tuple.ipv4.dport = l4->dest;
	if (f->proto == IPPROTO_UDP)
		return true;
	struct tcphdr *tcp = headers(skb, at + sizeof(struct iphdr) + sizeof(struct tcphdr));
	if (f->proto != IPPROTO_TCP || !tcp)
		return false;
	tcp = (void *)tcp + at + sizeof(struct iphdr);
	f->opens = tcp->syn;
	f->closes = tcp->rst ? 3 : tcp->fin << from;
	return !tcp->syn || !tcp->ack;
}

// translate gives the packet whose IP header is at an offset the addresses and ports of another flow.
static __always_inline bool translate(struct __sk_buff *skb, __u32 at, struct flow *from, struct flow *to)
{
	__u32 l4 = at + sizeof(struct iphdr);
	__u32 sum = l4 + (from->proto == IPPROTO_TCP ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
	__u64 zero = from->proto == IPPROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0; // UDP may have no checksum
	__u32 *before = &from->tuple.ipv4.saddr, *after = &to->tuple.ipv4.saddr;
	__s64 diff = bpf_csum_diff(before, 8, after, 8, 0);
	if (bpf_l4_csum_replace(skb, sum, 0, diff, BPF_F_PSEUDO_HDR | zero))
		return false;
	if (before[2] != after[2]) { // the ports
		diff = bpf_csum_diff(before + 2, 4, after + 2, 4, 0);
		if (bpf_l4_csum_replace(skb, sum, 0, diff, zero) || bpf_skb_store_bytes(skb, l4, after + 2, 4, 0))
			return false;
	}
	struct iphdr *ip = (void *)(long)skb->data + at;
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return false;
	ip->saddr = to->tuple.ipv4.saddr;
	ip->daddr = to->tuple.ipv4.daddr;
	ip->ttl -= HOPS;
	ip->check = 0;
	ip->check = checksum(ip);
	return true;
}

// enter sends a client's packet to the task that the balancer has chosen for the connection.
static __always_inline int enter(struct __sk_buff *skb)
{
	struct flow sent, task;
	if (!read_flow(skb, ETH_HLEN, CLIENT, &sent) || !fits(skb))
		return NEXT;
	task = sent;
	struct tracked c;
	__u16 entry;
	if (!follow(skb, &task, CLIENT, &c, &entry))
		return NEXT;
	struct ethhdr eth = {.h_proto = bpf_htons(ETH_P_IP), .h_dest = {0x02, 0x42}}; // node/plan makes them of addresses
	__builtin_memcpy(eth.h_dest + 2, &task.tuple.ipv4.daddr, sizeof(__u32));
#pragma unroll
	for (int i = 0; i < ETH_ALEN; i++)
		eth.h_source[i] = mesh_mac[i];
	struct destination *to = find(mesh_vni, eth.h_dest);
	__u32 vtep = to ? to->vtep : 0, by = to && to->port ? to->shortcut : 0, bytes = skb->len - ETH_HLEN;
	struct host *node = vtep ? bpf_map_lookup_elem(&hosts, &vtep) : 0;
	bool known = both_ways(c, CLIENT, node || by) && remember(c, &task);
	release(c);
	if (!known)
		return NEXT;
	if (!node) {
		if (!translate(skb, ETH_HLEN, &sent, &task) || bpf_skb_store_bytes(skb, 0, &eth, sizeof(eth), 0))
			return DROP;
		count(&task, entry, CLIENT, bytes);
		return bpf_redirect_peer(by, 0);
	}
	struct ethhdr *frame = (void *)(long)skb->data;
	if ((void *)(frame + 1) > (void *)(long)skb->data_end ||
	    !wrap(skb, eth, vtep, mesh_vni, congestion(frame, (void *)(long)skb->data_end)))
		return NEXT;
	if (!translate(skb, sizeof(struct outer), &sent, &task))
		return DROP;
	count(&task, entry, CLIENT, bytes);
	return route(skb, vtep, node);
}

// answer sends a task's packet to the client. The packet's IP header is at an offset, behind VXLAN headers or none.
static __always_inline int answer(struct __sk_buff *skb, __u32 at)
{
	struct flow sent, client;
	if (!read_flow(skb, at, SERVER, &sent))
		return NEXT;
	client = sent;
	struct tracked c;
	__u16 entry;
	struct bpf_redir_neigh via = {};
	if (!follow(skb, &client, SERVER, &c, &entry))
		return NEXT;
	__u32 link = leaves(skb, &client, &via);
	bool known = may_pass(client.proto, client.tuple.ipv4.sport, client.tuple.ipv4.dport) &&
		     both_ways(c, SERVER, link) && remember(c, &client);
	release(c);
	if (!known)
		return NEXT;
	if (at > ETH_HLEN) {
		if (bpf_skb_adjust_room(skb, -(__s32)ROOM, BPF_ADJ_ROOM_MAC,
					BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET))
			return NEXT;
		bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC);
	}
	if (!translate(skb, ETH_HLEN, &sent, &client))
		return DROP;
	count(&sent, entry, SERVER, skb->len - ETH_HLEN);
	return bpf_redirect_neigh(link, &via, sizeof(via), 0);
}
