/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * No holder can use up a map that all containers need. Each holder may add an entry as long
 * as it has fewer than there are free ones. So a single greedy holder gets half of a map,
 * two get a third each, and a holder with few entries always finds room. struct holder in
 * abi.h says who the holders are.
 */
#pragma once

#include "maps/maps.h"
#include "packet/packet.h"

#define HOLDER_PROBES 8

static __always_inline struct shares *shares_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&shares, &zero);
}

/*
 * Returns the element for a holder. Interface numbers are consecutive, so usually the first
 * place is right. If all places are taken, the last one is shared.
 */
static __always_inline struct holder *holder_get(struct shares *all, __u32 id)
{
	struct holder *s = 0;

	for (__u32 i = 0; i < HOLDER_PROBES; i++) {
		__u32 was;

		s = &all->holder[(id + i) % HOLDER_SLOTS];
		was = *(volatile __u32 *)&s->id;
		if (was == id)
			break;
		if (was)
			continue;
		was = __sync_val_compare_and_swap(&s->id, 0, id);
		if (!was || was == id)
			break;
	}
	return s;
}

static __always_inline struct holder *holder_of(struct shares *all, const struct packet *p)
{
	return holder_get(all, HOLDER_ID(p->ifindex, (__u32)p->direction));
}

/*
 * Charges a holder for a record in ct4 (family 0) or ct6. It returns false if the share is used
 * up. For an established connection, a holder may have twice as many records as are free.
 */
static __always_inline bool share_flow(__u32 holder, bool family, bool established)
{
	struct shares *all = shares_get();
	struct holder *s;
	__s32 free;

	if (!all)
		return true;
	s = holder_get(all, holder);
	free = all->room[family] - all->flows[family];
	if ((__s32)s->flows[family] >= (established ? 2 * free : free)) {
		s->refused[SHARE_FLOWS] += !established; /* once for each new flow */
		__sync_fetch_and_add(&all->overflowed[family], !established);
		return false;
	}
	__sync_fetch_and_add(&s->flows[family], 1);
	__sync_fetch_and_add(&all->flows[family], 1);
	return true;
}

/*
 * Fragments live for one period, so what was used in this and the previous period may still
 * exist.
 */
static __always_inline void recent_turn(struct recent *r, __u32 period)
{
	__u32 passed = period - r->period;

	if (!passed)
		return;
	r->firsts[period & 1] = r->held[period & 1] = 0;
	if (passed > 1)
		r->firsts[~period & 1] = r->held[~period & 1] = 0;
	r->period = period;
}

/*
 * Charges the holder of p for the row of a first fragment. It returns false if the share is
 * used up.
 */
static __noinline bool share_first(const struct packet *p, __u32 now)
{
	__u32 period = now / FRAGMENT_SECONDS, i = period & 1;
	struct shares *all = shares_get();
	struct holder *s;

	if (!all)
		return true;
	s = holder_of(all, p);
	recent_turn(&s->recent, period);
	recent_turn(&all->recent, period);
	if (s->recent.firsts[0] + s->recent.firsts[1] + all->recent.firsts[0] +
		    all->recent.firsts[1] >=
	    (__s32)all->room[SHARE_ROOM_FRAGMENTS]) {
		s->refused[SHARE_FRAGMENTS]++;
		return false;
	}
	__sync_fetch_and_add(&s->recent.firsts[i], 1);
	__sync_fetch_and_add(&all->recent.firsts[i], 1);
	return true;
}

static __always_inline __u32 partial_charge(const __u32 *zero_at, __u32 now)
{
	__u32 charge = *(volatile __u32 *)zero_at - now;

	return charge <= 2 * PARTIAL_ROOM ? charge : 0; /* otherwise the time has passed */
}

static __always_inline void partial_add(__u32 *zero_at, __u32 now, __u32 charge)
{
	if (!partial_charge(zero_at, now))
		*(volatile __u32 *)zero_at = now;
	__sync_fetch_and_add(zero_at, charge);
}

/*
 * Charges the holder of p for a slot in the map `held`. It returns false if the share is
 * used up.
 */
static __noinline bool share_held(const struct packet *p, __u32 now)
{
	__u32 period = now / FRAGMENT_SECONDS, i = period & 1;
	struct shares *all = shares_get();
	struct holder *s;

	if (!all)
		return true;
	s = holder_of(all, p);
	recent_turn(&s->recent, period);
	recent_turn(&all->recent, period);
	if (s->recent.held[0] + s->recent.held[1] + all->recent.held[0] + all->recent.held[1] >=
	    HELD_SLOTS) {
		s->refused[SHARE_HELD]++;
		return false;
	}
	__sync_fetch_and_add(&s->recent.held[i], 1);
	__sync_fetch_and_add(&all->recent.held[i], 1);
	return true;
}

/*
 * Returns a slot of the map `held` to the holder. expires is the time until which it would
 * have lived.
 */
static __noinline int share_held_free(__u32 ifindex, __u32 direction, __u32 expires)
{
	__u32 i = (expires / FRAGMENT_SECONDS - 1) & 1;
	struct shares *all = shares_get();
	struct holder *s;

	if (!all)
		return 0;
	s = holder_get(all, HOLDER_ID(ifindex, direction));
	/* If that period is over, it does not count any more. */
	if (s->recent.held[i] > 0)
		__sync_fetch_and_add(&s->recent.held[i], -1);
	if (all->recent.held[i] > 0)
		__sync_fetch_and_add(&all->recent.held[i], -1);
	return 0;
}

/*
 * Charges a holder for an event. It returns false if the unread part of the ring
 * buffer already contains its share. When the reader has read all of its events, the count
 * starts again.
 */
static __always_inline bool share_event(__u32 holder)
{
	const __u32 size = sizeof(struct report) + BPF_RINGBUF_HDR_SZ;
	struct shares *all = shares_get();
	__u64 written, unread;
	struct holder *s;
	__u32 own;

	if (!all)
		return true;
	s = holder_get(all, holder);
	written = bpf_ringbuf_query(&events, BPF_RB_PROD_POS);
	unread = written - bpf_ringbuf_query(&events, BPF_RB_CONS_POS);
	own = written - s->events_end < unread ? s->events : 0;
	if (own + unread >= all->room[SHARE_ROOM_EVENTS]) {
		s->refused[SHARE_EVENTS]++;
		return false;
	}
	s->events = own + size;
	s->events_end = written + size;
	return true;
}
