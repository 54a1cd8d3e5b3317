/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Each flow has one entry. One look-up finds it, whatever the direction of the packet is.
 *
 * The verdict in an entry is the pair (generation, CT_DENIED) in one aligned word. It is
 * written and read as one, so no CPU can see a new generation with an old verdict.
 */
#pragma once

#include "track/ipcache.h"
#include "maps/maps.h"
#include "packet/packet.h"
#include "track/share.h"
#include "track/tcp.h"

#define NS_PER_SECOND 1000000000ULL

/* Time on CLOCK_MONOTONIC. It can be late by one jiffy. */
static __always_inline __u32 now_seconds(void)
{
	__u32 zero = 0, jiffy = bpf_jiffies64(), seconds;
	struct clock *c = bpf_map_lookup_elem(&clock, &zero);
	__u64 word;

	if (!c)
		return 0;
	word = *(volatile __u64 *)c;
	if (word >> 32 == jiffy && (__u32)word)
		return (__u32)word;
	seconds = bpf_ktime_get_coarse_ns() / NS_PER_SECOND;
	*(volatile __u64 *)c = seconds | (__u64)jiffy << 32;
	return seconds;
}

/* Does the same as abi.Addr.GenerationSlot. */
static __always_inline __u32 generation_slot(const union addr *a)
{
	return ((a->w[0] ^ a->w[1] ^ a->w[2] ^ a->w[3]) * 0x9E3779B1U) >> 20;
}

/* Returns the sum of both addresses' generations. */
static __always_inline __u32 generation_sum(const struct packet *p)
{
	__u32 zero = 0;
	struct generations *g = bpf_map_lookup_elem(&generations, &zero);

	if (!g)
		return 0;
	return *(volatile __u32 *)&g->slot[generation_slot(&p->src)] +
	       *(volatile __u32 *)&g->slot[generation_slot(&p->dst)];
}

/*
 * Does the same, and makes sure that this CPU does no later load before it: an atomic
 * operation that returns a value has acquire semantics. So the policy rows that are read
 * next are not older than the generation.
 */
static __always_inline __u32 generation_sum_acquire(const struct packet *p)
{
	__u32 zero = 0;
	struct generations *g = bpf_map_lookup_elem(&generations, &zero);

	if (!g)
		return 0;
	return __sync_fetch_and_add(&g->slot[generation_slot(&p->src)], 0) +
	       __sync_fetch_and_add(&g->slot[generation_slot(&p->dst)], 0);
}

struct judged {
	__u32 generation;
	__u32 flags;
};

static __always_inline struct judged ct_judged(const struct ct_value *ct)
{
	__u64 word = *(const volatile __u64 *)&ct->generation;

	return (struct judged){ .generation = (__u32)word, .flags = word >> 32 };
}

static __always_inline void ct_set_judged(struct ct_value *ct, struct judged j)
{
	*(volatile __u64 *)&ct->generation = j.generation | (__u64)j.flags << 32;
}

/* Reports whether a packet from side src is a reply from a service. */
static __always_inline bool ct_answers(__u32 flags, __u32 src)
{
	return (flags & CT_SERVICE) && src != (flags & CT_ORIGIN);
}

static __always_inline bool ct_expired(const struct ct_value *ct, __u32 now)
{
	return (__s32)(ct->expires - now) <= 0;
}

/* Returns the side of p's source in an entry. */
static __always_inline __u32 ct_src_side(const struct packet *p)
{
	__u64 src, dst;

	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		src = bpf_ntohl(p->src.w[3]);
		dst = bpf_ntohl(p->dst.w[3]);
	} else {
		src = bpf_be64_to_cpu(p->src.d[0]);
		dst = bpf_be64_to_cpu(p->dst.d[0]);
		if (src == dst) {
			src = bpf_be64_to_cpu(p->src.d[1]);
			dst = bpf_be64_to_cpu(p->dst.d[1]);
		}
	}
	if (src == dst) {
		src = bpf_ntohs(p->src_port);
		dst = bpf_ntohs(p->dst_port);
	}
	return src > dst;
}

static __always_inline struct ct4_key ct4_key_of(const struct packet *p, __u32 side)
{
	struct ct4_key key = { .protocol = p->protocol };

	key.addr[0] = side ? p->dst.w[3] : p->src.w[3];
	key.addr[1] = side ? p->src.w[3] : p->dst.w[3];
	key.port[0] = side ? p->dst_port : p->src_port;
	key.port[1] = side ? p->src_port : p->dst_port;
	return key;
}

static __always_inline struct ct6_key ct6_key_of(const struct packet *p, __u32 side)
{
	struct ct6_key key = { .protocol = p->protocol };

	if (side) {
		__builtin_memcpy(key.addr[0], p->dst.b, 16);
		__builtin_memcpy(key.addr[1], p->src.b, 16);
	} else {
		__builtin_memcpy(key.addr[0], p->src.b, 16);
		__builtin_memcpy(key.addr[1], p->dst.b, 16);
	}
	key.port[0] = side ? p->dst_port : p->src_port;
	key.port[1] = side ? p->src_port : p->dst_port;
	return key;
}

/* Not inline, because the slow path needs the stack for itself. */
static __noinline struct ct_value *ct6_find(const struct packet *p, __u32 side)
{
	struct ct6_key key = ct6_key_of(p, side);

	return bpf_map_lookup_elem(&ct6, &key);
}

static __always_inline struct ct_value *ct_find(const struct packet *p, __u32 side)
{
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		struct ct4_key key = ct4_key_of(p, side);

		return bpf_map_lookup_elem(&ct4, &key);
	}
	return ct6_find(p, side);
}

/* Does the same as ct_find() for flows beyond their holder's share. */
static __noinline struct ct_value *ct_find_overflow(const struct packet *p, __u32 side)
{
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		struct ct4_key key = ct4_key_of(p, side);

		return bpf_map_lookup_elem(&ct4_overflow, &key);
	}
	struct ct6_key key = ct6_key_of(p, side);

	return bpf_map_lookup_elem(&ct6_overflow, &key);
}

static __always_inline struct ct_value *ct_find_any(const struct packet *p, __u32 side)
{
	__u32 family = p->ethertype != bpf_htons(ETHERTYPE_IPV4);
	struct ct_value *ct = ct_find(p, side);
	const struct shares *all;

	if (ct)
		return ct;
	all = shares_get();
	return all && all->overflowed[family] != all->drained[family] ? ct_find_overflow(p, side) :
									0;
}

/* Reports whether a packet opens a new flow, although there is an entry. */
static __always_inline bool ct_opens_anew(const struct ct_value *ct, const struct packet *p,
					  __u32 side)
{
	if (!(p->flags & PKT_OPENS))
		return false;
	return side != (ct->flags & CT_ORIGIN) ||
	       ((ct->side[0].tcp | ct->side[1].tcp) & (CT_TCP_FIN | CT_TCP_RST));
}

static __always_inline __u32 ct_lifetime(const struct config *cfg, __u8 protocol, __u8 tcp0,
					 __u8 tcp1, __u32 flags)
{
	if (protocol != PROTO_TCP && protocol != PROTO_SCTP)
		return cfg->other_seconds;
	if (tcp_ended(tcp0, tcp1))
		return cfg->tcp_closing_seconds;
	return flags & CT_SEEN_REPLY ? cfg->tcp_established_seconds : cfg->tcp_syn_seconds;
}

/* Reports whether p's flow is a TCP connection that is past its handshake, and has not ended. */
static __always_inline bool ct_established(const struct ct_value *ct, const struct packet *p)
{
	__u32 flags = ct->flags;

	return p->protocol == PROTO_TCP && (flags & CT_SEEN_REPLY) &&
	       (ct->side[flags & CT_ORIGIN].tcp & CT_TCP_DATA) &&
	       !tcp_ended(ct->side[0].tcp, ct->side[1].tcp);
}

/*
 * Notes that a side has sent the CT_TCP_* in seen. It writes only what changes, so a busy flow
 * writes to its cache line only once a second.
 */
static __always_inline void ct_note(struct ct_value *ct, const struct packet *p,
				    const struct config *cfg, __u32 side, __u32 flags, __u32 now,
				    __u8 seen)
{
	struct ct_side *from = &ct->side[side & 1];
	__u32 expires;

	if (side != (flags & CT_ORIGIN) && !(flags & CT_SEEN_REPLY)) {
		flags |= CT_SEEN_REPLY;
		/* Atomic, because another CPU may set CT_DENIED at the same time. */
		__sync_fetch_and_or(&ct->flags, CT_SEEN_REPLY);
	}
	if (seen & ~from->tcp)
		from->tcp |= seen;
	expires = now + ct_lifetime(cfg, p->protocol, ct->side[0].tcp, ct->side[1].tcp, flags);
	if (ct->expires != expires)
		ct->expires = expires;
}

/*
 * Does the work of ct_touch() for TCP. If ct is NULL, p is the first packet of a new entry. Global,
 * so verified only once.
 */
__noinline int ct_follow(struct ct_value *ct, const struct packet *p, __u32 side, __u32 now)
{
	const struct config *cfg;
	bool established;
	__u64 flow;
	int seen;

	if (!p)
		return 0;
	established = ct && ct_established(ct, p);
	flow = tcp_flow(tcp_end(&p->src, p->src_port), tcp_end(&p->dst, p->dst_port), false);
	seen = tcp_follow(p, flow, established, now);
	cfg = config_get();
	if (!ct || !cfg || (seen & TCP_STRAY))
		return 0;
	if (seen & TCP_PEER_FIN)
		ct->side[~side & 1].tcp |= CT_TCP_FIN;
	if (seen & TCP_ANEW)
		ct->side[0].tcp = ct->side[1].tcp = CT_TCP_SYN;
	if ((seen & TCP_ANEW) && side == (ct->flags & CT_ORIGIN))
		ct->expires = now; /* the other side has opened it, so its ACK makes a new entry */
	else
		ct_note(ct, p, cfg, side, ct->flags, now, seen & TCP_BITS);
	return 0;
}

/* Updates the entry for a packet of the flow. */
static __always_inline void ct_touch(struct ct_value *ct, const struct packet *p,
				     const struct config *cfg, __u32 side, __u32 flags, __u32 now)
{
	if (p->flags & PKT_RELATED)
		return;
	if (p->protocol == PROTO_TCP)
		ct_follow(ct, p, side, now);
	else
		ct_note(ct, p, cfg, side, flags, now, p->tcp);
}

static __always_inline bool ct_same_place(const struct ct_side *a, const struct ct_side *b)
{
	return a->ifindex == b->ifindex && a->by_host == b->by_host && mac_equal(a->mac, b->mac);
}

/*
 * Uses the live entry old again for v, if the old connection was between the same two
 * places and was opened by the same side. If there are many connections, ports are used
 * again soon. To replace an entry in the LRU map costs half as much as the whole path of
 * the packet. Every store writes one word, the one with the verdict last.
 */
static __noinline bool ct_reopen(struct ct_value *old, const struct ct_value *v)
{
	if ((old->flags & CT_ORIGIN) != (v->flags & CT_ORIGIN) ||
	    !ct_same_place(&old->side[0], &v->side[0]) ||
	    !ct_same_place(&old->side[1], &v->side[1]))
		return false;
	old->row = v->row;
	old->src_identity = v->src_identity;
	old->side[0].tcp = v->side[0].tcp;
	old->side[1].tcp = v->side[1].tcp;
	old->expires = v->expires;
	ct_set_judged(old, (struct judged){ v->generation, v->flags });
	return true;
}

/*
 * Opens a flow for p; with CT_OVERFLOW, beyond its holder's share. It returns 0, or an
 * error if the map is full.
 */
static __noinline int ct_create(const struct packet *p, __u32 side, const struct ct_value *v)
{
	bool ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	struct shares *all = shares_get();
	long err;

	if (ipv4) {
		struct ct4_key key = ct4_key_of(p, side);

		if (!(v->flags & CT_OVERFLOW))
			return bpf_map_update_elem(&ct4, &key, v, BPF_ANY);
		err = bpf_map_update_elem(&ct4_overflow, &key, v, BPF_ANY);
	} else {
		struct ct6_key key = ct6_key_of(p, side);

		if (!(v->flags & CT_OVERFLOW))
			return bpf_map_update_elem(&ct6, &key, v, BPF_ANY);
		err = bpf_map_update_elem(&ct6_overflow, &key, v, BPF_ANY);
	}
	/*
	 * This must come after the entry: whoever reads the number first and then finds no
	 * entry has not missed one.
	 */
	if (!err && all)
		__sync_fetch_and_add(&all->overflowed[!ipv4], 1);
	return err;
}
