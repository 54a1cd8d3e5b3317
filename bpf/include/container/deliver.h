/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Sends allowed packets on their way: to a container, another node, a client or the proxy. */
#pragma once

#include "track/conntrack.h"
#include "report/event.h"
#include "peer/overlay.h"
#include "packet/packet.h"
#include "policy/proxy.h"
#include "peer/sender.h"

/* Lets a packet continue to where the kernel sends it. */
static __always_inline enum result pass(struct __sk_buff *skb, enum direction direction)
{
	count(COUNTER_INDEX(REASON_FORWARDED, (__u32)direction), skb->len);
	return TC_ACT_OK;
}

/*
 * Sends an allowed packet to its destination. to is the other side; ifindex 0: it is on
 * another machine. It leaves RESULT_TO_NODE and RESULT_TO_CLIENT to judge_packet(), which has
 * more room on the stack.
 */
static __always_inline enum result deliver(struct __sk_buff *skb, const struct packet *p,
					   const struct config *cfg, const struct ct_side *to)
{
	struct ethernet *eth;

	if (p->direction == DIR_INGRESS)
		return pass(skb, DIR_INGRESS);
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_EGRESS), skb->len);
	if (slaves)
		return TC_ACT_OK; /* their master or the host's network stack routes it */
	if (side_is_tunnelled(to))
		return RESULT_TO_NODE;
	if (side_is_served(to))
		return RESULT_TO_CLIENT;
	if (to->by_host) {
		set_mark(skb, MARK_ADOPTED);
		skb->tc_classid = p->ifindex & 0xffff; /* for adopted_behind() */
	}
	if (!to->ifindex || to->by_host)
		return TC_ACT_OK; /* the host's network stack routes it */
	eth = packet_start(skb);
	if ((void *)(eth + 1) > packet_end(skb))
		return DROP_UNREACHABLE; /* parse() has read it */
	__builtin_memcpy(eth->dst, to->mac, 6);
	__builtin_memcpy(eth->src, cfg->gateway_mac, 6);
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), skb->len);
	return bpf_redirect_peer(to->ifindex, 0);
}

/* Handles a packet of a flow between this hook's container and the proxy. */
static __noinline enum result with_proxy(struct __sk_buff *skb, const struct packet *p,
					 const struct trace *t)
{
	if (p->direction == DIR_INGRESS) {
		if (!from_proxy(skb))
			return drop(skb, p, t, REASON_PROXY_BYPASSED);
		return pass(skb, DIR_INGRESS);
	}
	if (!to_proxy(skb, p, t->endpoint, t->flags))
		return drop(skb, p, t, REASON_PROXY_MISSING);
	return pass(skb, DIR_EGRESS);
}
