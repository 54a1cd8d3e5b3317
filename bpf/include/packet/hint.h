/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A node that forwards a packet with its own address cannot always name the sender (named.h). So
 * it also gives a hint in the TTL, which needs no tunnel and passes routers (ADR 106):
 *
 *	 1 .. 20	a client outside
 *	21 .. 40	a container
 *	41 ..		the node itself
 *
 * A process of the node can choose any TTL. So a hint only narrows: the rules must allow the node,
 * and also every sender that the hint stands for.
 */
#pragma once

#include "packet/packet.h"

#define TTL_OUTSIDE 20
#define TTL_CONTAINER 40

/* Values of skb->tc_index. They are no result of unnamed_index(). */
#define INDEX_HINTED 0xffff /* the packet shows already that a container has sent it */
#define INDEX_ROUTED 0xfffb /* the source is an adopted container of another node */

static __always_inline __u32 ttl_offset(const struct packet *p)
{
	return ip_offset(p) + (p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? 8 : 7);
}

/* Returns the TTL of p; 0: it cannot be read. */
static __always_inline __u8 ttl_of(const struct __sk_buff *skb, const struct packet *p)
{
	__u8 ttl = 0;

	bpf_skb_load_bytes(skb, ttl_offset(p), &ttl, sizeof(ttl));
	return ttl;
}

/*
 * Returns CT_UNSURE, CT_RELAYED or 0 for p, which has the address of another node. No host
 * forwards multicast, link-local packets, or a container's protocols without ports to a node.
 * Global, so verified only once.
 */
__noinline int hint_read(struct __sk_buff *skb, const struct packet *p)
{
	__u8 ttl;

	if (!p || (is_mapped(&p->dst) ? p->dst.b[12] >= 224 : p->dst.b[0] == 0xff) ||
	    (p->src.w[0] & bpf_htonl(0xffc00000)) == bpf_htonl(0xfe800000) ||
	    (p->protocol != PROTO_TCP && p->protocol != PROTO_UDP && p->protocol != PROTO_SCTP &&
	     !(p->flags & PKT_OPENS)))
		return 0;
	ttl = ttl_of(skb, p);
	return ttl > TTL_CONTAINER ? 0 : ttl > TTL_OUTSIDE ? CT_UNSURE : CT_RELAYED;
}

/*
 * Writes the hint ttl into p. A packet from outside may be in a loop, so its TTL never grows. It
 * returns 0 or an error. Global, so verified only once.
 */
__noinline int hint_write(struct __sk_buff *skb, const struct packet *p, __u32 ttl)
{
	__u8 old, new = ttl;

	if (!p)
		return -1;
	old = ttl_of(skb, p);
	if (ttl == TTL_OUTSIDE && old <= ttl)
		return 0;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4) &&
	    bpf_l3_csum_replace(skb, ip_offset(p) + 10, bpf_htons(old << 8), bpf_htons(new << 8),
				2))
		return -1;
	return bpf_skb_store_bytes(skb, ttl_offset(p), &new, sizeof(new), 0);
}

/*
 * Returns what note_unnamed() writes into skb->tc_index. That field stays if the host unpacks a
 * frame of another network's tunnel, so the value depends on the packet.
 */
static __always_inline __u32 unnamed_index(const struct packet *p, bool sure)
{
	return ((p->src.w[3] ^ p->src_port) * 0x9E3779B1U >> 16 & ~3U) | (sure ? 1 : 2);
}

/* Reports whether note_unnamed() has found that a container of another node has sent skb. */
static __always_inline bool from_far_container(const struct __sk_buff *skb)
{
	return skb->tc_index == INDEX_HINTED || skb->tc_index == INDEX_ROUTED;
}
