//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The program at the interface from which the agent probes the proxies. It delivers packets
 * with the functions that the programs at containers use. It judges nothing, and causes no
 * flow, event or count.
 */
#include "report/event.h"
#include "parse/parse.h"

#define count(index, bytes) /* probes are no traffic */
#include "policy/proxy.h"

#define DNS_PORT 53

/* Reads a TCP or UDP packet without options. It returns false for other packets. */
static __always_inline bool parse_probe(struct __sk_buff *skb, struct packet *p)
{
	struct ipv4 ip4;
	struct ipv6 ip6;

	p->ethertype = skb->protocol;
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		if (bpf_skb_load_bytes(skb, ETH_LEN, &ip4, sizeof(ip4)))
			return false;
		p->protocol = ip4.protocol;
		p->src.w[2] = p->dst.w[2] = V4_MAPPED;
		p->src.w[3] = ip4.src;
		p->dst.w[3] = ip4.dst;
		return !parse_ports(skb, p, ETH_LEN + IPV4_LEN);
	}
	if (p->ethertype != bpf_htons(ETHERTYPE_IPV6) ||
	    bpf_skb_load_bytes(skb, ETH_LEN, &ip6, sizeof(ip6)))
		return false;
	p->protocol = ip6.next;
	__builtin_memcpy(p->src.b, ip6.src, 16);
	__builtin_memcpy(p->dst.b, ip6.dst, 16);
	return !parse_ports(skb, p, ETH_LEN + IPV6_LEN);
}

/* Counts a probe that cannot be delivered. The agent notices it, so it needs no event. */
static __always_inline enum result drop_probe(const struct __sk_buff *skb, enum reason reason,
					      enum direction direction)
{
	(count)(COUNTER_INDEX((__u32)reason, (__u32)direction), skb->len);
	return DROP_REPORTED;
}

SEC("tc") enum result from_probe(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_EGRESS, .ifindex = skb->ifindex };

	if (!parse_probe(skb, &p))
		return drop_probe(skb, REASON_MALFORMED, DIR_EGRESS);
	if (p.protocol == PROTO_UDP && p.dst_port != bpf_htons(DNS_PORT))
		return return_to_host(skb, &p);
	if (!to_proxy(skb, &p, 0, p.dst_port == bpf_htons(DNS_PORT) ? 0 : TRACE_L7))
		return drop_probe(skb, REASON_PROXY_MISSING, DIR_EGRESS);
	return TC_ACT_OK;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
