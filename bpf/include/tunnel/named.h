/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A container that connects to another node has the address of its own node. The other node may
 * pass it on to a container, for a host port. So each packet that can open such a flow takes the
 * tunnel, and its frame has the container's address (origin.h). The other node gives the packet
 * to its network stack at the interface where it would have come without the tunnel. So its
 * firewall sees no difference.
 *
 * Some packets cannot be named. So the other node takes a packet without a name for one of the node
 * itself only if a container's packet would have had a name: see note_unnamed(). And such a packet
 * has a hint (hint.h).
 */
#pragma once

#include "nat/too_long.h"
#include "tunnel/mss.h"
#include "tunnel/frame.h"
#include "packet/hint.h"
#include "policy/host.h"
#include "nat/nat.h"
#include "peer/origin.h"
#include "policy/policy.h"
#include "policy/proxy.h"

#define VNI_NAMED ID_UNMANAGED /* older nodes take it for a packet of the node */

/* Returns the interface of the container for which the stack sends skb, or another number. */
static __always_inline __u32 interface_behind(struct __sk_buff *skb, const struct packet *p)
{
	const struct bpf_sock *sk = from_proxy(skb) ? skb->sk : 0;
	__u32 ifindex = entered_by(skb);
	union addr own = {};

	if (sk) { /* the proxy's socket has the container's address */
		own.w[0] = sk->src_ip6[0];
		own.w[1] = sk->src_ip6[1];
		own.w[2] = sk->src_ip6[2];
		own.w[3] = sk->src_ip6[3];
		asm volatile("" ::: "memory"); /* the verifier allows only fixed offsets in sk */
		if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
			own.d[0] = 0;
			own.w[2] = V4_MAPPED;
			own.w[3] = sk->src_ip4;
		}
		ipcache_peer(&own, p->ethertype, &ifindex);
	}
	return ifindex;
}

/*
 * Lowers the MSS that a proxy announces in the name of a container. The peer's packets take the
 * route to that container, whose MTU may be below that of the proxy's route. Global, so verified
 * only once.
 */
__noinline int clamp_for_container(struct __sk_buff *skb, const struct packet *p)
{
	__u32 ifindex, mtu = 0;

	if (!p || !may_be_syn(p))
		return 0;
	ifindex = interface_behind(skb, p);
	if (ifindex > LOOPBACK)
		bpf_check_mtu(skb, ifindex, &mtu, 0, 0);
	return clamp_syn(skb, p, mtu);
}

/* Returns the container for which the host's network stack sends skb, or NULL. */
static __noinline const struct endpoint_value *container_behind(struct __sk_buff *skb,
								const struct packet *p)
{
	__u32 ifindex = interface_behind(skb, p);
	const struct endpoint_value *e = ifindex > LOOPBACK ? endpoint_find(ifindex) : 0;

	if (!e && (from_adopted(skb) || (skb->mark & MARK_MASK) == MARK_NAMED))
		return endpoint_find(adopted_behind(skb));
	return e;
}

/* Returns the address of the node t for the tunnel, if possible in the family of p. */
static __always_inline union addr tunnel_end(const struct tunnel *t, const struct packet *p)
{
	const union addr *ipv6 = (const union addr *)t->ipv6;

	if (t->ipv4 && (is_mapped(&p->dst) || !(ipv6->d[0] | ipv6->d[1])))
		return machine_at(t->ipv4);
	return *ipv6;
}

/* Reports whether a is an address of the node t for the tunnel. */
static __always_inline bool is_tunnel_end(const struct tunnel *t, const union addr *a)
{
	return is_mapped(a) ? t->ipv4 == a->w[3] : addr_equal(a, (const union addr *)t->ipv6);
}

/*
 * Reports whether the packet of a container that does not otherwise use the tunnel can take it, to
 * or from the node t. The way to a node, and so to an API server, must not end at a firewall that
 * drops the tunnel. Between IPv6 addresses, the kernel does not send a frame in fragments.
 */
static __noinline bool tunnel_carries(struct __sk_buff *skb, const struct packet *p,
				      const struct overlay *o, const struct tunnel *t)
{
	union addr end = tunnel_end(t, p);

	if (slaves || bpf_map_lookup_elem(&blocked, &end))
		return false;
	return (o->enable_ipv4 && t->ipv4) || p->protocol != PROTO_UDP ||
	       fits_link(skb, p, o->ifindex);
}

/*
 * Reports whether the frame goes to, or with in comes from, the MAC address of the node t itself.
 * In some clouds one MAC address stands for all machines, and so also for the default router.
 */
static __noinline bool is_adjacent(struct __sk_buff *skb, const struct packet *p,
				   const struct tunnel *t, bool in)
{
	union addr to = t->ipv4 ? machine_at(t->ipv4) : tunnel_end(t, p);
	const struct hop *hop = hop_to(skb, &to);
	__be32 node = to.w[3];
	__u8 mac[6] __attribute__((aligned(4)));

	if (!hop || hop->err || hop->via != node || hop->ifindex != skb->ifindex ||
	    bpf_skb_load_bytes(skb, in ? sizeof(mac) : 0, mac, sizeof(mac)) ||
	    !mac_equal(mac, hop->dmac))
		return false;
	to = far_away(&to);
	hop = hop_to(skb, &to);
	return hop && (hop->err || hop->via == node || !mac_equal(mac, hop->dmac));
}

/*
 * Sends p, which leaves the node with its address, through the tunnel if somebody else opens a flow
 * with it: a container to another node, or anybody whom kube-proxy forwards to a container there.
 * An address that is not for the tunnel can move before the log knows it. So it counts only while
 * the frame goes to that node anyway. A reply may have such a source, which that node would refuse.
 */
static __noinline enum result send_named(struct __sk_buff *skb, const struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct endpoint_value *from;
	const struct tunnel *t, *here;
	__u32 mark = skb->mark & MARK_MASK, ifindex;

	if (!o || (p->flags & PKT_RELATED) || (from_host(skb) && !from_proxy(skb)))
		return TC_ACT_UNSPEC;
	t = tunnel_find(&p->dst);
	here = t ? tunnel_find(&p->src) : 0; /* the other node accepts no other source */
	if (!t || !here || !(here->flags & TUNNEL_HERE))
		return TC_ACT_UNSPEC;
	if (!t->flags) {
		if (!is_host(ipcache_peer(&p->src, p->ethertype, &ifindex)) ||
		    !tunnel_carries(skb, p, o, t))
			return TC_ACT_UNSPEC;
		return bpf_redirect(o->ifindex, 0);
	}
	if (mark == MARK_SERVED || mark == MARK_REPLY || t->flags != TUNNEL_NODE ||
	    !(here->flags & TUNNEL_NODE) || !is_other_node(&p->dst))
		return TC_ACT_UNSPEC;
	from = container_behind(skb, p);
	if (!from || (!is_tunnel_end(t, &p->dst) && !is_adjacent(skb, p, t, false)))
		return TC_ACT_UNSPEC;
	if (((from->flags & ENDPOINT_ADOPTED) || (o->native & NATIVE_SENDS)) &&
	    !tunnel_carries(skb, p, o, t))
		return TC_ACT_UNSPEC;
	if (!from_proxy(skb))
		set_mark(skb, MARK_NAMED);
	return bpf_redirect(o->ifindex, 0);
}

/*
 * Reports whether skb is a frame of another network's tunnel around a packet of a proxy. It has the
 * proxy's mark and socket, but is the node's own. Call it before hint_for(), which notes the
 * packet.
 */
static __always_inline bool is_proxys_frame(const struct __sk_buff *skb)
{
	return from_proxy(skb) && skb->tc_index == INDEX_HINTED;
}

/*
 * Returns the TTL that p needs if it leaves without a name (hint.h), or 0. Each packet of a flow
 * gets it, because any one can make the receiver's entry. Call it before leave() changes the
 * source. Global, so verified only once.
 */
__noinline int hint_for(struct __sk_buff *skb, const struct packet *p)
{
	__u32 mark = skb->mark & MARK_MASK;
	const struct ipcache_value *from, *to;
	union addr key;

	if (!p || (p->flags & PKT_RELATED) || is_portless(p->protocol) || !overlay_get() ||
	    (!slaves && from_host(skb) && !from_proxy(skb)) || is_proxys_frame(skb))
		return 0;
	key = p->dst;
	to = bpf_map_lookup_elem(&ipcache, key.b);
	if (!to || to->ifindex ||
	    (!is_remote_node(to->peer) && base_class(to->peer, p->ethertype) != CLASS_POD))
		return 0;
	key = p->src;
	from = bpf_map_lookup_elem(&ipcache, key.b);
	if (from && from->ifindex) {
		if (from_proxy(skb))
			skb->tc_index = INDEX_HINTED;
		return is_remote_node(to->peer) && !from_stranger(skb) ? TTL_CONTAINER : 0;
	}
	if (from_host(skb) && !from_proxy(skb))
		return 0;
	/* Another node may have a new address of this one in its maps first. */
	if (from ? !is_host(from->peer) : !host_has(skb, &key))
		return 0;
	if (container_behind(skb, p)) {
		if (from_proxy(skb))
			skb->tc_index = INDEX_HINTED;
		return TTL_CONTAINER;
	}
	if (mark == MARK_NAMED || mark == MARK_BY_HOST || skb->tc_index == INDEX_ROUTED ||
	    (!from_proxy(skb) && !from_stranger(skb) && mark != MARK_CLIENT))
		return TTL_CONTAINER;
	return skb->tc_index == INDEX_HINTED ? 0 : TTL_OUTSIDE;
}

/* Nodes with IPVLAN name nobody. They give their containers ports from this one on, or near it. */
#define FIRST_NAT_PORT 61000

/*
 * Notes whether another node has surely sent p itself. p arrives without the tunnel, and can open
 * a flow. Global, so verified only once.
 */
__noinline int note_unnamed(struct __sk_buff *skb, const struct packet *p)
{
	const struct service_config *cfg = service_config_get();
	const struct overlay *o = overlay_get();
	const struct tunnel *from, *to;
	__u32 ifindex;
	bool sure;

	if (!p || !o || !cfg || (skb->mark & MARK_MASK) == MARK_NAMED ||
	    (p->protocol == PROTO_UDP && p->dst_port == o->port))
		return 0;
	if (!is_other_node(&p->src)) {
		if (routed_node(&p->src) && !from_adopted(skb))
			skb->tc_index = INDEX_ROUTED;
		return 0;
	}
	if (!is_host(ipcache_peer(&p->dst, p->ethertype, &ifindex))) {
		skb->tc_index = unnamed_index(p, true); /* it is for no host port */
		return 0;
	}
	if (hint_read(skb, p) == CT_UNSURE) {
		skb->tc_index = INDEX_HINTED;
		return 0;
	}
	from = tunnel_find(&p->src);
	to = tunnel_find(&p->dst);
	sure = from && to && !p->link && tunnel_carries(skb, p, o, from) &&
	       (is_tunnel_end(to, &p->dst) || is_adjacent(skb, p, from, true));
	if ((o->native & NATIVE_TAKES) &&
	    (bpf_ntohs(p->src_port) >= FIRST_NAT_PORT || nat_is_port(cfg, p->src_port)))
		sure = false;
	skb->tc_index = unnamed_index(p, sure);
	return 0;
}

/*
 * Reports whether a container might have sent p to a host port, if p has the address of another
 * node. p enters the container to, and has come without the tunnel. Another network also leads
 * the packets of nodes to an adopted container, through interfaces without the programs.
 */
static __noinline bool is_unsure(const struct __sk_buff *skb, const struct packet *p,
				 const struct endpoint_value *to)
{
	if (to->flags & ENDPOINT_ADOPTED)
		return skb->tc_index == unnamed_index(p, false);
	return !slaves && skb->tc_index != unnamed_index(p, true) && !introduction(p);
}

/*
 * Ends the flow ct if its port now belongs to another container of the same node. p enters a
 * container, and has MARK_NAMED.
 */
static __noinline void check_named(const struct __sk_buff *skb, const struct packet *p,
				   struct ct_value *ct)
{
	if (if_judged(ct) && ct_src_side(p) == (ct->flags & CT_ORIGIN) &&
	    !(p->flags & PKT_RELATED) &&
	    !((ct->flags & CT_HIDDEN) && ct->src_identity == named_identity(skb)))
		ct->expires = now_seconds();
}

/*
 * Adds the address of the container from to the frame of p. If there is no room for an IPv6
 * address, its IPv4 address says as well who it is.
 */
static __noinline long tell_container(struct __sk_buff *skb, const struct packet *p,
				      const struct endpoint_value *from)
{
	union addr own;
	long result = 1;

	__builtin_memcpy(own.b, from->ipv6, 16);
	if (!is_mapped(&p->src))
		result = origin_tell(skb, p, &own);
	if (result <= 0 || !from->ipv4)
		return result;
	own = machine_at(from->ipv4);
	return origin_tell(skb, p, &own);
}

/*
 * Names the container whose packet p the host forwards to a container of another node, with the
 * node's address, as kube-proxy does. Older nodes ignore that. It returns a negative number if it
 * fails. Global, so verified only once.
 */
__noinline int tell_forwarded(struct __sk_buff *skb, const struct packet *p)
{
	const struct endpoint_value *from;
	__u32 mark = skb->mark & MARK_MASK, ifindex;
	__be16 tag = ORIGIN_POD;

	if (!p || !(nat_may_open(p) || p->protocol == PROTO_SCTP) ||
	    !is_host(ipcache_peer(&p->src, p->ethertype, &ifindex)))
		return 0;
	if (mark == MARK_NAMED || mark == MARK_BY_HOST ||
	    (from_stranger(skb) && from_far_container(skb)))
		return bpf_skb_store_bytes(skb, 6, &tag, sizeof(tag), 0);
	from = container_behind(skb, p);
	return from ? tell_container(skb, p, from) : 0;
}

/* Reports whether the source MAC address of a frame has the tag of origin_tell(). */
static __always_inline bool tells_origin(const struct ethernet *eth)
{
	__be16 tag = *(const __be16 *)eth->src;

	return tag == ORIGIN_IPV4 || tag == ORIGIN_IPV6 || tag == ORIGIN_HASH;
}

/* Reports whether the frame from the tunnel is one of tell_forwarded(). */
static __always_inline bool is_forwarded(struct __sk_buff *skb)
{
	const struct ethernet *eth = packet_start(skb);

	if ((void *)(eth + 1) > packet_end(skb))
		return false;
	return *(const __be16 *)eth->src == ORIGIN_POD ||
	       ((skb->mark & MARK_MASK) != MARK_CLIENT && tells_origin(eth));
}

/*
 * Writes the identity of the container that has sent p into skb->tc_index, and remembers its
 * address. A node can name only its own containers. One that is not known counts as unmanaged.
 */
static __noinline void note_container(struct __sk_buff *skb, const struct packet *p)
{
	struct origin_value v __attribute__((aligned(8))) = { .identity = ID_UNMANAGED };
	struct origin_key key __attribute__((aligned(8))) = named_key_of(p);
	union addr *told = (union addr *)v.addr;
	const struct tunnel *node = tunnel_find(&p->src), *t;
	__u32 ifindex;
	__u64 peer;

	t = origin_read(skb, told) ? tunnel_find(place_of(told)) : 0;
	if (node && t && t->node == node->node) {
		peer = ipcache_peer(told, p->ethertype, &ifindex);
		if (!(peer & PEER_CIDR) && (__u32)peer >= ID_FIRST_DYNAMIC &&
		    (__u32)peer < ID_FIRST_REMOTE)
			v.identity = peer;
	}
	if (v.identity == ID_UNMANAGED || is_mapped(told) != is_mapped(&p->src))
		*told = (union addr){};
	skb->tc_index = v.identity;
	bpf_map_update_elem(&origins, &key, &v, BPF_ANY);
}

/*
 * Makes a packet arrive at the interface that leads to from. It returns TC_ACT_UNSPEC if that is
 * not known.
 */
static __noinline enum result arrive_plainly(struct __sk_buff *skb, const union addr *from)
{
	const struct hop *hop = hop_to(skb, from);
	struct ethernet *eth = packet_start(skb);

	if (!hop || hop->err || hop->ifindex == skb->ifindex || (void *)(eth + 1) > packet_end(skb))
		return TC_ACT_UNSPEC;
	__builtin_memcpy(eth->dst, hop->smac, 6);
	__builtin_memcpy(eth->src, hop->dmac, 6);
	return bpf_redirect(hop->ifindex, BPF_F_INGRESS);
}
