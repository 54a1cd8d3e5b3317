/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Notices that a TCP connection has stalled: a side sends old data again and again, and gets no
 * answer. A receiver answers each old segment that reaches it, also if its window is full. So a
 * slow reader causes no stall, and neither does a loss that the next segments repair.
 *
 * The programs run only for packets. So the agent decides if the last answer is overdue and no
 * packet follows (dataplane/internal/meters).
 */
#pragma once

#include "maps/abi_meter.h"
#include "track/conntrack.h"

/* Reports whether a segment with data has only numbers that its side has sent before. */
static __always_inline bool is_old_segment(const struct packet *p, const struct ct_value *ct,
					   __u32 src)
{
	return ct->last[src & 1] - p->last < TCP_NEAR;
}

/* Reports whether p has nothing for watch_stall(), and does not close its connection. */
static __always_inline bool is_plain_segment(const struct meter *m, const struct packet *p,
					     const struct ct_value *ct, __u32 src)
{
	return p->tcp == CT_TCP_DATA && !*(const __u16 *)m->resent &&
	       (!p->span || !is_old_segment(p, ct, src));
}

/* Reports whether a side has resent in vain for long enough, at a time. */
static __always_inline bool has_waited(const struct meter *m, __u32 side, __u64 at_ns)
{
	return m->resent[side] >= STALL_RESENT && at_ns >= m->first_resent_ns[side] + STALL_NS;
}

static __always_inline void note_stall(struct meter *m, __u32 side)
{
	if (!m->stalled_ns)
		m->stalled_ns = m->first_resent_ns[side];
}

static __always_inline void note_resent(struct meter *m, const struct ct_value *ct, __u32 own,
					__u64 now)
{
	if (has_waited(m, own, m->last_resent_ns[own]) &&
	    now >= m->last_resent_ns[own] + STALL_ANSWER_NS)
		note_stall(m, own);
	if (!m->resent[own]) {
		m->first_resent_ns[own] = now;
		m->acked[own] = ct->acked[own];
	}
	m->last_resent_ns[own] = now;
	m->progressed = false;
	if (m->resent[own] < STALL_RESENT)
		m->resent[own]++;
}

/* Notes the segment p from the side own, which is 0 or 1. ct must not have seen p yet. */
static __always_inline void watch_stall(struct meter *m, const struct packet *p,
					const struct ct_value *ct, __u32 own)
{
	bool closes = p->tcp & (CT_TCP_FIN | CT_TCP_RST), has_data = p->span > closes;
	__u32 peer = own ^ 1;
	__u64 now;

	if (!ct_established(ct) || (p->tcp & CT_TCP_SYN))
		return;
	if (!(p->tcp & CT_TCP_RST) && m->resent[peer] && p->acked != m->acked[peer])
		m->progressed = true;
	/* Data that acknowledges nothing new is no answer: the peer sends it for its own reasons.
	 */
	if (!(p->tcp & CT_TCP_RST) && (!p->span || p->acked != m->acked[peer]))
		m->resent[peer] = 0;
	now = bpf_ktime_get_boot_ns();
	/* A client that gives up does not wait for the next segment. */
	if (closes && has_waited(m, peer, now))
		note_stall(m, peer);
	if (closes && !has_data && has_waited(m, own, now))
		note_stall(m, own);
	/* A keep-alive may have an old byte, but all of its side's data is acknowledged. */
	if (has_data && is_old_segment(p, ct, own) && ct->acked[own] != tcp_digest(ct->last[own]))
		note_resent(m, ct, own, now);
}
