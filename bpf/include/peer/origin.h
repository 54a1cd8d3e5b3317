/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A client keeps its identity when its address is replaced (ADR 61). A node that forwards a client
 * of a service tells the backend's node the client's address, in parts of the frame that older
 * nodes ignore. The inner source MAC address has a tag of two bytes, and four bytes of data.
 */
#pragma once

#include "maps/abi_origin.h"
#include "peer/sender.h"

#define ORIGIN_IPV4 bpf_htons(0x0200 | 'c') /* the data is the IPv4 address */
#define ORIGIN_IPV6 bpf_htons(0x0200 | 'p') /* the IPv6 address follows the packet, as padding */
#define ORIGIN_HASH bpf_htons(0x0200 | 'h') /* the data is only a hash of the IPv6 address */
#define ORIGIN_POD                                                                                 \
	bpf_htons(0x0200 | 'u') /* no data: the client is a container of a third node              \
				 */

struct origin_padding {
	__u32 addr[4];
	__sum16 checksum; /* so that the padding changes no checksum that is computed later */
} __attribute__((packed, aligned(2)));

/* backward says that p goes to the client. */
static __always_inline struct origin_key origin_key_of(const struct packet *p, bool backward)
{
	struct origin_key key = { .protocol = p->protocol };

	__builtin_memcpy(key.src, backward ? &p->dst : &p->src, 16);
	__builtin_memcpy(key.dst, backward ? &p->src : &p->dst, 16);
	key.src_port = backward ? p->dst_port : p->src_port;
	key.dst_port = backward ? p->src_port : p->dst_port;
	return key;
}

/* Returns the address that the client of a flow had at the first node, or NULL. ct may be NULL. */
static __always_inline const union addr *origin_in(const struct ct_value *ct)
{
	return ct && (ct->flags & CT_FORWARDED) && !ct_expired(ct, now_seconds()) ?
		       (const union addr *)ct->service :
		       0;
}

static __always_inline const union addr *origin_find(const struct packet *p)
{
	return origin_in(ct_of(p));
}

/*
 * Returns the key of the row with the address of the container that has sent p (named.h). It has
 * no destination, because the host may translate that. The row is only for the records.
 */
static __always_inline struct origin_key named_key_of(const struct packet *p)
{
	struct origin_key key = { .protocol = p->protocol, .src_port = p->src_port };

	__builtin_memcpy(key.src, &p->src, 16);
	return key;
}

/* Returns the address in that row, or NULL. p has MARK_NAMED. */
static __always_inline const union addr *named_lookup(const struct __sk_buff *skb,
						      const struct packet *p)
{
	struct origin_key key __attribute__((aligned(8))) = named_key_of(p);
	const struct origin_value *v = bpf_map_lookup_elem(&origins, &key);
	const union addr *a = (const union addr *)v;

	return v && v->identity == skb->tc_index && (a->d[0] | a->d[1]) ? a : 0;
}

/* Writes the row of `origins` for the connection that p opens. */
static __noinline void origin_put(const struct packet *p, const union addr *addr, __u32 identity,
				  enum way way)
{
	struct origin_value v __attribute__((aligned(8))) = { .identity = identity, .way = way };
	struct origin_key key __attribute__((aligned(8))) = origin_key_of(p, false);

	if (addr)
		__builtin_memcpy(v.addr, addr, 16);
	bpf_map_update_elem(&origins, &key, &v, BPF_ANY);
}

/* Reports whether a peer is a machine that does not belong to this cluster. */
static __always_inline bool is_foreign(__u64 peer)
{
	return (peer & PEER_CIDR) || peer == ID_WORLD || peer == ID_WORLD_IPV4 ||
	       peer == ID_WORLD_IPV6 || (__u32)peer == ID_OTHER_CLUSTER;
}

/*
 * Returns the peer for a client that another node has forwarded. It is never part of this cluster,
 * whatever its address is. Lookup.Client does the same in Go.
 */
static __always_inline __u64 origin_peer(const struct packet *p, __u32 *ifindex)
{
	const union addr *a = origin_find(p);
	__u64 peer = a ? ipcache_peer(a, p->ethertype, ifindex) : 0;

	*ifindex = 0;
	return is_foreign(peer) ? peer : world_peer(p->ethertype);
}

static __always_inline __u32 origin_hash(const union addr *a)
{
	return (a->d[0] * 0x9E3779B97F4A7C15ULL + a->d[1]) * 0xff51afd7ed558ccdULL >> 32;
}

/*
 * Adds the client's address to the frame of p. An IPv6 address is only added to packets that can
 * open a flow, and only if there is room. It returns 0, 1 if there is only a hash, or an error.
 */
static __noinline long origin_tell(struct __sk_buff *skb, const struct packet *p,
				   const union addr *client)
{
	__be16 mac[3] = { ORIGIN_IPV6 };
	struct origin_padding padding;
	__u32 end = skb->len, mtu = 0;

	if (is_mapped(client)) {
		mac[0] = ORIGIN_IPV4;
		__builtin_memcpy(&mac[1], &client->w[3], 4);
	} else if (!(p->protocol == PROTO_UDP ||
		     (p->protocol == PROTO_TCP && (p->flags & PKT_OPENS))) ||
		   skb->gso_size || bpf_check_mtu(skb, 0, &mtu, sizeof(padding), 0) ||
		   bpf_skb_change_tail(skb, end + sizeof(padding), 0)) {
		__u32 hash = origin_hash(client);

		mac[0] = ORIGIN_HASH;
		__builtin_memcpy(&mac[1], &hash, 4);
	} else {
		__builtin_memcpy(padding.addr, client, 16);
		padding.checksum =
			fold((__u64)client->w[0] + client->w[1] + client->w[2] + client->w[3]);
		if (bpf_skb_store_bytes(skb, end, &padding, sizeof(padding), 0))
			return -1;
	}
	return bpf_skb_store_bytes(skb, 6, mac, sizeof(mac), 0) ?: mac[0] == ORIGIN_HASH;
}

/* Reads what origin_tell() has written. It returns false if the frame has no address. */
static __always_inline bool origin_read(struct __sk_buff *skb, union addr *client)
{
	const struct ethernet *eth = packet_start(skb);

	if ((void *)(eth + 1) > packet_end(skb))
		return false;
	if (*(const __be16 *)eth->src == ORIGIN_IPV6)
		return !bpf_skb_load_bytes(skb, skb->len - sizeof(struct origin_padding), client,
					   sizeof(*client));
	if (*(const __be16 *)eth->src != ORIGIN_IPV4)
		return false;
	client->d[0] = 0;
	client->w[2] = V4_MAPPED;
	__builtin_memcpy(&client->w[3], &eth->src[2], 4);
	return true;
}

/* Removes the padding that origin_tell() has added. It would count as a part of the packet. */
static __always_inline void origin_strip(struct __sk_buff *skb)
{
	const struct ethernet *eth = packet_start(skb);

	if ((void *)(eth + 1) <= packet_end(skb) && *(const __be16 *)eth->src == ORIGIN_IPV6)
		bpf_skb_change_tail(skb, skb->len - sizeof(struct origin_padding), 0);
}

/* Reports whether the frame has no address, but shows that its client is not the known one. */
static __always_inline bool origin_differs(struct __sk_buff *skb, const union addr *known)
{
	const struct ethernet *eth = packet_start(skb);
	__u32 hash;

	if ((void *)(eth + 1) > packet_end(skb) || *(const __be16 *)eth->src != ORIGIN_HASH)
		return false;
	__builtin_memcpy(&hash, &eth->src[2], 4);
	return hash != origin_hash(known);
}
