/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Packets from outside for the address of a service, for which enter() has found no service. The
 * host would forward them, and the router would send them back.
 */
#pragma once

#include "uplink/balancer.h"
#include "uplink/l2.h"
#include "uplink/ping.h"
#include "nat/service_ips.h"

#define HOP_PROHIBITED 3 /* from bpf_fib_lookup; 1 is a blackhole route, 2 an unreachable one */

static __noinline const struct frontend_value *service_at(const struct packet *p)
{
	struct frontend_key key = { .port = p->dst_port, .protocol = p->protocol };

	key.scope = SCOPE_OUTSIDE;
	__builtin_memcpy(key.addr, p->dst.b, 16);
	return bpf_map_lookup_elem(&frontends, &key);
}

/*
 * Reports whether the host's routes discard p, or lead back: to the neighbour that has sent it, or
 * to the next hop towards its source. A router with a virtual address sends from another MAC.
 */
static __noinline bool leads_nowhere(struct __sk_buff *skb, const struct packet *p)
{
	const struct hop *hop = hop_to(skb, &p->dst);
	__u32 ifindex;
	__be32 via;

	if (!hop)
		return false;
	if (!has_route(hop->err))
		return hop->err > 0 && hop->err <= HOP_PROHIBITED;
	ifindex = hop->ifindex;
	via = hop->via;
	if (ip_offset(p) == ETH_LEN && hop_back(skb, &p->dst, TRIES_FEW, true))
		return true;
	hop = hop_to(skb, &p->src);
	return hop && has_route(hop->err) && hop->ifindex == ifindex && hop->via == via;
}

/* Reports whether p is here only because of a service. Global, so verified only once. */
__noinline bool is_stranded(struct __sk_buff *skb, const struct packet *p)
{
	const __u8 *use;
	union addr to;

	if (!p)
		return false;
	if (l2_may_own(&p->dst) && l2_would_loop(p))
		return !is_host_flow(p);
	to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */
	use = bpf_map_lookup_elem(&service_ips, &to);
	if (!use || *use == ADDRESS_OWN || bpf_map_lookup_elem(&node_addresses, &to) ||
	    is_host_flow(p))
		return false;
	return *use == ADDRESS_EXCLUSIVE || service_at(p) || leads_nowhere(skb, p);
}

/* Returns the frontend with direct server return for which p is, unless the host has its flow. */
static __noinline const struct frontend_value *direct_frontend(struct __sk_buff *skb,
							       const struct packet *p)
{
	const struct service_config *services = service_config_get();
	struct frontend_key key = { .port = p->dst_port,
				    .protocol = p->protocol,
				    .scope = SCOPE_OUTSIDE };
	const struct frontend_value *f;
	const __u8 *use;

	__builtin_memcpy(key.addr, p->dst.b, 16);
	f = services ? frontend_find(&key, services, false) : 0;
	if (!f || !(f->flags & FRONTEND_DIRECT))
		return 0;
	__builtin_memcpy(key.addr, p->dst.b, 16);
	use = bpf_map_lookup_elem(&service_ips, key.addr);
	if (!use || is_host_flow(p) || ((f->flags & FRONTEND_RANGES) && !in_ranges(f->set, p)))
		return 0;
	return *use == ADDRESS_OWN && host_socket(skb, p, &p->src, &p->dst,
						  (__u32)p->src_port << 16 | p->dst_port) >=
					      HOST_CONNECTED ?
		       0 :
		       f;
}

/*
 * Handles a packet of a flow with direct server return that has no record here. It returns
 * RESULT_CONTINUE for other packets. Global, so verified only once.
 */
__noinline enum result resume_direct(struct __sk_buff *skb, struct packet *p)
{
	const struct frontend_value *f;
	struct nat_plan plan = {};
	struct ct_value *ct;
	bool asks;

	if (!p || is_icmp(p) || (nat_may_open(p) && !(p->flags & PKT_RELATED)) || !overlay_get() ||
	    !can_send_by(p))
		return RESULT_CONTINUE;
	f = direct_frontend(skb, p);
	if (!f || !is_direct_client(p))
		return RESULT_CONTINUE;
	maglev_find(p, f, &plan.backend);
	plan.set = f->set;
	if (p->flags & PKT_RELATED)
		return guess_error(skb, p, (const union addr *)plan.backend.addr, plan.set);
	if (plan.backend.port && !(plan.backend.flags & BACKEND_HERE) &&
	    !direct_node((const union addr *)plan.backend.addr))
		return RESULT_CONTINUE; /* its entry node has translated it */
	asks = p->protocol == PROTO_TCP;
	ct = open_direct(p, &plan, asks ? CT_DIRECT | CT_SEARCHING : CT_DIRECT) ? ct_of(p) : 0;
	if (!ct)
		return RESULT_CONTINUE;
	ct->expires = now_seconds() + SEARCH_SECONDS;
	return asks ? search_direct(skb, p, ct) : send_direct(skb, p, ct);
}

/* Reports whether p may continue a TCP connection to a service that has begun at another node. */
static __noinline bool may_have_moved(const struct packet *p)
{
	const struct frontend_value *f;

	if (p->protocol != PROTO_TCP || nat_may_open(p) || !can_send_by(p))
		return false;
	f = service_at(p);
	return f && (!(f->flags & FRONTEND_RANGES) || in_ranges(f->set, p)) && is_direct_client(p);
}

/* Handles a packet without a flow. It returns TC_ACT_UNSPEC if the host gets it. */
static __always_inline enum result drop_stranded(struct __sk_buff *skb, const struct packet *p)
{
	return is_stranded(skb, p) ? refuse_packet(skb, p, REASON_NO_SERVICE) : TC_ACT_UNSPEC;
}

/*
 * Completes the result of enter(). The host refuses stranded TCP and UDP as if the port were
 * closed. What it cannot refuse is dropped.
 */
static __always_inline enum result refuse_stranded(struct __sk_buff *skb, struct packet *p,
						   enum result result)
{
	if (result == RESULT_CONTINUE)
		result = resume_direct(skb, p);
	if (result == RESULT_CONTINUE) {
		if (!is_stranded(skb, p))
			return TC_ACT_UNSPEC;
		if (is_icmp(p))
			result = answer_ping(skb, p);
		else if (may_have_moved(p))
			result = search_relay(skb, p);
		if (result != RESULT_CONTINUE)
			return result;
		if (is_icmp(p) || (p->flags & PKT_RELATED))
			return refuse_packet(skb, p, REASON_NO_SERVICE);
		result = nat_may_open(p) ? RESULT_CONTINUE : l2_hand_back(skb, p);
		if (result == RESULT_CONTINUE)
			result = open_service(skb, p, 0);
	}
	return result == TC_ACT_UNSPEC && (p->flags & PKT_UNANSWERED) ?
		       refuse_packet(skb, p, REASON_NO_SERVICE) :
		       result;
}
