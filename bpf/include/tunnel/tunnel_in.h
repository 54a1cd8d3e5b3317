/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The program for packets that arrive at the VXLAN device. It accepts packets only from nodes, and
 * from each node only those with its own addresses. The next packet of a flow goes directly into
 * its container. Other packets go to the hook before the container, which judges them like packets
 * from the host.
 */
#pragma once

#include "tunnel/direct_device.h"
#include "tunnel/tunnel.h"

static __always_inline enum result enter_from_tunnel(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	const struct config *cfg = config_get();
	struct ct_value *ct = 0;
	union addr machine;
	enum parsed parsed;
	enum reason reason;
	enum result result;
	__u32 src;
	int vni;

	if (!cfg)
		return DROP_UNREACHABLE;
	if ((skb->mark & MARK_MASK) == MARK_TO_PROXY)
		return TC_ACT_OK; /* it comes from return_to_host() */
	parsed = parse_plain(skb, &p);
	if (is_refused(parsed))
		return drop_at_tunnel(skb, &p, why_refused(parsed));
	if (parsed == PARSED_RARE)
		keep_arrival(skb);
	if (comes_again(skb)) /* from order_at_tunnel() */
		return enter_slowly(skb, &p, false, true);
	vni = machine_of(skb, &machine);
	if (vni < 0 || (is_direct_vni(vni) && !is_direct_machine(&machine)))
		return drop_at_tunnel(skb, &p, REASON_TUNNEL_STRANGER);
	if (is_direct_vni(vni) && vni >= VNI_QUESTION)
		return parsed == PARSED_FLOW ? enter_search(skb, &p, vni, &machine) :
					       drop_at_tunnel(skb, &p, REASON_MALFORMED);
	if (is_direct_vni(vni))
		return enter_direct(skb, &p, vni, &machine);
	clamp_mss(skb, &p);
	result = vni == VNI_SEALED ? enter_sealed(skb, &p, &machine) : TC_ACT_UNSPEC;
	if (result != TC_ACT_UNSPEC)
		return result;
	if (parsed == PARSED_FLOW && (skb->mark & MARK_MASK) == MARK_CLIENT)
		note_client(skb, &p, &machine);
	src = ct_src_side(&p);
	if (parsed == PARSED_FLOW)
		ct = flow_of(&p);
	if (ct && !slaves && is_established(&p, ct, src, &machine)) {
		if (skb->gso_size)
			remember_device(&ct->side[src & 1]);
		result = enter_flow(skb, &p, cfg, ct, src);
		if (result != TC_ACT_UNSPEC)
			return result;
	}
	reason = check_machine(&p, &machine);
	if (reason)
		return drop_at_tunnel(skb, &p, reason);
	if ((skb->mark & MARK_MASK) == MARK_NAMED || is_forwarded(skb)) {
		result = enter_named(skb, &p, parsed == PARSED_RARE);
		if (result != TC_ACT_UNSPEC)
			return result;
	}
	/*
	 * Flows that the host's network stack has translated must go through it: leave_by_tunnel()
	 * has made an entry without interfaces for them.
	 */
	return enter_slowly(skb, &p, ct && !ct->side[(src ^ 1) & 1].ifindex, parsed == PARSED_RARE);
}
