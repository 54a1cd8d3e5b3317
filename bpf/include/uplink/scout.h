/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * With kube-proxy, the host's rules before the DNAT see the address and the port of a service. But
 * the programs translate before all rules. So an unchanged copy of a flow's first packet, its
 * scout, passes these rules first. varve's table notes a scout that gets through, and drops it. It
 * also drops a translated packet whose scout is missing. Both have the same number in their
 * priority: see dataplane/netfilter/scouts.go.
 */
#pragma once

#include "packet/again.h"
#include "peer/arrival.h"
#include "peer/hop.h"
#include "nat/nat.h"

#define SCOUTED_TAG 0xea000000U
#define SCOUT_BITS 20
#define SCOUT_TYPE 2 /* PACKET_MULTICAST */

/* Returns the hash of a scout and of its packet. With the same hash, RPS keeps their order. */
static __always_inline __u32 scout_hash(const struct packet *p, __u32 number)
{
	return (addr_mix(&p->src) ^ (number & ~ARRIVAL_TAG_MASK)) * GOLDEN ?: 1;
}

/*
 * Sends the scout of p, if it needs one. It returns the priority that p must get, or 0. Global, so
 * verified only once.
 */
__noinline __u32 send_scout(struct __sk_buff *skb, const struct packet *p)
{
	const struct service_config *cfg = service_config_get();
	__u32 mark = skb->mark, number;

	if (!p || !cfg || !(cfg->flags & SERVICES_SCOUTED) || !nat_may_open(p) || is_icmp(p) ||
	    (p->flags & PKT_RELATED) || present_set(p, 0, false) == NAT_NOBODY)
		return 0;
	number = (addr_mix(&p->dst) ^ p->protocol) * GOLDEN;
	number = (number ^ p->dst_port) * GOLDEN;
	number = number >> (32 - SCOUT_BITS) << ARRIVAL_SHIFT;
	set_mark(skb, MARK_SCOUT);
	mark_again(skb);
	skb->cb[AGAIN_PRIORITY] = ARRIVAL_TAG | number;
	bpf_set_hash(skb, scout_hash(p, number));
	bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
	skb->mark = mark;
	return SCOUTED_TAG | number;
}

/* Sends a translated packet after its scout. priority is from send_scout(). */
static __always_inline enum result follow_scout(struct __sk_buff *skb, const struct packet *p,
						__u32 priority)
{
	bpf_set_hash(skb, scout_hash(p, priority));
	mark_again(skb);
	skb->cb[AGAIN_PRIORITY] = priority;
	return bpf_redirect(skb->ifindex, BPF_F_INGRESS);
}

/*
 * Lets a packet from mark_again() enter the host's network stack. If varve's table is missing, the
 * stack must neither forward nor refuse a scout.
 */
static __always_inline enum result enter_again(struct __sk_buff *skb)
{
	skb->priority = skb->cb[AGAIN_PRIORITY];
	if ((skb->mark & MARK_MASK) == MARK_SCOUT)
		bpf_skb_change_type(skb, SCOUT_TYPE);
	return TC_ACT_UNSPEC;
}
