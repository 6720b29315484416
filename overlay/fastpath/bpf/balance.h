// Backend selection for new connections to published ports. eBPF uses the same slots and the same hash as the kernel's
// load balancer in the ingress namespace, so a client cannot tell which of them made the selection.

static __always_inline __u32 rol32(__u32 x, int bits) { return x << bits | x >> (32 - bits); }

// jhash_addr is the kernel's jhash (Bob Jenkins's lookup3) of an address.
static __always_inline __u32 jhash_addr(const struct address *client, bool ipv6)
{
	__u32 start = 0xdeadbeef + (ipv6 ? 16 : 4) + cfg_hash_seed, w[3] = {start, start, start};
	if (ipv6) {
		const int bits[] = {4, 6, 8, 16, 19, 4};
#pragma unroll
		for (int i = 0; i < 3; i++)
			w[i] += client->ip[i];
#pragma unroll
		for (int i = 0; i < 6; i++) {
			__u32 *x = &w[i % 3], *y = &w[(i + 1) % 3], *z = &w[(i + 2) % 3];
			*x = (*x - *z) ^ rol32(*z, bits[i]);
			*z += *y;
		}
	}
	w[0] += client->ip[3];
	const int bits[] = {14, 11, 25, 16, 4, 14, 24};
#pragma unroll
	for (int i = 0; i < 7; i++) {
		__u32 *x = &w[(i + 2) % 3], *y = &w[(i + 1) % 3];
		*x = (*x ^ *y) - rol32(*y, bits[i]);
	}
	return w[2];
}

static __always_inline struct port_key published_key(__u8 proto, __be16 port, bool ipv6)
{
	return (struct port_key){.port = port, .proto = proto,
				 .kind = ipv6 ? PORT_KIND_PUBLISHED6 : PORT_KIND_PUBLISHED4};
}

static __always_inline struct port_key frontend_key(const struct connection *c, bool ipv6)
{
	struct port_key key = published_key(c->proto, c->pre_nat.dest_port, ipv6);
	key.id = (__u32)c->vrid << PORT_KEY_VRID_SHIFT;
	return key;
}

// eBPF cannot read the session affinity table of the kernel's load balancer. A client's first connection therefore uses
// the slow path. eBPF records which backend replies, and reuses that backend for a short time. The next connection
// after that time uses the slow path again, which refreshes the kernel's table.

// record_affinity is called for the first reply on a connection that the slow path has set up.
static __always_inline void record_affinity(const struct connection *c, bool ipv6)
{
	struct affinity_key key = {c->pre_nat.source, frontend_key(c, ipv6)};
	struct frontend *frontend = bpf_map_lookup_elem(&frontends, &key.frontend);
	if (!frontend || !frontend->affinity_ms)
		return;
	struct affinity affinity = {c->post_nat.dest, bpf_ktime_get_coarse_ns()};
	bpf_map_update_elem(&choices, &key, &affinity, BPF_ANY);
}

// lookup_affinity returns the backend that the kernel selected for the client in the last max_age_ms, if that backend
// still accepts new connections. It changes key from the frontend's key to the slot's key.
static __always_inline struct backend *lookup_affinity(struct port_key *key, const struct address *client,
						       __u32 max_age_ms)
{
	struct affinity_key client_key = {*client, *key};
	struct affinity *last = bpf_map_lookup_elem(&choices, &client_key);
	if (!last || bpf_ktime_get_coarse_ns() - last->selected_ns >= max_age_ms * (NSEC_PER_SEC / 1000))
		return NULL;
	key->id |= addr_id(&last->backend);
	struct backend *backend = bpf_map_lookup_elem(&slots, key);
	return backend && same_address(&backend->address, &last->backend) ? backend : NULL;
}

// select_backend returns the backend for a new connection, or NULL if the slow path must select it.
static __always_inline struct backend *select_backend(const struct connection *c, bool ipv6)
{
	const struct flow *f = &c->pre_nat;
	struct port_key key = frontend_key(c, ipv6);
	if (c->host_mode)
		key.kind = ipv6 ? PORT_KIND_HOST_MODE6 : PORT_KIND_HOST_MODE4;
	struct frontend *frontend = bpf_map_lookup_elem(&frontends, &key);
	__u32 count = frontend ? frontend->slot_count : 0;
	if (!count)
		return NULL;
	if (frontend->affinity_ms)
		return lookup_affinity(&key, &f->source, frontend->affinity_ms);
	if (frontend->source_hash)
		key.id |= (__u64)jhash_addr(&f->source, ipv6) * count >> 32;
	else
		key.id |= __sync_fetch_and_add(&frontend->next_slot, 1) % count;
	return bpf_map_lookup_elem(&slots, &key);
}
