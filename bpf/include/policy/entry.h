/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Creates the entry in conntrack for a flow that was judged. */
#pragma once

#include "track/conntrack.h"
#include "policy/policy.h"
#include "track/share.h"

/* Sets the sides of a new entry: self is that of this interface, far is the other one. */
static __always_inline void set_sides(struct ct_side *self, struct ct_side *far,
				      const struct packet *p, const struct endpoint_value *own,
				      const struct ct_side *other)
{
	self->ifindex = p->ifindex;
	self->by_host = far->by_host = other->by_host;
	__builtin_memcpy(self->mac, own->mac, 6);
	if (p->direction == DIR_EGRESS) {
		self->tcp = p->tcp;
		far->ifindex = other->ifindex;
		__builtin_memcpy(far->mac, other->mac, 6);
	} else {
		/* It came through the host's stack (which may translate addresses), and
		 * so do its replies, even if the sender is local; or straight off the tunnel. */
		far->tcp = p->tcp;
		if (!other->ifindex && other->mac[4])
			__builtin_memcpy(far->mac, other->mac, 6);
	}
}

/*
 * Reports whether the entry old stays, although the SYN p was allowed as the flow v. An established
 * connection ignores a SYN, and only the answer shows whether it still exists.
 */
static __always_inline bool outlasts(const struct ct_value *old, const struct packet *p,
				     const struct ct_value *v)
{
	__u32 differs = old->flags ^ v->flags;

	if (!(p->flags & PKT_OPENS) || !ct_established(old, p) || (old->flags & CT_DENIED) ||
	    ct_expired(old, now_seconds()))
		return false;
	if (differs & CT_ORIGIN)
		return !(v->flags & CT_PROXY);
	return !(differs & (CT_PROXY | CT_L7 | CT_HIDDEN | CT_UNSURE | CT_RELAYED)) &&
	       old->src_identity == v->src_identity;
}

/*
 * Creates the entry of a flow from its first packet. It returns false if there is no room.
 * old is the existing entry with the same key, if any. Global, so verified only once.
 */
__noinline int make_entry(const struct packet *p, const struct endpoint_value *own,
			  const struct admission *a, struct ct_value *old)
{
	const struct config *cfg = config_get();
	struct ct_value ct = {};
	__u32 src;
	bool stays;

	if (!cfg || !p || !own || !a)
		return false;
	src = ct_src_side(p);
	ct.row = a->t.row;
	ct.generation = a->judged.generation;
	ct.flags = src;
	if (a->t.flags & TRACE_DNS)
		ct.flags |= CT_PROXY;
	if (a->t.flags & TRACE_L7)
		ct.flags |= CT_PROXY | CT_L7;
	if (p->flags & PKT_SERVICE)
		ct.flags |= CT_SERVICE;
	ct.flags |= a->judged.flags & (CT_HOME | CT_HIDDEN | CT_UNSURE | CT_RELAYED);
	ct.src_identity = ct.flags & CT_HIDDEN ? a->sender : (__u32)a->t.src_peer;
	ct.expires = now_seconds() + ct_lifetime(cfg, p->protocol, p->tcp, 0, 0);
	/* If p leaves the container, its source is here, else its destination is. */
	if ((p->direction == DIR_EGRESS) == !src)
		set_sides(&ct.side[0], &ct.side[1], p, own, &a->other);
	else
		set_sides(&ct.side[1], &ct.side[0], p, own, &a->other);
	stays = old && outlasts(old, p, &ct);
	if (p->protocol == PROTO_TCP)
		ct_follow(stays ? old : 0, p, src, now_seconds());
	if (stays)
		return true;
	if (old) {
		/* The previous owner is still charged for it, until the agent counts again. */
		ct.flags |= old->flags & CT_OVERFLOW;
		if (!ct_expired(old, now_seconds()) && ct_reopen(old, &ct))
			return true;
	} else if (!share_flow(p)) {
		ct.flags |= CT_OVERFLOW;
	}
	return !ct_create(p, src, &ct);
}
