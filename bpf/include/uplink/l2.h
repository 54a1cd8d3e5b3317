/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * L2 announcements: answers to ARP and neighbour discovery for the addresses of services that the
 * log gives to this node. These addresses are on no interface. An answer is the question itself,
 * changed and sent back.
 */
#pragma once

#include "uplink/balancer.h"
#include "uplink/l2_claim.h"
#include "container/neighbour.h"

/* Returns the interface of skb, or NULL unless the node answers for an address there. */
static __always_inline const struct l2_link *l2_answers(const struct __sk_buff *skb,
							const union addr *a)
{
	const struct l2_address *own = bpf_map_lookup_elem(&l2_addresses, a);
	const __u64 *moved;

	if (!own)
		return 0;
	moved = bpf_map_lookup_elem(&l2_silenced, a);
	return moved && *moved > own->revision ? 0 : l2_link_find(own->interfaces, skb->ifindex);
}

/* Answers a request, also a probe from 0.0.0.0 (RFC 5227), or returns RESULT_CONTINUE. */
static __noinline enum result l2_arp(struct __sk_buff *skb)
{
	struct ethernet *eth = header(skb, ETH_LEN + ARP_LEN);
	union addr target = { .w[2] = V4_MAPPED };
	const struct l2_link *link;
	struct arp *arp;

	if (!eth)
		return RESULT_CONTINUE;
	arp = (void *)eth + ETH_LEN;
	/* If sender and target are equal, it is an announcement and no question. */
	if (arp->hardware != bpf_htons(1) || arp->protocol != bpf_htons(ETHERTYPE_IPV4) ||
	    arp->hardware_len != 6 || arp->protocol_len != 4 || arp->op != bpf_htons(ARP_REQUEST) ||
	    arp->sender == arp->target || (arp->sender_mac[0] & 1))
		return RESULT_CONTINUE;
	target.w[3] = arp->target;
	link = l2_answers(skb, &target);
	if (!link)
		return RESULT_CONTINUE;
	__builtin_memcpy(eth->dst, arp->sender_mac, 6);
	__builtin_memcpy(eth->src, link->mac, 6);
	arp->op = bpf_htons(ARP_REPLY);
	__builtin_memcpy(arp->target_mac, eth->dst, 6);
	arp->target = arp->sender;
	__builtin_memcpy(arp->sender_mac, link->mac, 6);
	arp->sender = target.w[3];
	return bpf_redirect(skb->ifindex, 0);
}

/*
 * Answers the neighbour solicitation p, or returns RESULT_CONTINUE. If it comes from ::, its sender
 * wants to use the address, and the answer goes to all nodes (RFC 4861, 7.2.4).
 */
static __noinline enum result l2_nd(struct __sk_buff *skb, const struct packet *p)
{
	struct ethernet *eth = header(skb, ETH_LEN + IPV6_LEN + ND_LEN);
	struct nd_checksummed c = {
		.dst = p->src,
		.length = bpf_htonl(ND_LEN + ND_OPTION_LEN),
		.next = bpf_htonl(PROTO_ICMPV6),
		.answer.nd.type = ICMPV6_NEIGHBOUR_ADVERT,
		.answer.nd.flags = bpf_htonl(0x60000000), /* solicited, override */
		.answer.option = 2,			  /* the link-layer address of the target */
		.answer.option_len = 1,
	};
	bool probe = !(p->src.d[0] | p->src.d[1]);
	const struct l2_link *link;
	struct ipv6 *ip;
	struct nd *nd;
	long sum;

	if (!eth)
		return RESULT_CONTINUE;
	ip = (void *)eth + ETH_LEN;
	nd = (void *)ip + IPV6_LEN;
	c.src = c.answer.nd.target = nd->target;
	if (ip->hops != 255 || nd->code || is_mapped(&c.src) || p->src.b[0] == 0xff ||
	    (eth->src[0] & 1))
		return RESULT_CONTINUE;
	link = l2_answers(skb, &c.src);
	if (!link)
		return RESULT_CONTINUE;
	if (probe) {
		c.dst = (union addr){ .b = { 0xff, 2, [15] = 1 } };
		c.answer.nd.flags = bpf_htonl(0x20000000); /* override */
	}
	__builtin_memcpy(c.answer.mac, link->mac, 6);
	sum = bpf_csum_diff(0, 0, (void *)&c, sizeof(c), 0);
	if (sum < 0 || (skb->len != ND_ANSWER_LEN && bpf_skb_change_tail(skb, ND_ANSWER_LEN, 0)))
		return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
	c.answer.nd.checksum = fold(sum);
	eth = header(skb, ND_ANSWER_LEN);
	if (!eth)
		return drop_unparsed(skb, REASON_MALFORMED, DIR_INGRESS);
	__builtin_memcpy(eth->dst, eth->src, 6);
	if (probe)
		__builtin_memcpy(eth->dst, "\x33\x33\0\0\0\1", 6);
	__builtin_memcpy(eth->src, c.answer.mac, 6);
	ip = (void *)eth + ETH_LEN;
	ip->length = bpf_htons(ND_LEN + ND_OPTION_LEN);
	__builtin_memcpy(ip->src, c.src.b, 16);
	__builtin_memcpy(ip->dst, c.dst.b, 16);
	__builtin_memcpy((void *)ip + IPV6_LEN, &c.answer, sizeof(c.answer));
	return bpf_redirect(skb->ifindex, 0);
}

/* A quick check before l2_would_loop(), so that the host's own packets need no look-up. */
static __always_inline bool l2_may_own(const union addr *a)
{
	const struct l2_config *cfg = l2_config_get();
	__u64 ending = a->b[14] << 8 | a->b[15];

	/* Otherwise clang computes the index in a way whose bounds Linux 6.1 does not see. */
	asm volatile("" : "+r"(ending));
	return cfg && cfg->endings[ending / 8 % sizeof(cfg->endings)] >> (ending % 8) & 1;
}

/*
 * Reports whether p goes to an address that this node announces and that the host does not have.
 * The host would forward it, and the router would send it back.
 */
static __noinline bool l2_would_loop(const struct packet *p)
{
	union addr to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */

	return bpf_map_lookup_elem(&l2_addresses, &to) &&
	       !bpf_map_lookup_elem(&node_addresses, &to);
}

/*
 * Handles a packet without a flow, after parse(). It returns RESULT_CONTINUE if the packet has
 * nothing to do with announced addresses. Global, so verified only once.
 */
__noinline enum result l2_enter(struct __sk_buff *skb, const struct packet *p)
{
	const struct config *cfg = config_get();
	enum result result = RESULT_CONTINUE;

	if (!p || !cfg)
		return RESULT_CONTINUE;
	if (p->ethertype == bpf_htons(ETHERTYPE_L2))
		return l2_receive(skb);
	if (p->ethertype == bpf_htons(ETHERTYPE_ARP))
		return cfg->enable_ipv4 ? l2_arp(skb) : RESULT_CONTINUE;
	if (p->protocol == PROTO_ICMPV6 && p->icmp_type == ICMPV6_NEIGHBOUR_SOLICIT)
		result = l2_nd(skb, p);
	return result == RESULT_CONTINUE && l2_would_loop(p) ?
		       refuse_packet(skb, p, REASON_NO_SERVICE) :
		       result;
}

/*
 * Sends a packet of an unknown connection to the node that had its address a moment ago, or returns
 * RESULT_CONTINUE. This is for connections that relay.h cannot find. Only the owner passes packets
 * on, so none circles.
 */
static __noinline enum result l2_hand_back(struct __sk_buff *skb, const struct packet *p)
{
	union addr to = p->dst;
	const struct l2_link *link = l2_answers(skb, &to);
	const struct l2_previous *previous = bpf_map_lookup_elem(&l2_previous, &to);
	struct ethernet *eth = header(skb, ETH_LEN);

	if (!previous || !link || !eth || previous->ifindex != skb->ifindex ||
	    (__s32)(previous->until - now_seconds()) <= 0 || mac_equal(eth->src, previous->mac))
		return RESULT_CONTINUE;
	__builtin_memcpy(eth->dst, previous->mac, 6);
	__builtin_memcpy(eth->src, link->mac, 6);
	return bpf_redirect(skb->ifindex, 0);
}
