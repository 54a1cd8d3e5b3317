/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Decides whether a packet without an incoming interface is the host's. See peer/arrival.h. */
#pragma once

#include "peer/arrival.h"
#include "parse/link.h"

/* Reports whether the IPv6 packet skb has a fragment header, or headers that might hide one. */
static __always_inline bool may_be_fragment6(struct __sk_buff *skb)
{
	struct chain c = {};
	__u8 next;
	int at;

	if (bpf_skb_load_bytes_relative(skb, 6, &next, sizeof(next), BPF_HDR_START_NET))
		return true;
	if (next == PROTO_TCP || next == PROTO_UDP)
		return false;
	at = find_ip_header(skb);
	if (at < 0)
		return true;
	c.at = at + IPV6_LEN;
	c.next = next;
	return walk(skb, &c) || c.fragmented;
}

/*
 * Returns the result of entered_by() for an IPv6 packet without an incoming interface. Global, so
 * verified only once.
 */
__noinline __u32 find_arrival6(struct __sk_buff *skb)
{
	__u32 priority = skb->priority;

	if (!may_be_fragment6(skb))
		return 0; /* it would have kept its interface */
	if ((priority & ARRIVAL_TAG_MASK) == ARRIVAL_TAG)
		return (priority & ~ARRIVAL_TAG_MASK) >> ARRIVAL_SHIFT;
	/* Routing removes the socket of another namespace, but a bridge does not. */
	return skb->sk && skb->pkt_type != PACKET_OTHERHOST ? 0 : ENTERED_UNPROVED;
}

/* Prepares entered_by() at an egress hook. */
static __always_inline void note_arrival(struct __sk_buff *skb)
{
	if (skb->ingress_ifindex)
		return;
	skb->cb[1] = skb->protocol == bpf_htons(ETHERTYPE_IPV6) ? find_arrival6(skb) : 0;
}
