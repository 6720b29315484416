// from_bridge is at the bridge of the ingress network, where the balancer receives. It passes on to the host's programs the
// answers that other programs have left to the bridge or the VXLAN device, and those of a task that has no program yet. The
// kernel could not translate them while their connection is UNSEEN.

#define RETURNED 0x50ec0000 // the mark of frames that the host's programs have seen. dataplane/netfilter has all marks

SEC("tc") int from_bridge(struct __sk_buff *skb)
{
	if (skb->mark == RETURNED) {
		skb->mark = 0;
		return NEXT;
	}
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end || skb->vlan_present ||
	    (eth->h_proto != ether_type(false) && eth->h_proto != ether_type(true)))
		return NEXT;
	struct destination *to = find(vni, eth->h_dest);
	return to && !to->vtep && !to->port ? bpf_redirect_peer(shortcut, 0) : NEXT;
}
