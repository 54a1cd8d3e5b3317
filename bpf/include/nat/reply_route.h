/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A backend's reply is routed before it gets the service's address as its source. The host may
 * route that source elsewhere, with a rule such as `ip rule from`. Then the reply changes its way.
 */
#pragma once

#include "nat/reply_way.h"
#include "nat/too_long.h"

#define ROUTED_BITS 8

/* The last jiffy in which a flow was on the right way, and the flow's hash. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << ROUTED_BITS);
	__type(key, __u32);
	__type(value, __u64);
} right_ways SEC(".maps");

/* Reports whether skb already goes to the next hop in way. */
static __always_inline bool is_on_way(struct __sk_buff *skb, const struct packet *p,
				      const struct bpf_fib_lookup *way)
{
	const struct ethernet *eth = packet_start(skb);
	const __u16 *a = (const __u16 *)way->dmac, *b = (const __u16 *)eth;

	if (way->ifindex != skb->ifindex)
		return false;
	return !ip_offset(p) || ((void *)(eth + 1) <= packet_end(skb) && a[0] == b[0] &&
				 a[1] == b[1] && a[2] == b[2]);
}

/*
 * Searches the route for the source of the reply p. It returns the interface, and sets next and
 * mtu. It returns 0 if p is on that route, or on one that the source has not decided.
 */
static __noinline __u32 other_way(struct __sk_buff *skb, const struct packet *p,
				  const union addr *backend, struct bpf_redir_neigh *next,
				  __u32 *mtu)
{
	bool routed = (skb->mark & MARK_MASK) != MARK_UNROUTED;
	struct bpf_fib_lookup way;
	long err = route_from(skb, p, &p->src, true, &way);
	__u32 ifindex = way.ifindex;

	if (!has_route(err) || (routed && !err && is_on_way(skb, p, &way)))
		return 0;
	next->nh_family = way.family;
	__builtin_memcpy(next->ipv6_nh, way.ipv6_dst, 16);
	*mtu = err ? 0 : way.tot_len;
	if (err) /* in this case, bpf_fib_lookup does not return the MTU */
		bpf_check_mtu(skb, ifindex, mtu, 0, 0);
	/* If the source makes no difference, a mark or a VRF has chosen the way. */
	if (routed && has_route(route_from(skb, p, backend, true, &way)) &&
	    way.ifindex == ifindex &&
	    !((way.ipv6_dst[0] ^ next->ipv6_nh[0]) | (way.ipv6_dst[1] ^ next->ipv6_nh[1]) |
	      (way.ipv6_dst[2] ^ next->ipv6_nh[2]) | (way.ipv6_dst[3] ^ next->ipv6_nh[3])))
		return 0;
	return ifindex;
}

/*
 * Sends the reply p on the route for its source, if that differs from the route for the backend's
 * address. Otherwise it returns TC_ACT_UNSPEC. Global, so verified only once.
 */
__noinline enum result route_reply(struct __sk_buff *skb, const struct packet *p,
				   const union addr *backend)
{
	struct bpf_redir_neigh next = {};
	__u32 hash, slot, ifindex, mtu = 0;
	__u64 now, *right;
	bool whole;

	if (!p || !backend || !can_send_by(p))
		return TC_ACT_UNSPEC;
	hash = (addr_mix(&p->src) ^ p->src_port ^ (__u32)p->dst_port << 16) * GOLDEN;
	hash = (hash ^ addr_mix(&p->dst) ^ p->ifindex) * GOLDEN;
	slot = hash >> (32 - ROUTED_BITS);
	now = bpf_jiffies64() << 32 | hash;
	right = bpf_map_lookup_elem(&right_ways, &slot);
	if (!right || *right == now)
		return TC_ACT_UNSPEC;
	*right = now;
	ifindex = other_way(skb, p, backend, &next, &mtu);
	if (!ifindex)
		return TC_ACT_UNSPEC;
	*right = 0;
	if (wire_length(skb, p) > mtu) {
		/* No error is sent about an error, or about a later fragment: RFC 1122. */
		if ((p->flags & PKT_RELATED) || !transport(skb, p, ip_offset(p), &whole))
			return drop_failed(skb, p, REASON_FRAGMENT, DIR_EGRESS);
		return tell_too_long(skb, p, mtu);
	}
	set_mark(skb, MARK_STRAIGHT); /* the other interface's program has nothing more to do */
	return send_by(skb, p, ifindex, &next);
}
