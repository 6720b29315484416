// A cache of forwarding decisions for the open connections to published ports. A conntrack lookup is the most expensive
// step after encapsulation, so a busy connection repeats it only every DECISION_NS in each direction.
//
// Conntrack remains the only connection table. Each CPU has its own cache, and a decision is invalid after any of these
// events:
//
//	- shoald writes the lease. It does that after each change of the maps or the load balancers.
//	- A SYN arrives, because a client may reuse its port for a connection to another backend.
//	- DECISION_NS has passed. The next packet refreshes the conntrack timeouts, and notices external changes.

#define DECISION_NS (100 * NSEC_PER_SEC / 1000)
#define DECISION_BITS 9

// backend_path describes how frames reach a backend.
struct backend_path {
	struct ethernet eth;
	struct fdb_entry to;
};

struct decision {
	__u64 version; // see current_version
	__u64 expires_ns;
	struct connection c;
	struct backend_path path; // only for DIR_ORIGINAL
};

// The lowest bit of the index is the direction.
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << DECISION_BITS);
	__type(key, __u32);
	__type(value, struct decision);
} decisions SEC(".maps");

// syn_counts contains the number of SYNs for each index of decisions. All CPUs share it.
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1 << DECISION_BITS);
	__type(key, __u32);
	__type(value, __u64);
} syn_counts SEC(".maps");

static __always_inline __u32 decision_index(const struct flow *f, enum ct_dir dir)
{
	__u32 hash = f->source.ip[3] + f->dest.ip[3] + bpf_ntohs(f->source_port) + bpf_ntohs(f->dest_port);
	return (hash * 0x9e3779b1 >> (32 - DECISION_BITS) & ~1) | dir;
}

// current_version returns the version that a valid decision has, or 0 without a lease. Both of its terms only grow.
static __always_inline __u64 current_version(__u32 *index, bool count_syn)
{
	__u32 zero = 0;
	__u64 *syns = bpf_map_lookup_elem(&syn_counts, index), *lease_ns = bpf_map_lookup_elem(&lease, &zero);
	if (!syns || !lease_ns)
		return 0;
	if (count_syn)
		__sync_fetch_and_add(syns, 1);
	return *lease_ns ? *lease_ns + *syns : 0;
}

// find_decision returns the valid decision for a packet, or NULL. It changes nothing, because it also sees the packets
// for the host's own ports.
static __always_inline struct decision *find_decision(const struct packet *p, enum ct_dir dir)
{
	if (p->tcp_flags & (SYN | FIN | RST))
		return NULL;
	const struct flow *f = &p->flow;
	__u32 index = decision_index(f, dir);
	struct decision *d = bpf_map_lookup_elem(&decisions, &index);
	if (!d || d->c.proto != p->proto ||
	    !(dir == DIR_ORIGINAL ? same_flow(f, &d->c.pre_nat) : is_reverse(f, &d->c.post_nat)))
		return NULL;
	return d->version == current_version(&index, false) && bpf_ktime_get_coarse_ns() < d->expires_ns ? d : NULL;
}

// prepare_decision returns the cache entry for store_decision, or NULL if the packet cannot store a decision. It must
// precede the conntrack lookup, so that a concurrent change takes effect.
static __always_inline struct decision *prepare_decision(const struct packet *p, enum ct_dir dir)
{
	__u32 index = decision_index(&p->flow, dir);
	__u64 version = current_version(&index, p->tcp_flags & SYN);
	if (!version || p->tcp_flags & (SYN | FIN | RST))
		return NULL;
	struct decision *d = bpf_map_lookup_elem(&decisions, &index);
	if (d) {
		d->version = version;
		d->expires_ns = 0;
	}
	return d;
}

// ct_is_settled reports whether ordinary packets of a connection change its conntrack entries only when their timeouts
// need a refresh.
static __always_inline bool ct_is_settled(struct nf_conn *ct, __u8 proto)
{
	return (ct->mark & (MARK_FAST_PATH_BOTH | MARK_CLOSED_BOTH)) == MARK_FAST_PATH_BOTH &&
	       ct->status & (proto == IPPROTO_TCP ? IPS_ASSURED : IPS_SEEN_REPLY);
}

static __always_inline void store_decision(struct decision *d, const struct connection *c)
{
	d->c = *c;
	d->expires_ns = bpf_ktime_get_coarse_ns() + DECISION_NS;
}
