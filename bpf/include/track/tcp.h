/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Follows the sequence numbers of TCP connections, so that a segment which the receiver ignores
 * does not end a flow (ADR 112). It never drops a packet: it says which flags count. If the numbers
 * of a side are unknown, all its flags count. It may see a segment twice, at two hooks.
 */
#pragma once

#include "maps/abi.h"
#include "packet/packet.h"

#define TCP_NEAR (1U << 24) /* the most data that a side is assumed to have in flight */

/* Results of tcp_follow(), in addition to CT_TCP_*. */
#define TCP_BITS 15
#define TCP_STRAY 16	/* the segment says nothing about the flow */
#define TCP_PEER_FIN 32 /* it acknowledges a FIN that has not counted yet */
#define TCP_ANEW 64	/* it accepts a new connection in the place of the established one */

/* Returns a value for ct_value.pending. kind is one of CT_TCP_*. */
static __always_inline __u64 tcp_pending(__u32 last, __u8 kind)
{
	return last | (__u64)kind << 32;
}

static __always_inline __u32 tcp_kind(__u64 pending)
{
	return pending >> 32;
}

static __always_inline void tcp_forget(struct ct_value *ct)
{
	ct->pending[0] = ct->pending[1] = 0;
	ct->last[0] = ct->last[1] = 0;
	ct->acked[0] = ct->acked[1] = 0;
}

/* Reports whether p acknowledges a segment that its peer has sent out of sequence. */
static __always_inline bool tcp_confirms(const struct packet *p, __u64 pending)
{
	return pending && p->acked == tcp_digest(pending);
}

/*
 * Reports whether the receiver accepts the RST p: RFC 9293, sections 3.10.7.3 and 3.10.7.4. own is
 * the side of its sender.
 */
static __always_inline bool tcp_resets(const struct packet *p, const struct ct_value *ct, __u32 own,
				       __u32 peer)
{
	__u64 theirs = READ_ONCE(ct->pending[peer]);
	bool asked = tcp_kind(theirs) == CT_TCP_SYN;

	if (asked && tcp_confirms(p, theirs))
		return true;
	if (!ct->last[own])
		return !asked || !ct->last[peer];
	/* Linux also accepts the number of a FIN. */
	if (p->last == ct->last[own] ||
	    ((ct->side[own].tcp & (CT_TCP_FIN | CT_TCP_RST)) && p->last == ct->last[own] - 1))
		return true;
	/* A side without the connection repeats the number that the peer has acknowledged. */
	return tcp_digest(p->last) == ct->acked[own] &&
	       (p->last - ct->last[own] + TCP_NEAR < 2 * TCP_NEAR ||
		ct->pending[own] == tcp_pending(ct->last[own], CT_TCP_SYN));
}

/* Does the work of tcp_follow() for a SYN with an ACK. */
static __always_inline int tcp_accepts(const struct packet *p, struct ct_value *ct, __u32 own,
				       __u32 peer)
{
	__u64 theirs = READ_ONCE(ct->pending[peer]);

	if (tcp_kind(theirs) == CT_TCP_SYN && tcp_confirms(p, theirs)) {
		tcp_forget(ct);
		ct->last[peer] = theirs;
		ct->acked[peer] = p->acked;
		ct->last[own] = p->last;
		return CT_TCP_SYN | TCP_ANEW;
	}
	if (!ct->last[own])
		ct->last[own] = p->last;
	return ct->last[own] == p->last ? CT_TCP_SYN : TCP_STRAY;
}

/* Does the work of tcp_follow() for a segment without SYN and RST. */
static __always_inline int tcp_goes_on(const struct packet *p, struct ct_value *ct, __u32 own,
				       __u32 peer)
{
	__u64 ours = READ_ONCE(ct->pending[own]), theirs = READ_ONCE(ct->pending[peer]);
	__u32 last = ct->last[own], ahead = p->last - last, span = tcp_span_bytes(p->span);
	__u8 fin = p->tcp & CT_TCP_FIN;
	int seen = CT_TCP_DATA;

	if (last && !p->acked)
		return TCP_STRAY;
	if (tcp_confirms(p, theirs)) {
		if (tcp_kind(theirs) == CT_TCP_FIN)
			seen |= TCP_PEER_FIN;
		if (tcp_kind(theirs) == CT_TCP_FIN || ct->last[peer] - (__u32)theirs >= TCP_NEAR)
			ct->last[peer] = theirs;
		__sync_val_compare_and_swap(&ct->pending[peer], theirs,
					    0); /* unless there is a newer */
	}
	/* After a loss, the acknowledgements lag behind. So two long segments in a row count too.
	 */
	if (!last || ahead <= span ||
	    (tcp_kind(ours) == CT_TCP_DATA && !fin && span >= TCP_SPAN_EXACT && ahead < TCP_NEAR &&
	     p->last - (__u32)ours - 1 < span)) {
		if (tcp_kind(ours) == CT_TCP_SYN)
			ct->pending[own] = 0;
		ct->acked[peer] = p->acked;
		if (ahead || !last) { /* another CPU may have a later segment of this side */
			ct->last[own] = p->last;
			seen |= fin;
		}
	} else if (fin || (-ahead >= TCP_NEAR && ours != tcp_pending(p->last, CT_TCP_FIN))) {
		ct->pending[own] = tcp_pending(p->last, fin ?: CT_TCP_DATA);
	} /* else it is sent again, or a keep-alive */
	return seen;
}

/*
 * Notes p from a side of ct, and returns those of its CT_TCP_* that count, and TCP_*. established
 * says that the handshake is over, and that the flow has not ended.
 */
static __always_inline int tcp_follow(const struct packet *p, struct ct_value *ct, __u32 side,
				      bool established)
{
	__u32 own = side & 1, peer = ~side & 1;

	if (!(p->flags & PKT_NUMBERED)) /* no host sends a RST or a SYN in fragments */
		return established && (p->tcp & (CT_TCP_RST | CT_TCP_SYN)) ? TCP_STRAY : p->tcp;
	if ((p->flags & PKT_OPENS) && !established) {
		tcp_forget(ct);
		ct->pending[own] = tcp_pending(p->last, CT_TCP_SYN);
		ct->last[own] = p->last;
		return p->tcp;
	}
	if (p->tcp & CT_TCP_RST)
		return tcp_resets(p, ct, own, peer) ? p->tcp : TCP_STRAY;
	if (p->flags & PKT_OPENS) {
		/* nftables would masquerade that of a backend, so no answer says anything. */
		if (!(ct->flags & CT_SERVED) || own == !!(ct->flags & CT_CLIENT))
			ct->pending[own] = tcp_pending(p->last, CT_TCP_SYN);
		return TCP_STRAY;
	}
	if (p->tcp & CT_TCP_SYN)
		return tcp_accepts(p, ct, own, peer) & (established ? ~0 : ~TCP_ANEW);
	return tcp_goes_on(p, ct, own, peer);
}
