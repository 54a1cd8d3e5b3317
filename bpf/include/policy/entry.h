/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Writes the verdict about a new flow into its record. */
#pragma once

#include "track/record.h"
#include "policy/policy.h"

static __always_inline void put_side(struct ct_side *side, __u32 ifindex, const __u8 *mac,
				     __u8 by_host)
{
	side->ifindex = ifindex;
	side->by_host = by_host;
	__builtin_memcpy(side->mac, mac, 6);
}

/*
 * Sets the sides of a record: self is that of this interface, far is the other one. A packet that
 * enters has come through the host's stack, which may translate addresses, or straight off the
 * tunnel. So do its replies, even if the sender is local. If the address hides a local sender, only
 * the record says who that is.
 */
static __always_inline void set_sides(struct ct_side *self, struct ct_side *far,
				      const struct packet *p, const struct endpoint_value *own,
				      const struct admission *a)
{
	const struct ct_side *other = &a->other;
	bool known = other->ifindex ? a->judged.flags & CT_HIDDEN : other->mac[4];
	const __u8 none[6] = {};

	put_side(self, p->ifindex, own->mac, other->by_host);
	if (p->direction == DIR_EGRESS || known)
		put_side(far, other->ifindex, other->mac, other->by_host);
	else
		put_side(far, 0, none, other->by_host);
}

/*
 * Reports whether the verdict in old stays, although the SYN p was allowed with these flags and
 * this identity. An established connection ignores a SYN, and only the answer shows whether it
 * still exists.
 */
static __always_inline bool outlasts(const struct ct_value *old, const struct packet *p,
				     __u32 flags, __u32 identity)
{
	__u32 differs = old->flags ^ flags;

	if (!(p->flags & PKT_OPENS) || !tcp_established(old, p) ||
	    (old->flags & (CT_DENIED | CT_UNJUDGED)))
		return false;
	if (differs & CT_ORIGIN)
		return !(flags & CT_PROXY);
	return !(differs & (CT_PROXY | CT_L7 | CT_HIDDEN | CT_UNSURE | CT_RELAYED)) &&
	       old->src_identity == identity;
}

/* Removes the verdict of a live record, and what it knows about the packets so far. */
static __always_inline void ct_restart(struct ct_value *ct)
{
	set_bits(&ct->flags, CT_UNJUDGED);
	__sync_fetch_and_and(&ct->flags, ~(CT_SEEN_REPLY | CT_ASSURED | CT_REFUSED));
	ct_clear_tcp(ct);
	tcp_forget(ct);
}

/* Returns the flags of the verdict about a flow that p opens. */
static __always_inline __u32 verdict_flags(const struct packet *p, const struct admission *a)
{
	__u32 flags = a->judged.flags & (CT_HOME | CT_HIDDEN | CT_UNSURE | CT_RELAYED | CT_EXEMPT);

	if (a->t.flags & TRACE_DNS)
		flags |= CT_PROXY;
	if (a->t.flags & TRACE_L7)
		flags |= CT_PROXY | CT_L7;
	return flags | ct_src_side(p);
}

/* Writes all of a verdict but its word. Global, so verified only once. */
__noinline int put_verdict(struct ct_value *ct, const struct packet *p,
			   const struct endpoint_value *own, const struct admission *a)
{
	if (!ct || !p || !own || !a)
		return 0;
	ct->row = a->t.row;
	ct->src_identity = a->judged.flags & CT_HIDDEN ? a->sender : (__u32)a->t.src_peer;
	/* If p leaves the container, its source is here, else its destination is. */
	if ((p->direction == DIR_EGRESS) == !ct_src_side(p))
		set_sides(&ct->side[0], &ct->side[1], p, own, a);
	else
		set_sides(&ct->side[1], &ct->side[0], p, own, a);
	return 0;
}

/*
 * Gives the flow of p a record with its verdict. It returns false if there is no room. old is the
 * result of ct_find(). If that goes on, it keeps its translations. Global, so verified only once.
 */
__noinline int make_entry(const struct packet *p, const struct endpoint_value *own,
			  const struct admission *a, struct ct_value *old)
{
	struct scratch *s = scratch_get();
	struct ct_value *ct;
	__u32 flags;
	int err;

	if (!s || !p || !own || !a)
		return false;
	flags = verdict_flags(p, a);
	if (old && ct_goes_on(old, p)) {
		if (!outlasts(old, p, flags,
			      flags & CT_HIDDEN ? a->sender : (__u32)a->t.src_peer)) {
			if (!(old->flags & CT_UNJUDGED))
				ct_restart(old);
			put_verdict(old, p, own, a);
			ct_set_judged(old, (struct judged){ a->judged.generation, flags });
		}
		ct_follow(old, p, flags & CT_ORIGIN, now_seconds());
		return true;
	}
	ct = ct_blank(s, p, 0);
	put_verdict(ct, p, own, a);
	ct->generation = a->judged.generation;
	ct->flags = flags;
	ct->side[flags & CT_ORIGIN].tcp = p->tcp;
	ct_follow(ct, p, flags & CT_ORIGIN, now_seconds());
	err = ct_store(p, old);
	return !err || err == -EEXIST;
}
