/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The parser for all IP packets that the host's network stack may accept or send. It is slower
 * than parse(), but it needs no Ethernet header. It also reads multicast and broadcast packets,
 * and families that containers do not use.
 */
#pragma once

#include "parse/parse.h"

#define LINK_HEADER_MAX 128
#define BPF_HDR_START_NET 1

/*
 * Returns the offset of the IP header, or -1. It is 0 for tun, WireGuard and PPP, but InfiniBand
 * and some tunnels have a header of their own. No helper returns the offset. But one reads from
 * there up to the end of the linear data, so the last byte that it can read shows the offset.
 * Global, so verified only once.
 */
__noinline int find_ip_header(struct __sk_buff *skb)
{
	long linear;
	__u8 byte;

	if (!header(skb, IPV4_LEN))
		return -1;
	linear = packet_end(skb) - packet_start(skb);
	/* Otherwise clang merges the next subtraction with this one. Linux 6.1 refuses that. */
	asm volatile("" : "+r"(linear));
	for (int at = 0; at < LINK_HEADER_MAX; at++)
		if (!bpf_skb_load_bytes_relative(skb, linear - 1 - at, &byte, 1, BPF_HDR_START_NET))
			return at;
	return -1;
}

/*
 * Clears p except for its interface, and reads the addresses. For IPv6 it also reads the next
 * header. After PARSED_FLOW, parse_any() reads the rest. Global, so verified only once.
 */
__noinline enum parsed parse_addresses(struct __sk_buff *skb, struct packet *p)
{
	int at;

	if (!p)
		return refused(REASON_MALFORMED);
	*p = (struct packet){ .direction = DIR_INGRESS, .ifindex = skb->ifindex };
	p->ethertype = skb->protocol;
	if (p->ethertype != bpf_htons(ETHERTYPE_IPV4) && p->ethertype != bpf_htons(ETHERTYPE_IPV6))
		return PARSED_NOT_IP;
	at = find_ip_header(skb);
	if (at < 0)
		return refused(REASON_MALFORMED);
	p->link = at + 1;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		p->src.w[2] = p->dst.w[2] = V4_MAPPED;
		if (bpf_skb_load_bytes(skb, at + 12, &p->src.w[3], 4) ||
		    bpf_skb_load_bytes(skb, at + 16, &p->dst.w[3], 4))
			return refused(REASON_MALFORMED);
		return PARSED_FLOW;
	}
	if (bpf_skb_load_bytes(skb, at + 6, &p->protocol, 1) ||
	    bpf_skb_load_bytes(skb, at + 8, &p->src, 16) ||
	    bpf_skb_load_bytes(skb, at + 24, &p->dst, 16) || is_mapped(&p->src) ||
	    is_mapped(&p->dst))
		return refused(REASON_MALFORMED);
	if (p->protocol != PROTO_ICMPV6 || bpf_skb_load_bytes(skb, at + IPV6_LEN, &p->icmp_type, 1))
		return PARSED_FLOW;
	return p->icmp_type >= ICMPV6_ROUTER_SOLICIT && p->icmp_type <= ICMPV6_REDIRECT ?
		       PARSED_ND :
		       PARSED_FLOW;
}

/*
 * Overwrites p. It returns the same as parse(), or PARSED_NOT_IP. It does not read the packet that
 * an ICMP error quotes.
 */
static __always_inline enum parsed parse_any(struct __sk_buff *skb, struct packet *p)
{
	enum parsed parsed = parse_addresses(skb, p);

	if (parsed != PARSED_FLOW)
		return parsed;
	return p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? parse_rare4(skb, p) :
							   parse_rare6(skb, p);
}
