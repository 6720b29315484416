// Which task gets a new connection to a published port. The programs choose from the same slots as the balancer in the ingress
// network's namespace, and by the same hash, so a client cannot tell who has chosen.

static __always_inline __u32 rotate(__u32 x, int bits) { return x << bits | x >> (32 - bits); }

// hash_client is the kernel's jhash of an address: Bob Jenkins's lookup3.
static __always_inline __u32 hash_client(const struct address *client, bool six)
{
	__u32 start = 0xdeadbeef + (six ? 16 : 4) + mesh_seed, w[3] = {start, start, start};
	if (six) {
		const int bits[] = {4, 6, 8, 16, 19, 4};
#pragma unroll
		for (int i = 0; i < 3; i++)
			w[i] += client->ip[i];
#pragma unroll
		for (int i = 0; i < 6; i++) {
			__u32 *x = &w[i % 3], *y = &w[(i + 1) % 3], *z = &w[(i + 2) % 3];
			*x = (*x - *z) ^ rotate(*z, bits[i]);
			*z += *y;
		}
	}
	w[0] += client->ip[3];
	const int bits[] = {14, 11, 25, 16, 4, 14, 24};
#pragma unroll
	for (int i = 0; i < 7; i++) {
		__u32 *x = &w[(i + 2) % 3], *y = &w[(i + 1) % 3];
		*x = (*x ^ *y) - rotate(*y, bits[i]);
	}
	return w[2];
}

static __always_inline struct published port_of(__u8 proto, __be16 number, bool six)
{
	return (struct published){.port = number, .proto = proto, .kind = six ? PUBLISHED6 : PUBLISHED4};
}

// frontend_of returns the key of a connection's frontend.
static __always_inline struct published frontend_of(const struct connection *c, bool six)
{
	struct published key = port_of(c->proto, c->outer.dest_port, six);
	key.number = (__u32)c->vrid << VRID_SHIFT;
	return key;
}

// A program cannot read the balancer's memory of sticky clients. So the programs leave a client's connection to the kernel, note
// which task answers, and repeat that choice for a short time. The next connection renews the balancer's memory.

// note_choice is for the first answer on a connection that the kernel has opened.
static __always_inline void note_choice(const struct connection *c, bool six)
{
	struct visitor key = {c->outer.source, frontend_of(c, six)};
	struct frontend *front = bpf_map_lookup_elem(&frontends, &key.at);
	if (!front || !front->sticky)
		return;
	struct choice choice = {c->inner.dest, bpf_ktime_get_coarse_ns()};
	bpf_map_update_elem(&choices, &key, &choice, BPF_ANY);
}

// repeat_choice returns the backend that the balancer has given the client within so many ms, if that still takes new
// connections.
static __always_inline struct backend *repeat_choice(struct published *at, const struct address *client, __u32 ms)
{
	struct visitor key = {*client, *at};
	struct choice *last = bpf_map_lookup_elem(&choices, &key);
	if (!last || bpf_ktime_get_coarse_ns() - last->made >= ms * (SECOND / 1000))
		return 0;
	at->number |= number_of(&last->task);
	struct backend *same = bpf_map_lookup_elem(&slots, at);
	return same && same_address(&same->address, &last->task) ? same : 0;
}

// pick returns the backend for a new connection, null if the programs know none.
static __always_inline struct backend *pick(const struct connection *c, bool six)
{
	const struct flow *f = &c->outer;
	struct published key = frontend_of(c, six);
	if (c->host_mode)
		key.kind = six ? IN_HOST_MODE6 : IN_HOST_MODE4;
	struct frontend *front = bpf_map_lookup_elem(&frontends, &key);
	__u32 count = front ? front->slots : 0;
	if (!count)
		return 0;
	if (front->sticky)
		return repeat_choice(&key, &f->source, front->sticky);
	if (front->hashed)
		key.number |= (__u64)hash_client(&f->source, six) * count >> 32;
	else
		key.number |= __sync_fetch_and_add(&front->turn, 1) % count;
	return bpf_map_lookup_elem(&slots, &key);
}

// is_unicast reports whether the kernel could take an address as that of a client. Its routes say the rest.
static __always_inline bool is_unicast(const struct address *a, bool six)
{
	__u8 first = bpf_ntohl(a->ip[six ? 0 : 3]) >> 24;
	return six ? first < 0xfe : first && first != 127 && first < 224;
}

// may_decide reports whether nothing of the host needs to see a new connection. flags are those of its published port.
static __always_inline bool may_decide(__u8 proto, const struct flow *f, __u8 flags, bool six)
{
	struct published at = port_of(proto, f->dest_port, six);
	at.number = NUMBERED | number_of(&f->dest);
	if (!(flags & DECIDES) && !(flags & BY_ADDRESS && bpf_map_lookup_elem(&ports, &at)))
		return false;
	return has_lease() && is_own(&f->dest) && is_unicast(&f->source, six) && !has_client(&kernel_opens, &f->source);
}
