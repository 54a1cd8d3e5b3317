/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The route to another machine, from the host's routing tables. They are searched only once
 * in a jiffy for each machine, because a look-up costs half as much as the whole path of an
 * established packet.
 */
#pragma once

#include "track/conntrack.h"

#define HOP_BITS 10
#define HOP_UNKNOWN 7 /* from bpf_fib_lookup: there is a route, but the MAC address is unknown */

struct hop {
	union addr to;
	__u32 jiffy;
	__s32 err;     /* from bpf_fib_lookup; 0: the other fields are set */
	__u32 ifindex; /* number of the outgoing interface */
	__be32 via;    /* the last 32 bits of the next hop's address */
	__u16 mtu;
	__u8 dmac[6];
	__u8 smac[6];
	__u16 second; /* last second in which the kernel sent a packet there */
};

/* The index is a hash of the address. An address with the same hash replaces the row. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << HOP_BITS);
	__type(key, __u32);
	__type(value, struct hop);
} hops SEC(".maps");

/* Returns an address in the family of like that only a default route leads to: 0.0.0.2 or ::2. */
static __always_inline union addr far_away(const union addr *like)
{
	return (union addr){ .w = { 0, 0, is_mapped(like) ? V4_MAPPED : 0, bpf_htonl(2) } };
}

/* Searches the host's routing tables for the next hop to an address. */
__noinline int hop_find(struct __sk_buff *skb, struct hop *hop, const union addr *to, __u32 jiffy)
{
	struct bpf_fib_lookup way;
	__u32 mtu;

	if (!hop || !to)
		return 0;
	hop->to = *to;
	hop->jiffy = jiffy;
	way = (struct bpf_fib_lookup){ .family = AF_INET, .ifindex = skb->ifindex, .tot_len = 1 };
	way.ipv6_dst[0] = to->w[3];
	if (!is_mapped(to)) {
		way.family = AF_INET6;
		__builtin_memcpy(way.ipv6_dst, to->b, 16);
	}
	hop->err = bpf_fib_lookup(skb, &way, sizeof(way), 0);
	hop->ifindex = way.ifindex;
	hop->via = way.family == AF_INET ? way.ipv6_dst[0] : way.ipv6_dst[3];
	hop->mtu = way.tot_len;
	if (hop->err == HOP_UNKNOWN) { /* in this case, bpf_fib_lookup does not return the MTU */
		mtu = 0;
		bpf_check_mtu(skb, way.ifindex, &mtu, 0, 0);
		hop->mtu = mtu;
	}
	__builtin_memcpy(hop->dmac, way.dmac, 6);
	__builtin_memcpy(hop->smac, way.smac, 6);
	return 0;
}

/*
 * Returns the next hop to an address. It is valid until the next call, and NULL only for
 * the verifier.
 */
static __always_inline struct hop *hop_to(struct __sk_buff *skb, const union addr *to)
{
	__u32 slot = ((to->w[0] ^ to->w[1] ^ to->w[2] ^ to->w[3]) * 0x9E3779B1U) >> (32 - HOP_BITS);
	struct hop *hop = bpf_map_lookup_elem(&hops, &slot);
	__u32 jiffy = bpf_jiffies64();

	if (hop && (hop->jiffy != jiffy || !addr_equal(&hop->to, to)))
		hop_find(skb, hop, to, jiffy);
	return hop;
}

/*
 * Reports whether a packet with more additional bytes can be sent there without the host's
 * network stack.
 */
static __always_inline bool hop_fits(const struct hop *hop, const struct __sk_buff *skb, __u32 more)
{
	return (!hop->err || hop->err == HOP_UNKNOWN) &&
	       (skb->gso_size ? skb->gso_size : skb->len - ETH_LEN) + more <= hop->mtu;
}

/*
 * Sends a packet to a hop. Once a second the kernel writes the MAC addresses, so that it
 * notices if the neighbour has changed.
 */
static __always_inline enum result send_to_hop(struct __sk_buff *skb, struct hop *hop)
{
	struct ethernet *eth = packet_start(skb);
	__u16 now = now_seconds();

	if (hop->err || hop->second != now) {
		hop->second = now;
		return bpf_redirect_neigh(hop->ifindex, 0, 0, 0);
	}
	if ((void *)(eth + 1) > packet_end(skb))
		return DROP_UNREACHABLE;
	__builtin_memcpy(eth->dst, hop->dmac, 6);
	__builtin_memcpy(eth->src, hop->smac, 6);
	return bpf_redirect(hop->ifindex, 0);
}
