// to_task is at a network's end of the shortcut. It delivers frames to tasks and to the balancer. Frames for other
// nodes that the host's programs could not send go through the bridge to the VXLAN device.

#ifndef FASTPATH_TO_TASK_H
#define FASTPATH_TO_TASK_H

SEC("tc") int to_task(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	struct destination *to = find(vni, eth->h_dest);
	if (!to)
		return DROP;
	if (to->vtep)
		return bpf_redirect(bridge, 0);
	if (to->port)
		return bpf_redirect_peer(to->port, 0);
	skb->mark = RETURNED;
	return bpf_redirect(bridge, BPF_F_INGRESS);
}

#endif
