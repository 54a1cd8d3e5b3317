/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Finds the owner of an address. */
#pragma once

#include "maps/maps.h"
#include "packet/packet.h"

static __always_inline const struct config *config_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&config, &zero);
}

static __always_inline struct endpoint_value *endpoint_find(__u32 ifindex)
{
	struct endpoint_key key = { .ifindex = ifindex };

	return bpf_map_lookup_elem(&endpoints, &key);
}

/*
 * Reports whether row still belongs to ifindex. The kernel immediately uses the memory of a
 * replaced row again, perhaps for another endpoint. So after the last read of a row, and
 * before using the result, call this function. The order is guaranteed by an atomic
 * operation that returns a value.
 */
static __always_inline bool endpoint_is(const struct endpoint_value *row, __u32 ifindex)
{
	return endpoint_find(ifindex) == row;
}

/*
 * Reports whether a peer has a reserved identity. The upper half of its number may differ
 * between addresses, if rules tell them apart.
 */
static __always_inline bool is_reserved(__u64 peer, __u32 identity)
{
	return !(peer & PEER_CIDR) && (__u32)peer == identity;
}

/* Reports whether a peer is this node. */
static __always_inline bool is_host(__u64 peer)
{
	return is_reserved(peer, ID_HOST);
}

/* Reports whether a peer is another node, with or without an API server. */
static __always_inline bool is_remote_node(__u64 peer)
{
	return is_reserved(peer, ID_REMOTE_NODE) || is_reserved(peer, ID_KUBE_APISERVER);
}

/* Reports whether a container or a node has an address. */
static __noinline bool is_member(const __u8 *addr)
{
	union addr key; /* in Linux 6.1, a key must be on the function's own stack */
	const struct ipcache_value *v;

	__builtin_memcpy(key.b, addr, sizeof(key.b));
	v = bpf_map_lookup_elem(&ipcache, &key);
	return v && !(v->peer & PEER_CIDR);
}

/*
 * Returns the peer that owns addr: from the exact row, or else from the longest prefix, or
 * else the world of its family. *ifindex is set to the host side of a local endpoint, else
 * to 0.
 */
static __noinline __u64 ipcache_peer(const union addr *addr, __be16 ethertype, __u32 *ifindex)
{
	struct ipcache_lpm_key prefix = { .prefixlen = 128 };
	struct ipcache_value *v;

	__builtin_memcpy(prefix.addr, addr->b, sizeof(prefix.addr));
	v = bpf_map_lookup_elem(&ipcache, prefix.addr);
	if (!v)
		v = bpf_map_lookup_elem(&ipcache_lpm, &prefix);
	*ifindex = v ? v->ifindex : 0;
	if (v)
		return v->peer;
	return ethertype == bpf_htons(ETHERTYPE_IPV4) ? ID_WORLD_IPV4 : ID_WORLD_IPV6;
}
