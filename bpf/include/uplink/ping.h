/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Answers pings to the announced addresses of services. The reply is the request itself, changed
 * and sent back to the neighbour from which it came. So each fragment is answered by itself.
 */
#pragma once

#include "uplink/l2.h"

#define PING_TTL 64

/* Reports whether the sender of p may use a port of its destination at this node. */
static __noinline bool is_served_at(const struct packet *p, const struct ping_port *port)
{
	struct frontend_key key = { .port = port->port,
				    .protocol = port->protocol,
				    .scope = SCOPE_OUTSIDE };
	const struct frontend_value *f;
	__u64 set;

	__builtin_memcpy(key.addr, p->dst.b, 16);
	f = bpf_map_lookup_elem(&frontends, &key);
	if (!f || ((f->flags & FRONTEND_RANGES) && !in_ranges(f->set, p)))
		return false;
	set = f->set;
	return !(f->flags & FRONTEND_LOCAL) || bpf_map_lookup_elem(&sets, &set);
}

/* Reports whether one machine can have an address: RFC 1122, 3.2.1.3, and RFC 4291. */
static __always_inline bool is_unicast(const union addr *a)
{
	if (is_mapped(a))
		return a->b[12] && a->b[12] != 127 && a->b[12] < 224;
	return a->d[0] && a->b[0] != 0xff;
}

/* Reports whether the echo request p gets a reply. Global, so verified only once. */
__noinline bool may_ping(struct __sk_buff *skb, const struct packet *p)
{
	const struct ping_address *a;
	union addr to;

	if (!p || skb->pkt_type || !is_unicast(&p->src) || addr_equal(&p->src, &p->dst))
		return false;
	to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */
	a = bpf_map_lookup_elem(&ping_addresses, &to);
	if (!a || (!a->routed && !l2_answers(skb, &to)))
		return false;
	for (int i = 0; i < PING_PORTS && a->ports[i].protocol; i++)
		if (is_served_at(p, &a->ports[i]))
			return true;
	return false;
}

/* Turns the IP header at an offset into that of the reply. It refuses options, which would be
 * wrong. */
static __noinline long turn_ip(struct __sk_buff *skb, const struct packet *p, __u32 at)
{
	struct ipv4 ip __attribute__((aligned(8)));
	__u8 hops = PING_TTL;

	if (!is_mapped(&p->dst))
		return bpf_skb_store_bytes(skb, at + 7, &hops, 1, 0) ||
		       bpf_skb_store_bytes(skb, at + 8, &p->dst, 16, 0) ||
		       bpf_skb_store_bytes(skb, at + 24, &p->src, 16, 0);
	if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.version_ihl != 0x45 ||
	    fold((__u32)bpf_csum_diff(0, 0, &ip, sizeof(ip), 0)))
		return -1;
	ip.src = p->dst.w[3];
	ip.dst = p->src.w[3];
	ip.ttl = PING_TTL;
	ip.checksum = 0;
	ip.checksum = fold((__u32)bpf_csum_diff(0, 0, &ip, sizeof(ip), 0));
	return bpf_skb_store_bytes(skb, at, &ip, sizeof(ip), 0);
}

/*
 * Handles an ICMP message for the address of a service. It returns RESULT_CONTINUE unless it is an
 * echo request that gets a reply. Global, so verified only once.
 */
__noinline enum result answer_ping(struct __sk_buff *skb, const struct packet *p)
{
	struct ethernet *eth;
	__u8 type, mac[6];
	bool whole;
	__u32 l4;

	if (!p || (p->flags & PKT_RELATED) || p->policy_port != echo_request(p) ||
	    !can_send_by(p) || !may_ping(skb, p))
		return RESULT_CONTINUE;
	l4 = transport(skb, p, ip_offset(p), &whole);
	if (!whole || turn_ip(skb, p, ip_offset(p)))
		return RESULT_CONTINUE;
	type = p->protocol == PROTO_ICMP ? ICMP_ECHO_REPLY : ICMPV6_ECHO_REPLY;
	/* A wrong checksum stays wrong. The type is the first byte of a word in the sum. */
	if (l4 && (bpf_l4_csum_replace(skb, l4 + 2, bpf_htons(p->icmp_type << 8),
				       bpf_htons(type << 8), sizeof(__be16)) ||
		   bpf_skb_store_bytes(skb, l4, &type, 1, 0)))
		return refuse_packet(skb, p, REASON_MALFORMED);
	if (!with_ethernet(skb, p) || !(eth = header(skb, ETH_LEN)) || (eth->src[0] & 1))
		return refuse_packet(skb, p, REASON_MALFORMED);
	__builtin_memcpy(mac, eth->src, 6);
	__builtin_memcpy(eth->src, eth->dst, 6);
	__builtin_memcpy(eth->dst, mac, 6);
	set_mark(skb, MARK_STRAIGHT);
	return bpf_redirect(skb->ifindex, 0);
}
