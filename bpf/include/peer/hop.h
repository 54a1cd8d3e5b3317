/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The route to another machine, from the host's routing tables. They are searched only once
 * in a jiffy for each question, because a look-up costs half as much as the whole path of an
 * established packet.
 *
 * A route can have several next hops (ECMP). The kernel chooses one by a hash of the question.
 */
#pragma once

#include "track/conntrack.h"

#define HOP_BITS 10
#define HOP_UNKNOWN 7 /* from bpf_fib_lookup: there is a route, but the MAC address is unknown */
#define GOLDEN 0x9E3779B1U
#define IPV6_FLOWINFO bpf_htonl(0x0fffffff) /* traffic class and flow label */

/* How many sources hop_back() tries. */
#define TRIES_FEW 8    /* if a miss only makes a packet take a slower way */
#define TRIES_MANY 128 /* misses one of 8 equal next hops with a chance of 1 in 26 million */

/* What the kernel may hash besides the destination. */
struct hop_flow {
	union addr from;
	struct ports ports;
	__be32 flowinfo;
	__u8 protocol;
};

struct hop {
	union addr to;
	__u32 detail; /* a hash of the rest of the question */
	__u32 jiffy;
	__s32 err;     /* from bpf_fib_lookup; 0: the other fields are set */
	__u32 ifindex; /* number of the outgoing interface */
	__be32 via;    /* the last 32 bits of the next hop's address */
	__u16 mtu;
	__u8 dmac[6];
	__u8 smac[6];
	__u16 second; /* last second in which the kernel sent a packet there */
	struct bpf_redir_neigh next;
	struct hop_flow flow; /* here, because the stack has no room */
};

/* The index is a hash of the question. A question with the same hash replaces the row. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << HOP_BITS);
	__type(key, __u32);
	__type(value, struct hop);
} hops SEC(".maps");

struct router_key {
	__u32 ifindex; /* where the packets arrive */
	__be32 via;    /* as in struct hop */
	__u8 mac[6];
	__u16 pad;
};

/* Further MAC addresses from which next hops send. router.h learns them. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__uint(key_size, sizeof(struct router_key));
	__type(value, __u8);
} routers SEC(".maps");

/* Returns an address in the family of like that only a default route leads to: 0.0.0.2 or ::2. */
static __always_inline union addr far_away(const union addr *like)
{
	return (union addr){ .w = { 0, 0, is_mapped(like) ? V4_MAPPED : 0, bpf_htonl(2) } };
}

/* Reports whether bpf_fib_lookup has found a route. */
static __always_inline bool has_route(long err)
{
	return !err || err == HOP_UNKNOWN;
}

static __always_inline __u32 addr_mix(const union addr *a)
{
	return (a->w[0] ^ a->w[1] ^ a->w[2] ^ a->w[3]) * GOLDEN;
}

static __always_inline struct hop *hop_row(const union addr *to, __u32 detail)
{
	__u32 slot = (addr_mix(to) + detail * GOLDEN) >> (32 - HOP_BITS);

	return bpf_map_lookup_elem(&hops, &slot);
}

/* Reports whether a row lacks the answer. Then it gets the question, with an empty flow. */
static __always_inline bool hop_asks(struct hop *hop, const union addr *to, __u32 detail)
{
	__u32 jiffy = bpf_jiffies64();

	if (hop->jiffy == jiffy && hop->detail == detail && addr_equal(&hop->to, to))
		return false;
	hop->to = *to;
	hop->detail = detail;
	hop->jiffy = jiffy;
	hop->flow = (struct hop_flow){};
	return true;
}

/* Searches the host's routing tables for the answer to a row's question. */
__noinline int hop_find(struct __sk_buff *skb, struct hop *hop)
{
	struct bpf_fib_lookup way = { .family = AF_INET, .ifindex = skb->ifindex, .tot_len = 1 };

	if (!hop)
		return 0;
	way.l4_protocol = hop->flow.protocol;
	way.sport = hop->flow.ports.src;
	way.dport = hop->flow.ports.dst;
	way.ipv6_src[0] = hop->flow.from.w[3];
	way.ipv6_dst[0] = hop->to.w[3];
	if (!is_mapped(&hop->to)) {
		way.family = AF_INET6;
		way.flowinfo = hop->flow.flowinfo;
		__builtin_memcpy(way.ipv6_src, hop->flow.from.w, 16);
		__builtin_memcpy(way.ipv6_dst, hop->to.w, 16);
	}
	hop->err = bpf_fib_lookup(skb, &way, sizeof(way), 0);
	hop->ifindex = way.ifindex;
	hop->via = way.family == AF_INET ? way.ipv6_dst[0] : way.ipv6_dst[3];
	hop->next.nh_family = way.family;
	__builtin_memcpy(hop->next.ipv6_nh, way.ipv6_dst, 16);
	hop->mtu = way.tot_len;
	__builtin_memcpy(hop->dmac, way.dmac, 6);
	__builtin_memcpy(hop->smac, way.smac, 6);
	if (hop->err == HOP_UNKNOWN) { /* in this case, bpf_fib_lookup does not return the MTU */
		__u32 *mtu = &way.flowinfo;

		*mtu = 0;
		bpf_check_mtu(skb, hop->ifindex, mtu, 0, 0);
		hop->mtu = *mtu;
	}
	return 0;
}

/*
 * Returns a next hop to an address. Like all results in this file, it is valid until the next call,
 * and NULL only for the verifier.
 */
static __always_inline struct hop *hop_to(struct __sk_buff *skb, const union addr *to)
{
	struct hop *hop = hop_row(to, 0);

	if (hop && hop_asks(hop, to, 0))
		hop_find(skb, hop);
	return hop;
}

/* Returns the next hop that the host would choose for a flow. An IPv6 flow must be that of skb. */
static __always_inline struct hop *hop_for(struct __sk_buff *skb, const union addr *from,
					   const union addr *to, __u8 protocol, struct ports ports)
{
	__u32 detail = (addr_mix(from) ^ ports.src ^ (__u32)ports.dst << 16) + protocol;
	struct hop *hop = hop_row(to, detail);
	const struct ipv6 *ip;

	if (!hop || !hop_asks(hop, to, detail))
		return hop;
	hop->flow.from = *from;
	hop->flow.ports = ports;
	hop->flow.protocol = protocol;
	ip = packet_start(skb) + ETH_LEN;
	if ((void *)(&ip->version_class_flow + 1) <= packet_end(skb))
		hop->flow.flowinfo = ip->version_class_flow & IPV6_FLOWINFO;
	hop_find(skb, hop);
	return hop;
}

/* Reports whether skb has come from a hop: from its MAC address, or else through its interface. */
static __always_inline bool is_arrival(const struct __sk_buff *skb, const struct hop *hop,
				       bool by_mac)
{
	const struct ethernet *eth = packet_start(skb);

	if (!by_mac)
		return has_route(hop->err) && hop->ifindex == skb->ifindex;
	return !hop->err && (void *)(eth + 1) <= packet_end(skb) && mac_equal(eth->src, hop->dmac);
}

/* Fills the key that says that skb has come from a hop. It returns false if there is none. */
static __always_inline bool router_key_of(struct router_key *key, const struct __sk_buff *skb,
					  const struct hop *hop)
{
	const struct ethernet *eth = packet_start(skb);

	if (!has_route(hop->err) || (void *)(eth + 1) > packet_end(skb))
		return false;
	*key = (struct router_key){ .ifindex = skb->ifindex, .via = hop->via };
	__builtin_memcpy(key->mac, eth->src, 6);
	return true;
}

/* Gives a hop the MAC address of skb, if it is known to send from that one too. */
static __noinline void try_other_mac(struct __sk_buff *skb, struct hop *hop)
{
	struct router_key key;

	if (router_key_of(&key, skb, hop) && bpf_map_lookup_elem(&routers, &key)) {
		hop->err = 0;
		__builtin_memcpy(hop->dmac, key.mac, 6);
	}
}

/*
 * Makes the try i of hop_back(), and reports whether it is the last. Its source is in 0.0.0.0/8 or
 * ::/32, which nobody uses. The first few are the same each time, so that their answer is too.
 * Global, so verified once and not for every try.
 */
__noinline bool hop_try(struct __sk_buff *skb, struct hop *hop, __u32 i, bool by_mac)
{
	if (!hop)
		return true;
	if (i >= TRIES_FEW)
		i += hop->jiffy * TRIES_MANY;
	hop->flow.from.w[is_mapped(&hop->to) ? 3 : 1] = bpf_htonl(i & 0xffffff);
	hop_find(skb, hop);
	if (!i && by_mac && !is_arrival(skb, hop, true))
		try_other_mac(skb, hop);
	return !has_route(hop->err) || is_arrival(skb, hop, by_mac);
}

/* Global, so verified only once. */
__noinline int hop_search(struct __sk_buff *skb, struct hop *hop, __u32 tries, bool by_mac)
{
	for (__u32 i = 0; i < TRIES_MANY && i < tries && !hop_try(skb, hop, i, by_mac); i++)
		;
	return 0;
}

/*
 * Reports whether skb has come from one of the next hops to an address, as is_arrival() means it.
 * No helper lists them, so it asks for the route with other sources until it gets that one.
 */
static __always_inline bool hop_back(struct __sk_buff *skb, const union addr *to, __u32 tries,
				     bool by_mac)
{
	const struct ethernet *eth = packet_start(skb);
	__u32 detail = skb->ifindex;
	struct hop *hop;

	if (by_mac && (void *)(eth + 1) <= packet_end(skb))
		detail = *(const __u32 *)(eth->src + 2) ^ *(const __u16 *)eth->src;
	detail += tries << 24;
	hop = hop_row(to, detail);
	if (!hop)
		return false;
	if (hop_asks(hop, to, detail))
		hop_search(skb, hop, tries, by_mac);
	return is_arrival(skb, hop, by_mac);
}

#define FIB_LOOKUP_OUTPUT 2 /* only routes through the given interface */

/*
 * Reports whether the default route leads to an IPv4 address, and skb has come from the router of
 * another default route. A sender whose own link has failed uses that one. Global, so verified only
 * once.
 */
__noinline bool from_backup(struct __sk_buff *skb, __be32 sender)
{
	struct bpf_fib_lookup way = { .family = AF_INET, .ifindex = skb->ifindex, .tot_len = 1 };
	union addr to = { .w = { 0, 0, V4_MAPPED, sender } };
	const struct hop *hop = hop_to(skb, &to);
	const struct ethernet *eth;
	__u8 router[6] __attribute__((aligned(4)));
	__be32 via;

	if (!hop || !has_route(hop->err))
		return false;
	via = hop->via;
	to = far_away(&to);
	hop = hop_to(skb, &to);
	if (!hop || !has_route(hop->err) || hop->via != via)
		return false;
	way.ipv6_dst[0] = to.w[3];
	if (bpf_fib_lookup(skb, &way, sizeof(way), FIB_LOOKUP_OUTPUT))
		return false;
	__builtin_memcpy(router, way.dmac, sizeof(router));
	eth = packet_start(skb);
	return (void *)(eth + 1) <= packet_end(skb) && mac_equal(eth->src, router);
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
		return bpf_redirect_neigh(hop->ifindex, &hop->next, sizeof(hop->next), 0);
	}
	if ((void *)(eth + 1) > packet_end(skb))
		return DROP_UNREACHABLE;
	__builtin_memcpy(eth->dst, hop->dmac, 6);
	__builtin_memcpy(eth->src, hop->smac, 6);
	return bpf_redirect(hop->ifindex, 0);
}
