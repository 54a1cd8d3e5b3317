/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The interface through which a packet has entered the node. Programs ask entered_by(), and never
 * read ingress_ifindex, because Linux can lose it: netfilter reassembles an IPv6 datagram, and the
 * new fragments get its mark and its priority, but not its interface (ip6_copy_metadata). So an
 * IPv6 fragment carries that number in its priority:
 *
 *	| 7 bits: ARRIVAL_TAG | 21 bits: interface | 4 bits: as they were; they choose a queue |
 *
 * No sender can write it: the wire has no such field, and Linux clears it between namespaces.
 * parse/arrival.h reads it, and dataplane/netfilter/marks.go writes it too.
 */
#pragma once

#include "packet/packet.h"

#define LOOPBACK 1 /* number of this interface in every network namespace */

#define ARRIVAL_TAG 0xee000000U
#define ARRIVAL_TAG_MASK 0xfe000000U
#define ARRIVAL_SHIFT 4

/* Results of entered_by() that are no interface of a container. */
#define ENTERED_SOMEWHERE 0x1fffffU /* the host forwards the packet */
#define ENTERED_UNPROVED 0x200000U  /* nothing shows whether the host has sent or forwarded it */

/*
 * Returns the interface through which skb has entered the node, or 0 if the host has sent it. A
 * program at an egress hook must call note_arrival() first.
 */
static __always_inline __u32 entered_by(const struct __sk_buff *skb)
{
	return skb->ingress_ifindex ?: skb->cb[1];
}

/* Reports whether the host, or a proxy on it, has sent skb. */
static __always_inline bool from_host(const struct __sk_buff *skb)
{
	return entered_by(skb) <= LOOPBACK;
}

/* Reports whether skb has surely entered the node. If not, the host need not have sent it. */
static __always_inline bool has_entered(const struct __sk_buff *skb)
{
	__u32 in = entered_by(skb);

	return in > LOOPBACK && in != ENTERED_UNPROVED;
}

/* Makes the result of entered_by() last if the fragment skb is copied or reassembled. */
static __always_inline void keep_arrival(struct __sk_buff *skb)
{
	__u32 in = entered_by(skb), queue = skb->priority & ((1U << ARRIVAL_SHIFT) - 1);

	if (skb->protocol != bpf_htons(ETHERTYPE_IPV6) || in == ENTERED_UNPROVED)
		return;
	if (in > ENTERED_SOMEWHERE)
		in = ENTERED_SOMEWHERE;
	skb->priority = ARRIVAL_TAG | in << ARRIVAL_SHIFT | queue;
}

/* Removes what the sender of skb may have written itself, at a hook in its own namespace. */
static __always_inline void forget_arrival(struct __sk_buff *skb)
{
	skb->cb[1] = 0;
	if ((skb->priority & ARRIVAL_TAG_MASK) == ARRIVAL_TAG)
		skb->priority = 0;
}
