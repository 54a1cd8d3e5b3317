/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Packets to other nodes. If the other side of a flow is behind the tunnel, its struct
 * ct_side has no ifindex, and contains the IPv4 address of the node instead of a MAC
 * address. So established packets need no look-up for it.
 */
#pragma once

#include "maps/abi_overlay.h"
#include "track/conntrack.h"
#include "peer/hop.h"

struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_lpm_key);
	__type(value, struct tunnel);
} tunnels SEC(".maps");

/*
 * The adopted containers that another network routes. They are in no range of `tunnels`. The
 * value is an address of their node.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 1 << 20);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_lpm_key);
	__type(value, union addr);
} routed SEC(".maps");

/* Addresses of nodes that answer, but not through the tunnel. The agent's probes find them. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1 << 16);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, union addr);
	__type(value, __u8);
} blocked SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct overlay);
} overlay SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct framing);
} framing SEC(".maps");

/* The node's IPv6 address for the tunnel; zero: it has none. `framing` has that for IPv4. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, union addr);
} tunnel_source SEC(".maps");

/*
 * The longest IP packet that passes the tunnel without fragments; 0: not known. The device's MTU is
 * larger if this is below 1280.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} tunnel_mtu SEC(".maps");

static __always_inline struct framing framing_get(void)
{
	__u32 zero = 0;
	const struct framing *f = bpf_map_lookup_elem(&framing, &zero);

	return f ? *f : (struct framing){};
}

/* Returns NULL if this node has no tunnel. */
static __always_inline const struct overlay *overlay_get(void)
{
	__u32 zero = 0;
	const struct overlay *o = bpf_map_lookup_elem(&overlay, &zero);

	return o && o->ifindex ? o : 0;
}

static __noinline const struct tunnel *tunnel_find(const union addr *a)
{
	struct ipcache_lpm_key key = { .prefixlen = 128 };

	__builtin_memcpy(key.addr, a->b, sizeof(key.addr));
	return bpf_map_lookup_elem(&tunnels, &key);
}

/* Reports whether an address is outside the cluster, and in no node's range. */
static __always_inline bool is_stranger(const __u8 *addr)
{
	return !is_member(addr) && !tunnel_find((const union addr *)addr);
}

/* Returns an address of the node of a routed container, or NULL. */
static __noinline const union addr *routed_node(const union addr *a)
{
	struct ipcache_lpm_key key = { .prefixlen = 128 };

	__builtin_memcpy(key.addr, a->b, sizeof(key.addr));
	return bpf_map_lookup_elem(&routed, &key);
}

/* Returns the address under which `tunnels` has the node of a. */
static __always_inline const union addr *place_of(const union addr *a)
{
	return routed_node(a) ?: a;
}

/*
 * Returns the IPv4 address of the other side's node; 0: it has none, or is not behind the
 * tunnel.
 */
static __always_inline __be32 side_node(const struct ct_side *side)
{
	return *(const __be32 *)side->mac;
}

/* How the other side is reached without the host's network stack. */
#define SIDE_TUNNELLED 1
#define SIDE_SERVED 2 /* a client outside, past the host's network stack */

static __always_inline bool side_is_tunnelled(const struct ct_side *side)
{
	return !side->ifindex && side->mac[4] == SIDE_TUNNELLED;
}

static __always_inline bool side_is_served(const struct ct_side *side)
{
	return !side->ifindex && side->mac[4] == SIDE_SERVED;
}

/* Records in side that it is reached through t. */
static __always_inline void side_set_tunnel(struct ct_side *side, const struct tunnel *t,
					    const struct overlay *o)
{
	*(__be32 *)side->mac = o->enable_ipv4 ? t->ipv4 : 0;
	side->mac[4] = SIDE_TUNNELLED;
}

/*
 * Reports whether skb comes from another node, and did not pass the host's network stack on
 * this one.
 */
static __always_inline bool is_off_tunnel(struct __sk_buff *skb, const struct overlay *o)
{
	struct bpf_tunnel_key key;

	if ((skb->mark & MARK_MASK) == MARK_STRAIGHT)
		return true;
	return entered_by(skb) == o->ifindex &&
	       (!bpf_skb_get_tunnel_key(skb, &key, sizeof(key), 0) ||
		!bpf_skb_get_tunnel_key(skb, &key, sizeof(key), BPF_F_TUNINFO_IPV6));
}

/*
 * Finds out whether the other side of p is reached through the tunnel. p opens a flow, and
 * its other side is not a local endpoint. side is the other side. A flow from a container
 * to a node itself goes through the host's network stack, because that node translates
 * ports of services only at the interfaces to the outside. It returns 0 or the reason to
 * drop p: a container that could send packets of the tunnel protocol to a node could
 * pretend to be others.
 */
static __noinline enum reason find_tunnel(struct __sk_buff *skb, const struct packet *p,
					  struct ct_side *side)
{
	const struct overlay *o = overlay_get();
	bool egress = p->direction == DIR_EGRESS;
	__u32 mark = skb->mark & MARK_MASK;
	const struct tunnel *t;

	/*
	 * The host's connection tracking has not seen p, so it must not see the replies. Those of
	 * an adopted container may be too long for the tunnel.
	 */
	if (!egress && !side->ifindex &&
	    (mark == MARK_SERVED ||
	     (mark == MARK_CLIENT && side->by_host && o && is_off_tunnel(skb, o)))) {
		side->mac[4] = SIDE_SERVED;
		return 0;
	}
	if (!o || side->ifindex || (!egress && !is_off_tunnel(skb, o)))
		return 0;
	t = tunnel_find(egress ? &p->dst : &p->src);
	if (egress && p->protocol == PROTO_UDP && p->dst_port == o->port &&
	    (!t || (t->flags & TUNNEL_NODE)))
		return REASON_TUNNEL_FORGED;
	if (!t || (t->flags & TUNNEL_HERE))
		return 0;
	if ((egress && (t->flags & TUNNEL_NODE)) || side->by_host)
		return 0;
	side_set_tunnel(side, t, o);
	return 0;
}

/* Updates the address of the other side of p's flow, if it is behind the tunnel. */
static __noinline void renew_tunnel(const struct packet *p, struct ct_side *side)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;

	if (!side_is_tunnelled(side))
		return;
	t = tunnel_find(place_of(p->direction == DIR_EGRESS ? &p->dst : &p->src));
	if (o && t && !(t->flags & TUNNEL_HERE))
		side_set_tunnel(side, t, o);
	else
		side->mac[4] = 0;
}

/*
 * Sets the node to which the tunnel sends a packet: ipv4 or, if that is 0, the node of dst.
 * vni is ID_WORLD if the sender is outside the cluster, else 0. The source is the node's address:
 * the route would choose that of a link, which other nodes may not know.
 */
static __always_inline enum reason address_tunnel(struct __sk_buff *skb, __be32 ipv4,
						  const union addr *dst, __u32 vni)
{
	struct {
		struct bpf_tunnel_key key;
		__u32 local_ipv6[4]; /* like remote_ipv6; since Linux 5.19 */
	} k = { .key.tunnel_id = vni };
	__u64 flags = BPF_F_ZERO_CSUM_TX;
	struct ethernet *eth;

	if (ipv4) {
		k.key.remote_ipv6[0] = bpf_ntohl(ipv4);
		k.local_ipv6[0] = bpf_ntohl(framing_get().ipv4);
	} else {
		const struct tunnel *t = tunnel_find(dst);
		const union addr *source;
		__u32 zero = 0;

		if (!t)
			return REASON_NO_ENDPOINT;
		__builtin_memcpy(k.key.remote_ipv6, t->ipv6, sizeof(k.key.remote_ipv6));
		source = bpf_map_lookup_elem(&tunnel_source, &zero);
		if (source)
			__builtin_memcpy(k.local_ipv6, source->w, sizeof(k.local_ipv6));
		flags = BPF_F_TUNINFO_IPV6;
	}
	if (bpf_skb_set_tunnel_key(skb, &k.key, sizeof(k), flags) &&
	    bpf_skb_set_tunnel_key(skb, &k.key, sizeof(k.key), flags))
		return REASON_NO_ENDPOINT;
	eth = packet_start(skb);
	if ((void *)(eth + 1) > packet_end(skb))
		return REASON_MALFORMED;
	__builtin_memcpy(eth->dst, OVERLAY_MAC, 6);
	__builtin_memcpy(eth->src, OVERLAY_SENDER, 6);
	return 0;
}
