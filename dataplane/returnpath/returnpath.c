//go:build ignore

// The programs at a task's link to the ingress network. They lead the answers to clients of published ports back through the
// node that the client entered by, and keep no table: the mark of each TCP socket says which node that is.
//
// from_entry marks a packet with the end of its sender's hardware address. The kernel gives a new connection the mark of its
// first packet (tcp_fwmark_accept), and each answer the mark of its socket. to_entry writes it into the answer's destination.
//
// A client may use one port towards two nodes that choose the same task. So each connection has several ports by which the task
// may know its client: the client's own, and others that follow from that and the mark. A packet gets the first port whose
// socket has its mark, and a new connection the first that has no socket.
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>
#include <stdbool.h>
#include <stddef.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "GPL";

#define NEXT (-1) // the kernel goes on with the frame
#define DROP 2

// The bits of a mark. dataplane/netfilter has all marks.
#define REPLY 0x50ea0000
#define REPLY_MASK 0xf0ff0000
#define CHOICE_SHIFT 24 // four bits: which of its ports the connection has
#define CHOICES 16
#define ENTRY 0xffff  // the last two bytes of the entry node's hardware address, as they are in memory
#define DIRECT_RETURN_BIT 0x0080 // in ENTRY: the task's node may reply directly. Only some frames may have it

// These are the parts of the kernel's structures that are read here. The loader finds out where they are.
#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct inet_request_sock {
	__u32 ir_mark;
};

struct inet_timewait_sock {
	__u32 tw_mark;
};

#pragma clang attribute pop

// port_for returns the port by which the task knows a client on a connection with a mark, or the reverse. Linux gives its
// clients ports of the upper half, so the others are in the lower one.
static __always_inline __be16 port_for(__be16 port, __u32 mark)
{
	if (!(mark >> CHOICE_SHIFT & (CHOICES - 1)))
		return port;
	return port ^ bpf_htons(0x8000 | (mark & ~DIRECT_RETURN_BIT) * 0x9e3779b1 >> 17); // 2^32 divided by the golden ratio
}

// mark_of_small returns the mark of what stands for a socket while its connection is opened, or after its end. The helper that
// would give the pointer its type refuses connections to listeners of MPTCP, so the pointer is read as a number.
static __always_inline __u32 mark_of_small(struct bpf_sock *sk, __u32 state)
{
	void *at = 0;
	__u32 mark = 0;
	bpf_probe_read_kernel(&at, sizeof(at), &sk);
	if (state == BPF_TCP_TIME_WAIT)
		bpf_probe_read_kernel(&mark, sizeof(mark), &((struct inet_timewait_sock *)at)->tw_mark);
	else
		bpf_probe_read_kernel(&mark, sizeof(mark), &((struct inet_request_sock *)at)->ir_mark);
	return mark;
}

#define NO_SOCKET 1 // is no mark of replies

// mark_of returns the mark of the connection's socket. It is not static, and neither is choose, so that the verifier checks each
// once: that of Linux 6.1 gives up on all their paths together.
__noinline __u32 mark_of(struct __sk_buff *skb, struct bpf_sock_tuple *tuple, int six)
{
	if (!tuple)
		return 0;
	struct bpf_sock *sk = bpf_skc_lookup_tcp(skb, tuple, six ? sizeof(tuple->ipv6) : sizeof(tuple->ipv4), BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return NO_SOCKET;
	__u32 mark = NO_SOCKET, state = sk->state;
	if (state == BPF_TCP_NEW_SYN_RECV || state == BPF_TCP_TIME_WAIT) {
		mark = mark_of_small(sk, state);
	} else if (state != BPF_TCP_LISTEN) {
		struct bpf_sock *open = bpf_sk_fullsock(sk);
		mark = open ? open->mark : 0;
	}
	bpf_sk_release(sk);
	return mark;
}

#define FIRST_USER_PORT 1024

// choose returns the mark of a client's connection, 0 if other connections have all its ports. A packet without a socket gets
// the first free port, so the answer to a SYN cookie finds the port of its SYN. A SYN does not look beyond the second free one:
// that would be worth its time only for a repeated SYN whose two rivals have both just gone.
__noinline __u32 choose(struct __sk_buff *skb, struct bpf_sock_tuple *tuple, int syn, int six)
{
	if (!tuple)
		return 0;
	__be16 *at = six ? &tuple->ipv6.sport : &tuple->ipv4.sport, own = *at;
	__u32 free = 0, base = skb->mark;
	for (__u32 choice = 0; choice < CHOICES; choice++) {
		__u32 mark = base | choice << CHOICE_SHIFT;
		*at = port_for(own, mark);
		if (choice && bpf_ntohs(*at) < FIRST_USER_PORT)
			continue;
		__u32 found = mark_of(skb, tuple, six);
		if (!((found ^ mark) & ~DIRECT_RETURN_BIT))
			return mark;
		if (found == NO_SOCKET && free && syn)
			break;
		if (found == NO_SOCKET && !free)
			free = mark;
	}
	return free;
}

// packet is what the programs need of an IP header.
struct packet {
	union {
		struct iphdr ip4;
		struct ipv6hdr ip6;
	};
	__u32 payload; // its offset in the frame
	__u8 proto;    // 0 in fragments other than the first
};

enum { FRAGMENT = 44, ICMP6 = 58 }; // headers of IPv6

static __always_inline bool read_packet(struct __sk_buff *skb, __u32 at, struct packet *p, bool six)
{
	if (bpf_skb_load_bytes(skb, at, p, six ? sizeof(p->ip6) : sizeof(p->ip4)))
		return false;
	if (!six) {
		p->payload = at + 4 * p->ip4.ihl;
		p->proto = p->ip4.frag_off & bpf_htons(0x1fff) ? 0 : p->ip4.protocol;
		return true;
	}
	p->payload = at + sizeof(p->ip6);
	p->proto = p->ip6.nexthdr;
	if (p->proto != FRAGMENT)
		return true;
	__u8 fragment[8];
	if (bpf_skb_load_bytes(skb, p->payload, fragment, sizeof(fragment)))
		return false;
	p->payload += sizeof(fragment);
	p->proto = fragment[2] || fragment[3] >> 3 ? 0 : fragment[0];
	return true;
}

// icmp_type returns the type of a control message, -1 for other packets.
static __always_inline int icmp_type(struct __sk_buff *skb, const struct packet *p, bool six)
{
	__u8 type;
	return p->proto != (six ? ICMP6 : IPPROTO_ICMP) || bpf_skb_load_bytes(skb, p->payload, &type, 1) ? -1 : type;
}

// is_error reports whether a control message quotes a packet (RFC 792, RFC 4443).
static __always_inline bool is_error(int type, bool six)
{
	return six ? type >= 0 && type < 128 : type == 3 || type == 11 || type == 12;
}

#define ICMP_CHECK 2 // offsets in a control message
#define ICMP_QUOTE 8

// change_port gives the port at an offset that which the mark says, and corrects the checksum at another one.
static __always_inline int change_port(struct __sk_buff *skb, __u32 at, __u32 check)
{
	__be16 before, after;
	if (bpf_skb_load_bytes(skb, at, &before, sizeof(before)))
		return DROP;
	after = port_for(before, skb->mark);
	if (bpf_l4_csum_replace(skb, check, before, after, sizeof(after)) || bpf_skb_store_bytes(skb, at, &after, sizeof(after), 0))
		return DROP;
	return NEXT;
}

// receive gives a client's segment the port of its connection. So it does for the task's own segment that a router quotes in
// an error, such as "fragmentation needed".
static __always_inline int receive(struct __sk_buff *skb, bool six)
{
	struct packet p;
	if (!read_packet(skb, ETH_HLEN, &p, six))
		return NEXT;
	__u32 outer = p.payload;
	bool quoted = is_error(icmp_type(skb, &p, six), six);
	if ((quoted && !read_packet(skb, outer + ICMP_QUOTE, &p, six)) || p.proto != IPPROTO_TCP)
		return NEXT;
	struct tcphdr tcp = {};
	if (quoted ? bpf_skb_load_bytes(skb, p.payload, &tcp, offsetof(struct tcphdr, seq))
		   : bpf_skb_load_bytes(skb, p.payload, &tcp, offsetof(struct tcphdr, window)))
		return NEXT;
	struct bpf_sock_tuple tuple = {};
	if (six && quoted) {
		__builtin_memcpy(tuple.ipv6.saddr, &p.ip6.daddr, sizeof(tuple.ipv6.saddr));
		__builtin_memcpy(tuple.ipv6.daddr, &p.ip6.saddr, sizeof(tuple.ipv6.daddr));
	} else if (six) {
		__builtin_memcpy(tuple.ipv6.saddr, &p.ip6.saddr, sizeof(tuple.ipv6.saddr));
		__builtin_memcpy(tuple.ipv6.daddr, &p.ip6.daddr, sizeof(tuple.ipv6.daddr));
	} else {
		tuple.ipv4.saddr = quoted ? p.ip4.daddr : p.ip4.saddr;
		tuple.ipv4.daddr = quoted ? p.ip4.saddr : p.ip4.daddr;
	}
	*(six ? &tuple.ipv6.sport : &tuple.ipv4.sport) = quoted ? tcp.dest : tcp.source;
	*(six ? &tuple.ipv6.dport : &tuple.ipv4.dport) = quoted ? tcp.source : tcp.dest;
	__u32 mark = choose(skb, &tuple, tcp.syn, six);
	if (!mark || mark == skb->mark)
		return mark ? NEXT : DROP;
	skb->mark = mark;
	if (quoted)
		return change_port(skb, p.payload + offsetof(struct tcphdr, dest), outer + ICMP_CHECK);
	return change_port(skb, p.payload + offsetof(struct tcphdr, source), p.payload + offsetof(struct tcphdr, check));
}

SEC("tc") int from_entry(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return NEXT;
	skb->mark = REPLY | *(__u16 *)&eth->h_source[4];
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return receive(skb, false);
	return skb->protocol == bpf_htons(ETH_P_IPV6) ? receive(skb, true) : NEXT;
}

#define ARP_OPERATION (ETH_HLEN + 6)
#define ARP_REPLY 2
#define NEIGHBOR_ADVERTISEMENT 136

// answers_neighbor reports whether a frame tells a neighbour the task's hardware address.
static __always_inline bool answers_neighbor(struct __sk_buff *skb)
{
	__be16 operation;
	if (skb->protocol == bpf_htons(ETH_P_ARP))
		return !bpf_skb_load_bytes(skb, ARP_OPERATION, &operation, sizeof(operation)) && operation == bpf_htons(ARP_REPLY);
	struct packet p;
	return skb->protocol == bpf_htons(ETH_P_IPV6) && read_packet(skb, ETH_HLEN, &p, true) &&
	       icmp_type(skb, &p, true) == NEIGHBOR_ADVERTISEMENT;
}

// to_entry drops what is no answer: tasks do not reach each other over the ingress network.
SEC("tc") int to_entry(struct __sk_buff *skb)
{
	__u32 mark = skb->mark;
	if ((mark & REPLY_MASK) != REPLY)
		return answers_neighbor(skb) ? NEXT : DROP;
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	*(__u16 *)&eth->h_dest[4] = mark & ENTRY;
	if ((mark & ~ENTRY) == REPLY)
		return NEXT;
	struct packet p;
	if (!read_packet(skb, ETH_HLEN, &p, skb->protocol == bpf_htons(ETH_P_IPV6)) || p.proto != IPPROTO_TCP)
		return NEXT;
	return change_port(skb, p.payload + offsetof(struct tcphdr, dest), p.payload + offsetof(struct tcphdr, check));
}
