// Hints between the programs at the two ends of a transit veth. The first program has already looked up the frame's
// destination, and passes the result in the skb's control buffer, which bpf_redirect_peer preserves.
//
// A hint only saves work. During an upgrade, one of the programs may neither write nor read hints.

// The values are unlikely to be left in the control buffer by the kernel.
enum hint {
	HINT_NONE,
	HINT_TASK = 0x50ec7a01, // for to_task, with the task's bridge port
	HINT_NIC,               // for to_wire, with the Ethernet interface that reaches the node
	HINT_SOCKET,            // for to_task: the frame is for a socket of the ingress namespace
};

static __always_inline int cross_transit(struct __sk_buff *skb, __u32 transit, enum hint hint, __u32 ifindex)
{
	skb->cb[0] = hint;
	skb->cb[1] = ifindex;
	return bpf_redirect_peer(transit, 0);
}

// take_hint also removes the hint, because the frame may cross another transit veth later.
static __always_inline enum hint take_hint(struct __sk_buff *skb)
{
	enum hint hint = skb->cb[0];
	skb->cb[0] = HINT_NONE;
	return hint;
}

static __always_inline __u32 hinted_ifindex(struct __sk_buff *skb) { return skb->cb[1]; }
