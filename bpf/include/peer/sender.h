/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * This file finds out who sent a packet that enters a container. The source address can be
 * wrong: a host outside can write any address, and the host's network stack may have
 * translated it (masquerade). The interface through which the packet entered the node
 * cannot be forged.
 */
#pragma once

#include "maps/abi_origin.h"
#include "peer/arrival.h"
#include "track/conntrack.h"
#include "track/ipcache.h"
#include "peer/overlay.h"
#include "packet/packet.h"

/*
 * Containers have IPVLAN slaves of an interface to the outside, in layer 3 mode, and no
 * veth pairs. Then the hooks are in the containers' namespaces. There, packets cannot
 * bypass another container's hook, and no proxy listens. Only packets from outside have a
 * mark, which uplink_in() sets.
 */
const volatile bool slaves = false;

/*
 * Reports whether an adopted endpoint sent the packet. If it went through a bridge to the
 * host's network stack, the incoming interface seems to be the bridge.
 */
static __always_inline bool from_adopted(const struct __sk_buff *skb)
{
	return (skb->mark & MARK_MASK) == MARK_ADOPTED;
}

#define INDEX_ROUNDS 32 /* of 65,536 interface numbers each */

/*
 * Returns the interface of the adopted container that has sent skb through a bridge, or 0. The
 * packet has only the low 16 bits of that number (deliver.h). Global, so verified only once.
 */
__noinline __u32 adopted_behind(struct __sk_buff *skb)
{
	for (__u32 high = 0; high < INDEX_ROUNDS; high++) {
		__u32 ifindex = high << 16 | skb->tc_index;
		const struct endpoint_value *e = endpoint_find(ifindex);

		if (e && (e->flags & ENDPOINT_ADOPTED))
			return ifindex;
	}
	return 0;
}

/*
 * Reports whether the packet entered the node through an interface that belongs to no
 * container, or nothing proves the contrary.
 */
static __always_inline bool from_outside(const struct __sk_buff *skb)
{
	if (slaves)
		return (skb->mark & MARK_MASK) && (skb->mark & MARK_SOCKET_MASK) != MARK_CHECK;
	return !from_host(skb) && !from_adopted(skb) && !endpoint_find(entered_by(skb));
}

/*
 * Reports whether the packet entered the node from outside, and is not known to come from
 * another node. Known packets come from the device of the tunnel, or have the mark of a
 * program that checked the sender.
 */
static __always_inline bool from_stranger(const struct __sk_buff *skb)
{
	const struct overlay *o = overlay_get();
	__u32 mark = skb->mark & MARK_MASK;

	return from_outside(skb) && mark != MARK_STRAIGHT && mark != MARK_BY_HOST &&
	       !(o && entered_by(skb) == o->ifindex);
}

/*
 * Reports whether an address belongs to another node's containers. Only nodes may use it.
 */
static __noinline bool is_elsewhere(const union addr *a)
{
	const struct tunnel *t = overlay_get() ? tunnel_find(a) : 0;

	return t && !t->flags;
}

/* Reports whether an address belongs to another node of this cluster. */
static __noinline bool is_other_node(const union addr *a)
{
	__u32 ifindex;
	__u64 peer = ipcache_peer(a, 0, &ifindex);

	return is_remote_node(peer) && ((__u32)peer == ID_REMOTE_NODE || tunnel_find(a));
}

/* Reports whether e has this address. */
static __always_inline bool owns(const struct endpoint_value *e, const union addr *addr,
				 __be16 ethertype)
{
	const union addr *ipv6 = (const union addr *)e->ipv6;

	if (ethertype == bpf_htons(ETHERTYPE_IPV4))
		return e->ipv4 && addr->w[3] == e->ipv4;
	return (ipv6->d[0] | ipv6->d[1]) && addr_equal(addr, ipv6);
}

/*
 * Returns the record of p's connection if it says who the client is, or NULL. Only the first
 * packet of a connection shows that. If the connection goes to the proxy, its other packets are
 * judged too, by this record.
 */
static __always_inline const struct ct_value *introduction(const struct packet *p)
{
	const struct ct_value *ct;

	if (p->protocol != PROTO_TCP || (p->flags & PKT_OPENS))
		return 0;
	ct = ct_of(p);
	return ct && (ct->flags & (CT_INTRODUCED | CT_FORWARDED)) &&
			       !ct_expired(ct, now_seconds()) ?
		       ct :
		       0;
}

/* Returns the identity of the container that another node has named. skb has MARK_NAMED. */
static __always_inline __u32 named_identity(const struct __sk_buff *skb)
{
	return skb->tc_index ?: ID_UNMANAGED;
}

/*
 * Reports whether an address is 169.254.7.127 or fd16:9254:7127:1337:ffff:ffff:ffff:ffff. Istio's
 * ambient mode gives this source to the node's own connections to pods, such as the kubelet's
 * probes, and lets them bypass its proxy.
 */
static __always_inline bool is_ambient_probe(const union addr *a)
{
	if (is_mapped(a))
		return a->w[3] == bpf_htonl(0xa9fe077f);
	return a->w[0] == bpf_htonl(0xfd169254) && a->w[1] == bpf_htonl(0x71271337) &&
	       a->d[1] == ~0ULL;
}

#define SENDER_AS_ADDRESS 0	  /* the source address is right */
#define SENDER_CHANGED 0xffffffff /* a row was replaced meanwhile: call again */
#define SENDER_NODE 15		  /* another node, whose source address was checked */
#define SENDER_CLIENT 14 /* a client outside, whose address that node has replaced with its own */

/*
 * Returns the identity of the sender of p. It is ID_WORLD for a packet from outside, and
 * SENDER_NODE or SENDER_CLIENT for one from another node. If a container's address was
 * translated, it is the identity of that container; for one on this node, *hidden is set to its
 * interface. Otherwise it is SENDER_AS_ADDRESS. A container that reaches itself through the host
 * counts as the host, which has translated its address for that. The host itself sends packets
 * to adopted endpoints from the address of their bridge, which other nodes may also have.
 */
static __noinline __u32 find_sender(struct __sk_buff *skb, const struct packet *p, __u32 *hidden)
{
	__u32 in = entered_by(skb), identity;
	const struct endpoint_value *from;

	if (slaves && p->direction == DIR_INGRESS) {
		if ((skb->mark & MARK_MASK) == MARK_BY_HOST)
			return SENDER_NODE;
		return from_outside(skb) ? ID_WORLD : SENDER_AS_ADDRESS;
	}
	if (p->direction == DIR_INGRESS && !in && (skb->mark & MARK_MASK) != MARK_FROM_PROXY) {
		if (is_ambient_probe(&p->src))
			return skb->sk ? ID_HOST : ID_WORLD;
		from = endpoint_find(p->ifindex);
		if (!from || !(from->flags & ENDPOINT_ADOPTED))
			return SENDER_AS_ADDRESS;
		/* Without a socket, Linux may speak for somebody else, as with SYNPROXY. */
		if (skb->sk || is_remote_node(ipcache_peer(&p->src, p->ethertype, &in)))
			return ID_HOST;
		return SENDER_AS_ADDRESS;
	}
	if (p->direction == DIR_EGRESS || !in || in == LOOPBACK || in == p->ifindex)
		return SENDER_AS_ADDRESS;
	from = endpoint_find(in);
	if (!from && from_adopted(skb)) {
		ipcache_peer(&p->src, p->ethertype, &in);
		if (in)
			return SENDER_AS_ADDRESS;
		in = adopted_behind(skb); /* the host has translated the address */
		from = in == p->ifindex ? 0 : endpoint_find(in);
		if (!from)
			return ID_WORLD;
	}
	if (!from) {
		const struct overlay *o = overlay_get();
		__u32 mark = skb->mark & MARK_MASK;
		const struct ct_value *first;

		if (!o)
			return ID_WORLD;
		if (mark == MARK_NAMED)
			return named_identity(skb);
		if (in == o->ifindex && mark == MARK_CLIENT)
			return SENDER_CLIENT;
		first = introduction(p);
		identity = !first			? 0 :
			   first->flags & CT_INTRODUCED ? first->src_identity :
							  ID_WORLD;
		if (identity > ID_WORLD)
			return identity;
		if (in != o->ifindex && mark != MARK_STRAIGHT && mark != MARK_BY_HOST)
			return ID_WORLD;
		return identity == ID_WORLD ? SENDER_CLIENT : SENDER_NODE;
	}
	identity = owns(from, &p->src, p->ethertype) ? SENDER_AS_ADDRESS : from->identity;
	if (identity)
		*hidden = in;
	return endpoint_is(from, in) ? identity : SENDER_CHANGED;
}

/* Returns the peer for an address in the world about which nothing is known. */
static __noinline __u64 world_peer(__be16 ethertype)
{
	struct ipcache_lpm_key all = {};
	bool ipv4 = ethertype == bpf_htons(ETHERTYPE_IPV4);
	struct ipcache_value *v;

	if (ipv4) {
		all.prefixlen = 96;
		all.addr[10] = all.addr[11] = 0xff;
	}
	v = bpf_map_lookup_elem(&ipcache_lpm, &all);
	if (v)
		return v->peer;
	return ipv4 ? ID_WORLD_IPV4 : ID_WORLD_IPV6;
}
