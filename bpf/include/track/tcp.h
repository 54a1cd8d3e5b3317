/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Follows the sequence numbers of TCP connections, so that a segment which the receiver ignores
 * does not end a flow (ADR 112). It never drops a packet: it says which flags count for conntrack
 * and NAT. If the numbers of a side are unknown, all its flags count.
 */
#pragma once

#include "packet/packet.h"

#define TCP_BUCKETS 65536
#define TCP_WAYS 8
#define TCP_NEAR (1U << 24) /* the most data that a side is assumed to have in flight */

/* Results of tcp_follow(), in addition to CT_TCP_*. */
#define TCP_BITS 15
#define TCP_STRAY 16	/* the segment says nothing about the flow */
#define TCP_PEER_FIN 32 /* it acknowledges a FIN that has not counted yet */
#define TCP_ANEW 64	/* it accepts a new connection in the place of the established one */

/* What one side has sent. */
struct tcp_side {
	__u32 last;   /* the highest sequence number; 0: unknown */
	__u32 maybe;  /* the same for a segment out of sequence; true if the peer acknowledges it */
	__u16 acked;  /* tcp_digest() of the number that the peer has acknowledged last */
	__u8 pending; /* the kind of that segment, one of CT_TCP_*; 0: there is none */
	__u8 closed;  /* CT_TCP_FIN and CT_TCP_RST, if they have counted */
};

/* The connections whose hashes begin with the same bits. A new one replaces the lowest rank. */
struct tcp_bucket {
	__u32 tag[TCP_WAYS];  /* further bits of the hash */
	__u32 rank[TCP_WAYS]; /* 0: free or ended; 1: opening; else the second of the last segment
			       */
	struct tcp_side side[TCP_WAYS][2];
};

/* An array, because a second look-up in a hash map would cost as much as the first. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, TCP_BUCKETS);
	__type(key, __u32);
	__type(value, struct tcp_bucket);
} tcp_numbers SEC(".maps");

/* Returns a hash of one end of a connection. */
static __always_inline __u64 tcp_end(const union addr *a, __be16 port)
{
	__u64 h = (a->d[0] + port) * 0xff51afd7ed558ccdULL;

	h = (h ^ h >> 32 ^ a->d[1]) * 0xc4ceb9fe1a85ec53ULL;
	return h ^ h >> 32;
}

/*
 * Returns the hash of a connection, from those of its ends. Its lowest bit is the sender's side.
 * The same ends can mean different connections to conntrack and to NAT.
 */
static __always_inline __u64 tcp_flow(__u64 from, __u64 to, bool nat)
{
	return ((from + to + nat) * 0x9e3779b97f4a7c15ULL & ~1ULL) | (from > to);
}

/* Reports whether p acknowledges the segment that peer has sent out of sequence. */
static __always_inline bool tcp_confirms(const struct packet *p, const struct tcp_side *peer)
{
	return peer->pending && p->acked == tcp_digest(peer->maybe);
}

/* Reports whether the receiver accepts the RST p: RFC 9293, sections 3.10.7.3 and 3.10.7.4. */
static __always_inline bool tcp_resets(const struct packet *p, const struct tcp_side *own,
				       const struct tcp_side *peer)
{
	if (peer->pending == CT_TCP_SYN && tcp_confirms(p, peer))
		return true;
	if (!own->last)
		return peer->pending != CT_TCP_SYN || !peer->last;
	/* Linux also accepts the number of a FIN. */
	if (p->last == own->last || (own->closed && p->last == own->last - 1))
		return true;
	/* A side without the connection repeats the number that the peer has acknowledged. */
	return tcp_digest(p->last) == own->acked &&
	       (p->last - own->last + TCP_NEAR < 2 * TCP_NEAR ||
		(own->pending == CT_TCP_SYN && own->maybe == own->last));
}

/* Does the work of tcp_follow() for a SYN with an ACK. */
static __always_inline int tcp_accepts(const struct packet *p, struct tcp_side *own,
				       struct tcp_side *peer)
{
	if (peer->pending == CT_TCP_SYN && tcp_confirms(p, peer)) {
		*peer = (struct tcp_side){ .last = peer->maybe, .acked = p->acked };
		*own = (struct tcp_side){ .last = p->last };
		return CT_TCP_SYN | TCP_ANEW;
	}
	if (!own->last)
		own->last = p->last;
	return own->last == p->last ? CT_TCP_SYN : TCP_STRAY;
}

/* Does the work of tcp_follow() for a segment without SYN and RST. */
static __always_inline int tcp_goes_on(const struct packet *p, struct tcp_side *own,
				       struct tcp_side *peer)
{
	__u32 ahead = p->last - own->last, span = tcp_span_bytes(p->span);
	__u8 fin = p->tcp & CT_TCP_FIN;
	int seen = CT_TCP_DATA;

	if (own->last && !p->acked)
		return TCP_STRAY;
	if (tcp_confirms(p, peer)) {
		if (peer->pending == CT_TCP_FIN) {
			peer->closed |= CT_TCP_FIN;
			seen |= TCP_PEER_FIN;
		}
		if (peer->pending == CT_TCP_FIN || peer->last - peer->maybe >= TCP_NEAR)
			peer->last = peer->maybe;
		peer->pending = 0;
	}
	/* After a loss, the acknowledgements lag behind. So two long segments in a row count too.
	 */
	if (!own->last || ahead <= span ||
	    (own->pending == CT_TCP_DATA && !fin && span >= TCP_SPAN_EXACT && ahead < TCP_NEAR &&
	     p->last - own->maybe - 1 < span)) {
		if (fin && (ahead || !own->last))
			own->closed |= CT_TCP_FIN;
		if (own->pending == CT_TCP_SYN)
			own->pending = 0;
		own->last = p->last;
		peer->acked = p->acked;
	} else if (fin || -ahead >= TCP_NEAR) { /* else it is sent again, or a keep-alive */
		own->maybe = p->last;
		own->pending = fin ?: CT_TCP_DATA;
	}
	return seen | (own->closed & CT_TCP_FIN);
}

/*
 * Notes p, and returns those of its CT_TCP_* that count, and TCP_*. flow is
 * from tcp_flow(). established says that the handshake is over, and that the flow has not ended.
 */
static __always_inline int tcp_follow(const struct packet *p, __u64 flow, bool established,
				      __u32 now)
{
	__u32 index = flow >> 48, tag = flow >> 16, way, rank = 1;
	struct tcp_side *own, *peer;
	struct tcp_bucket *b;
	bool opens, known;
	int seen;

	if (!(p->flags & PKT_NUMBERED)) /* no host sends a RST or a SYN in fragments */
		return established && (p->tcp & (CT_TCP_RST | CT_TCP_SYN)) ? TCP_STRAY : p->tcp;
	b = bpf_map_lookup_elem(&tcp_numbers, &index);
	if (!b)
		return p->tcp;
	for (way = 0; way < TCP_WAYS && b->tag[way] != tag; way++)
		;
	known = way < TCP_WAYS;
	if (!known) {
		way = 0;
		for (__u32 i = 1; i < TCP_WAYS; i++)
			if (b->rank[i] < b->rank[way & (TCP_WAYS - 1)])
				way = i;
	}
	asm volatile("" : "+r"(way)); /* keeps the mask, which the verifier needs */
	way &= TCP_WAYS - 1;
	own = &b->side[way][flow & 1];
	peer = &b->side[way][~flow & 1];
	opens = (p->flags & PKT_OPENS) && !established;
	if (!known || opens) {
		b->tag[way] = tag;
		b->rank[way] = rank;
		*own = *peer = (struct tcp_side){};
	}
	if (!opens && (p->tcp & CT_TCP_RST)) {
		if (!tcp_resets(p, own, peer))
			return TCP_STRAY;
		own->closed |= CT_TCP_RST;
		seen = p->tcp;
	} else if (p->flags & PKT_OPENS) {
		own->maybe = p->last;
		own->pending = CT_TCP_SYN;
		if (!opens)
			return TCP_STRAY;
		own->last = p->last;
		return p->tcp;
	} else if (p->tcp & CT_TCP_SYN) {
		return tcp_accepts(p, own, peer) & (established ? ~0 : ~TCP_ANEW);
	} else {
		seen = tcp_goes_on(p, own, peer);
	}
	if (tcp_ended(own->closed, peer->closed))
		rank = 0;
	else if (peer->last)
		rank = now;
	if (b->rank[way] != rank)
		b->rank[way] = rank;
	return seen;
}
