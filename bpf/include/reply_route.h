/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A backend's reply is routed before it gets the service's address as its source. The host may
 * route that source elsewhere, with a rule such as `ip rule from`. Then the reply changes its way.
 */
#pragma once

#include "hop.h"
#include "sender.h"

#define ROUTED_BITS 8

/* The last jiffy in which a pair of addresses was on the right way, and the pair's hash. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << ROUTED_BITS);
	__type(key, __u32);
	__type(value, __u64);
} right_ways SEC(".maps");

/*
 * Searches the route from an address to p's destination, as for a packet of the host itself. It
 * returns the result of bpf_fib_lookup. Afterwards, the destination in way is the next hop.
 */
static __noinline long route_from(struct __sk_buff *skb, const struct packet *p,
				  const union addr *from, struct bpf_fib_lookup *way)
{
	*way = (struct bpf_fib_lookup){ .family = AF_INET, .ifindex = LOOPBACK, .tot_len = 1 };
	way->ipv6_src[0] = from->w[3];
	way->ipv6_dst[0] = p->dst.w[3];
	if (!is_mapped(from)) {
		way->family = AF_INET6;
		__builtin_memcpy(way->ipv6_src, from->b, 16);
		__builtin_memcpy(way->ipv6_dst, p->dst.b, 16);
	}
	return bpf_fib_lookup(skb, way, sizeof(*way), 0);
}

/*
 * Sends the reply p on the route for its source, if that differs from the route for the backend's
 * address. Otherwise it returns TC_ACT_UNSPEC. Global, so verified only once.
 */
__noinline enum result route_reply(struct __sk_buff *skb, const struct packet *p,
				   const union addr *backend)
{
	struct bpf_redir_neigh next = {};
	struct bpf_fib_lookup way;
	__u32 hash, slot, ifindex, mtu = 0;
	struct ethernet *eth;
	__u64 now, *right;
	long err;

	if (!p || !backend ||
	    ip_offset(p) != ETH_LEN) /* the kernel redirects only Ethernet frames */
		return TC_ACT_UNSPEC;
	hash = (p->src.w[0] ^ p->src.w[1] ^ p->src.w[2] ^ p->src.w[3] ^ p->ifindex) * 0x9E3779B1U;
	hash = (hash ^ p->dst.w[0] ^ p->dst.w[1] ^ p->dst.w[2] ^ p->dst.w[3]) * 0x9E3779B1U;
	slot = hash >> (32 - ROUTED_BITS);
	now = bpf_jiffies64() << 32 | hash;
	right = bpf_map_lookup_elem(&right_ways, &slot);
	if (!right || *right == now)
		return TC_ACT_UNSPEC;
	*right = now;
	err = route_from(skb, p, &p->src, &way);
	eth = header(skb, ETH_LEN);
	__builtin_memcpy(next.ipv6_nh, way.dmac, 6); /* aligned for mac_equal() */
	if (!eth || (err && err != HOP_UNKNOWN) ||
	    (!err && way.ifindex == skb->ifindex && mac_equal((__u8 *)next.ipv6_nh, eth->dst)))
		return TC_ACT_UNSPEC;
	ifindex = way.ifindex;
	next.nh_family = way.family;
	__builtin_memcpy(next.ipv6_nh, way.ipv6_dst, 16);
	/* If the source makes no difference, a mark or a VRF has chosen the way. */
	err = route_from(skb, p, backend, &way);
	if ((!err || err == HOP_UNKNOWN) && way.ifindex == ifindex &&
	    !((way.ipv6_dst[0] ^ next.ipv6_nh[0]) | (way.ipv6_dst[1] ^ next.ipv6_nh[1]) |
	      (way.ipv6_dst[2] ^ next.ipv6_nh[2]) | (way.ipv6_dst[3] ^ next.ipv6_nh[3])))
		return TC_ACT_UNSPEC;
	*right = 0;
	if (bpf_check_mtu(skb, ifindex, &mtu, 0, BPF_MTU_CHK_SEGS))
		return TC_ACT_UNSPEC; /* nobody would tell the backend that it is too long */
	set_mark(skb, MARK_STRAIGHT); /* the other interface's program has nothing more to do */
	return bpf_redirect_neigh(ifindex, &next, sizeof(next), 0);
}
