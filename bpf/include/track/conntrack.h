/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Each flow has one record. One look-up finds it, whatever the direction of the packet is. This
 * file finds and updates records, and record.h adds them.
 *
 * Both directions may run on different CPUs. So flags change only by atomic operations. The verdict
 * is the pair (generation, CT_VERDICT) in one aligned word: no CPU can see a new generation with an
 * old verdict.
 */
#pragma once

#include "track/ipcache.h"
#include "maps/maps.h"
#include "packet/packet.h"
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

static __always_inline __u64 judged_word(struct judged j)
{
	return j.generation | (__u64)j.flags << 32;
}

#define JUDGED_TRIES 3

/* Replaces the verdict. If other CPUs always come between, the next packet is judged again. */
static __always_inline void ct_set_judged(struct ct_value *ct, struct judged j)
{
	const __u64 kept = (__u64)~CT_VERDICT << 32;
	__u64 *word = (__u64 *)&ct->generation, was = READ_ONCE(*word), found;

	for (int i = 0; i < JUDGED_TRIES; i++) {
		found = __sync_val_compare_and_swap(word, was,
						    (was & kept) | (judged_word(j) & ~kept));
		if (found == was)
			return;
		was = found;
	}
}

/* Sets bits. On arm64, only an operation with a result comes before the loads that follow it. */
static __always_inline void set_bits(__u32 *word, __u32 bits)
{
	__u32 was = __sync_fetch_and_or(word, bits);

	asm volatile("" : : "r"(was));
}

/* Reports whether a packet from side src is a reply from a service to a container here. */
static __always_inline bool ct_answers(__u32 flags, __u32 src)
{
	return (flags & CT_SERVICE) && src != !!(flags & CT_CLIENT);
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
	struct ct4_key key = { .protocol = p->protocol, .zone = !!(p->flags & PKT_OF_PROXY) };

	key.addr[0] = side ? p->dst.w[3] : p->src.w[3];
	key.addr[1] = side ? p->src.w[3] : p->dst.w[3];
	key.port[0] = side ? p->dst_port : p->src_port;
	key.port[1] = side ? p->src_port : p->dst_port;
	return key;
}

static __always_inline void ct6_key_of(struct ct6_key *key, const struct packet *p, __u32 side)
{
	addr_copy(key->addr[0], side ? &p->dst : &p->src);
	addr_copy(key->addr[1], side ? &p->src : &p->dst);
	key->port[0] = side ? p->dst_port : p->src_port;
	key->port[1] = side ? p->src_port : p->dst_port;
	key->protocol = p->protocol;
	key->zone = !!(p->flags & PKT_OF_PROXY);
	key->pad[0] = key->pad[1] = 0;
}

/* Not inline, because the slow path needs the stack for itself. */
static __noinline struct ct_value *ct6_find(const struct packet *p, __u32 side)
{
	struct ct6_key key __attribute__((aligned(8)));

	ct6_key_of(&key, p, side);
	return bpf_map_lookup_elem(&ct6, &key);
}

/* Returns the record with p's addresses, even if it has expired or has no verdict, or NULL. */
static __always_inline struct ct_value *ct_find(const struct packet *p, __u32 side)
{
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4)) {
		struct ct4_key key = ct4_key_of(p, side);

		return bpf_map_lookup_elem(&ct4, &key);
	}
	return ct6_find(p, side);
}

/* Does the same without a call. The key takes room on the caller's stack. */
static __always_inline struct ct_value *ct_find_here(const struct packet *p)
{
	struct ct6_key key __attribute__((aligned(8)));
	__u32 side = ct_src_side(p);

	if (p->ethertype != bpf_htons(ETHERTYPE_IPV4)) {
		ct6_key_of(&key, p, side);
		return bpf_map_lookup_elem(&ct6, &key);
	}
	*(struct ct4_key *)&key = ct4_key_of(p, side);
	return bpf_map_lookup_elem(&ct4, &key);
}

/* Does the same with a stack frame of its own. */
static __noinline struct ct_value *ct_of(const struct packet *p)
{
	return ct_find_here(p);
}

/* Returns ct if it has a verdict, else NULL. ct may be NULL. */
static __always_inline struct ct_value *if_judged(const struct ct_value *ct)
{
	return ct && !(ct->flags & CT_UNJUDGED) ? (struct ct_value *)ct : 0;
}

/* Reports whether the packets of a flow pass the hook of a container, which updates its record. */
static __always_inline bool ct_has_container(const struct ct_value *ct)
{
	return !(ct->flags & CT_UNJUDGED) && (ct->side[0].ifindex | ct->side[1].ifindex);
}

/*
 * Returns the holder of a record: the container that has opened it, or else the incoming side of
 * the one that it goes to. Without a container, it is the node.
 */
static __always_inline __u32 ct_holder(const struct ct_value *ct)
{
	__u32 opener = ct->flags & CT_ORIGIN;

	return ct->side[opener].ifindex ? HOLDER_ID(ct->side[opener].ifindex, DIR_EGRESS) :
					  HOLDER_ID(ct->side[opener ^ 1].ifindex, DIR_INGRESS);
}

static __always_inline bool has_connections(__u8 protocol)
{
	return protocol == PROTO_TCP || protocol == PROTO_SCTP;
}

/* Reports whether a side has sent a FIN or a RST. */
static __always_inline bool ct_closing(const struct ct_value *ct)
{
	return (ct->side[0].tcp | ct->side[1].tcp) & (CT_TCP_FIN | CT_TCP_RST);
}

static __always_inline bool ct_ended(const struct ct_value *ct)
{
	return ct->flags & CT_ONE_WAY ? ct_closing(ct) :
					tcp_ended(ct->side[0].tcp, ct->side[1].tcp);
}

/* Reports whether a connection is past its handshake, and has not ended. */
static __always_inline bool ct_established(const struct ct_value *ct)
{
	__u32 flags = ct->flags;

	return (flags & (CT_SEEN_REPLY | CT_ONE_WAY)) &&
	       (ct->side[flags & CT_ORIGIN].tcp & CT_TCP_DATA) && !ct_ended(ct);
}

static __always_inline bool tcp_established(const struct ct_value *ct, const struct packet *p)
{
	return p->protocol == PROTO_TCP && ct_established(ct);
}

/* Reports whether a flow would miss its record. One query with its response would not. */
static __always_inline bool ct_is_live(const struct ct_value *ct, __u8 protocol)
{
	return !ct_expired(ct, now_seconds()) && !(ct->flags & CT_DENIED) &&
	       (has_connections(protocol) ? ct_established(ct) : ct->flags & CT_ASSURED);
}

/* Reports whether a packet is judged as the first of a flow, although there is a record. */
static __always_inline bool ct_opens_anew(const struct ct_value *ct, const struct packet *p,
					  __u32 side)
{
	return (p->flags & PKT_OPENS) && (side != (ct->flags & CT_ORIGIN) || ct_closing(ct));
}

/* Reports whether p opens another connection with the ports of a closed one. */
static __always_inline bool ct_reopens(const struct ct_value *ct, const struct packet *p)
{
	return (p->flags & PKT_OPENS) && ct_closing(ct) && !tcp_established(ct, p);
}

/* Reports whether the translations and the origin in a record apply to p. */
static __always_inline bool ct_goes_on(const struct ct_value *ct, const struct packet *p)
{
	return !ct_expired(ct, now_seconds()) && !ct_reopens(ct, p);
}

/* Lifetimes of Linux's conntrack, and the default of other_seconds. */
#define TIME_WAIT_SECONDS 120
#define STREAM_SECONDS 120
#define DATAGRAM_SECONDS 60

/* Returns the lifetime of a flow without a handshake. A setting below the default holds for all. */
static __always_inline __u32 datagram_seconds(const struct config *cfg, __u32 flags)
{
	__u32 seconds = cfg->other_seconds;

	if (~flags & (CT_STREAM | CT_SEEN_REPLY))
		return seconds;
	return seconds >= DATAGRAM_SECONDS && seconds < STREAM_SECONDS ? STREAM_SECONDS : seconds;
}

/* Reports whether a closed connection keeps its translated port for the server's TIME_WAIT. */
static __always_inline bool ct_waits(const struct config *cfg, const struct ct_value *ct)
{
	return (ct->flags & CT_SNAT) && cfg->tcp_closing_seconds < TIME_WAIT_SECONDS &&
	       !((ct->side[0].tcp | ct->side[1].tcp) & CT_TCP_RST);
}

/* Reports whether such a record would be gone by now without its port. */
static __always_inline bool ct_only_waits(const struct ct_value *ct)
{
	const struct config *cfg = config_get();

	return cfg && tcp_ended(ct->side[0].tcp, ct->side[1].tcp) && ct_waits(cfg, ct) &&
	       ct->expires - now_seconds() + cfg->tcp_closing_seconds <= TIME_WAIT_SECONDS;
}

/* Returns the seconds that a record lasts without packets. */
static __always_inline __u32 ct_lifetime(const struct config *cfg, const struct ct_value *ct,
					 __u8 protocol)
{
	if (!has_connections(protocol))
		return datagram_seconds(cfg, ct->flags);
	if (tcp_ended(ct->side[0].tcp, ct->side[1].tcp))
		return ct_waits(cfg, ct) ? TIME_WAIT_SECONDS : cfg->tcp_closing_seconds;
	/* A translation takes a port, so it needs the whole handshake. */
	if (ct->flags & (CT_REQUESTED | CT_SNAT | CT_ONE_WAY))
		return ct_established(ct) ? cfg->tcp_established_seconds : cfg->tcp_syn_seconds;
	return ct->flags & CT_SEEN_REPLY ? cfg->tcp_established_seconds : cfg->tcp_syn_seconds;
}

#define EXTEND_TRIES 3 /* a connection opens, is established, and ends */

/*
 * Starts the lifetime of a record again. A busy flow writes it only once a second. Another CPU may
 * change the state meanwhile, so the state is read again after each write.
 */
static __always_inline void ct_extend(struct ct_value *ct, const struct config *cfg, __u8 protocol,
				      __u32 now)
{
	for (int i = 0; i < EXTEND_TRIES; i++) {
		__u32 expires = now + ct_lifetime(cfg, ct, protocol);

		if (READ_ONCE(ct->expires) == expires)
			return;
		__sync_lock_test_and_set(&ct->expires, expires);
	}
}

/* Returns the word of a side whose third byte is its field tcp. */
static __always_inline __u32 *tcp_word(struct ct_value *ct, __u32 side)
{
	return (__u32 *)&ct->side[side & 1].mac[4];
}

static __always_inline void ct_add_tcp(struct ct_value *ct, __u32 side, __u32 seen)
{
	if (seen & ~ct->side[side & 1].tcp)
		set_bits(tcp_word(ct, side), seen << 16);
}

/* Forgets the flags that both sides have sent. */
static __always_inline void ct_clear_tcp(struct ct_value *ct)
{
	__sync_fetch_and_and(tcp_word(ct, 0), ~(TCP_BITS << 16));
	__sync_fetch_and_and(tcp_word(ct, 1), ~(TCP_BITS << 16));
}

/* Returns the flags that a packet from a side adds to a record. seen are its CT_TCP_*. */
static __always_inline __u32 ct_news(__u32 flags, __u8 protocol, __u32 side, __u8 seen)
{
	if (side == (flags & CT_ORIGIN))
		return (flags & CT_SEEN_REPLY) && !has_connections(protocol) ? ~flags & CT_ASSURED :
									       0;
	if (flags & CT_SEEN_REPLY)
		return 0;
	return seen & CT_TCP_RST ? CT_SEEN_REPLY | CT_REFUSED : CT_SEEN_REPLY;
}

/* Notes that a side has sent the CT_TCP_* in seen. Global, so verified only once. */
__noinline int ct_note(struct ct_value *ct, __u8 protocol, __u32 side, __u8 seen, __u32 now)
{
	const struct config *cfg = config_get();
	__u32 news;

	if (!ct || !cfg)
		return 0;
	news = ct_news(ct->flags, protocol, side, seen);
	if (protocol == PROTO_UDP && ct->expires != now + cfg->other_seconds)
		news |= ~ct->flags & CT_STREAM;
	if (news)
		set_bits(&ct->flags, news);
	ct_add_tcp(ct, side, seen);
	ct_extend(ct, cfg, protocol, now);
	return 0;
}

/* Reports whether the ICMP error p says that its flow cannot reach the destination. */
static __always_inline bool says_unreachable(const struct packet *p)
{
	return is_mapped(&p->dst) ? p->icmp_type == ICMP_UNREACHABLE &&
					    p->icmp_code != ICMP_FRAGMENTATION_NEEDED :
				    p->icmp_type == ICMPV6_UNREACHABLE;
}

#define NAT_NOBODY (~0ULL) /* a set that no service has, for flows that are refused */

/* Updates a record for a packet from a side. Global, so verified only once. */
__noinline int ct_follow(struct ct_value *ct, const struct packet *p, __u32 side, __u32 now)
{
	const struct config *cfg = config_get();
	__u32 flags;
	int seen;

	if (!ct || !p || !cfg)
		return 0;
	flags = ct->flags;
	if (p->flags & PKT_RELATED) {
		if (!(flags & CT_SEEN_REPLY) && side != (flags & CT_ORIGIN) && says_unreachable(p))
			set_bits(&ct->flags, CT_REFUSED);
		return 0;
	}
	seen = p->protocol == PROTO_TCP ? tcp_follow(p, ct, side, ct_established(ct)) : p->tcp;
	if ((flags & CT_REQUESTED) && ct->set == NAT_NOBODY)
		seen = p->tcp; /* see refusing_host() */
	if (seen & TCP_STRAY)
		return 0;
	if (flags & CT_ONE_WAY) /* after a loss, only the replies could confirm a FIN's number */
		seen |= p->tcp;
	if (seen & TCP_PEER_FIN)
		ct_add_tcp(ct, side ^ 1, CT_TCP_FIN);
	if (seen & TCP_ANEW) {
		ct_clear_tcp(ct);
		ct_add_tcp(ct, side ^ 1, CT_TCP_SYN);
		if (side ==
		    (flags & CT_ORIGIN)) /* the other side has opened it: its ACK is judged */
			ct_set_judged(ct, (struct judged){ .flags = (side ^ 1) | CT_UNJUDGED });
	} else if (seen == CT_TCP_DATA && !(seen & ~ct->side[side & 1].tcp) &&
		   (flags & CT_SEEN_REPLY) && ct->expires == now + cfg->tcp_established_seconds) {
		return 0; /* the usual case needs no further call */
	}
	return ct_note(ct, p->protocol, side, seen & TCP_BITS, now);
}

/* Does the same. Most datagrams need no call. flags are those of the record. */
static __always_inline void ct_touch(struct ct_value *ct, const struct packet *p,
				     const struct config *cfg, __u32 side, __u32 flags, __u32 now)
{
	if (p->protocol != PROTO_UDP || (p->flags & PKT_RELATED) ||
	    ct_news(flags, PROTO_UDP, side, 0) || ct->expires != now + datagram_seconds(cfg, flags))
		ct_follow(ct, p, side, now);
}
