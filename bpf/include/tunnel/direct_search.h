/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Finds the backend of a connection with direct server return that has no record here. Maglev is
 * only a guess: backends may have changed, or affinity may have chosen another one. So the node
 * asks the guessed backend's node and, with the next packet, those of all backends. The one that
 * has the connection claims it (enter_search()). Without a claim the guess counts, and its node
 * resets it.
 */
#pragma once

#include "tunnel/direct_entry.h"

#define SEARCH_SECONDS                                                                             \
	120		/* lifetime of a record without a claim; longer than between keep-alives   \
			 */
#define CLAIM_SECONDS 2 /* a claim is awaited until the clock has moved on so far */

/* The key is a set. The map is removed with the programs. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct members);
} members SEC(".maps");

/* Sends a copy of skb to the node of a backend. */
static __noinline void copy_to(struct __sk_buff *skb, const union addr *backend, __u32 vni)
{
	const struct tunnel *t = direct_node(backend);
	const struct overlay *o = overlay_get();

	if (t && o && !address_backend(skb, o, t, backend, vni))
		bpf_clone_redirect(skb, o->ifindex, 0);
}

/*
 * Does the same for a member of a set, unless *last is its node. It returns false if no more copies
 * can be sent. Global, so verified once and not for every member.
 */
__noinline bool copy_to_member(struct __sk_buff *skb, __u64 set, __u32 i, __u32 vni, __u64 *last)
{
	const struct members *all = set == ENTRY_NODES ? bpf_map_lookup_elem(&entry_nodes, &set) :
							 bpf_map_lookup_elem(&members, &set);
	const struct tunnel *t;

	if (!all || !last || i >= MEMBERS_MOST || i >= all->count)
		return false;
	t = direct_node(&all->addr[i]);
	if (!t || t->node == *last)
		return true;
	*last = t->node;
	if (!may_copy())
		return false;
	copy_to(skb, &all->addr[i], vni);
	return true;
}

/* Sends a copy of skb to each node with backends of a set. Global, so verified only once. */
__noinline int copy_to_all(struct __sk_buff *skb, __u64 set, __u32 vni)
{
	__u64 last = 0;

	for (__u32 i = 0; i < MEMBERS_MOST && copy_to_member(skb, set, i, vni, &last); i++)
		;
	return 0;
}

/* Reports whether p is an ICMP error without which its connection would hang. */
static __always_inline bool says_too_long(const struct packet *p)
{
	return is_mapped(&p->dst) ? p->icmp_type == ICMP_UNREACHABLE &&
					    p->icmp_code == ICMP_FRAGMENTATION_NEEDED :
				    p->icmp_type == ICMPV6_TOO_BIG;
}

/*
 * Sends the ICMP error p, whose flow has no sure backend, to a guessed one, and to all nodes of a
 * set that may need it. Global, so verified only once.
 */
__noinline enum result guess_error(struct __sk_buff *skb, const struct packet *p,
				   const union addr *guess, __u64 set)
{
	const struct overlay *o = overlay_get();

	if (!p || !guess || !o)
		return DROP_UNREACHABLE;
	if (!fits_tunnel(skb, p, o))
		return DROP_CONSUMED;
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	set_mark(skb, MARK_STRAIGHT);
	copy_to(skb, guess, VNI_GUESSED);
	if (says_too_long(p))
		copy_to_all(skb, set, VNI_GUESSED);
	return DROP_CONSUMED;
}

/* Sends p to the guessed backend, and asks for its connection. Global, so verified only once. */
__noinline enum result search_direct(struct __sk_buff *skb, const struct packet *p,
				     struct ct_value *ct)
{
	const struct overlay *o = overlay_get();
	const union addr *guess;
	bool fits;

	if (!p || !ct || !o)
		return DROP_UNREACHABLE;
	guess = (const union addr *)ct->backend;
	fits = fits_tunnel(skb, p, o); /* else the client sends it again */
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	set_mark(skb, MARK_STRAIGHT);
	if (fits)
		copy_to(skb, guess, VNI_GUESSED);
	if (bpf_skb_change_tail(skb, QUESTION_BYTES, 0))
		return refuse_packet(skb, p, REASON_MALFORMED);
	if (!(ct->flags & CT_ASKED_ONE) && direct_node(guess)) {
		set_bits(&ct->flags, CT_ASKED_ONE);
		copy_to(skb, guess, VNI_QUESTION);
		return DROP_CONSUMED;
	}
	if (!(ct->flags & CT_ASKED_ALL)) {
		set_bits(&ct->flags, CT_ASKED_ALL);
		ct->expires = now_seconds() + SEARCH_SECONDS;
	}
	copy_to_all(skb, ct->set, VNI_QUESTION);
	return DROP_CONSUMED;
}

/*
 * Handles a packet with an entry node's record. It returns RESULT_TO_NODE if the caller must call
 * send_direct(), and RESULT_CONTINUE if the record does not count any more.
 */
static __always_inline enum result follow_direct(struct __sk_buff *skb, struct packet *p,
						 struct ct_value *ct)
{
	if (ct->flags & CT_SEARCHING) {
		if (p->flags & PKT_OPENS)
			return RESULT_CONTINUE;
		if (!(ct->flags & CT_ASKED_ALL) ||
		    ct->expires - now_seconds() > SEARCH_SECONDS - CLAIM_SECONDS)
			return p->flags & PKT_RELATED ?
				       guess_error(skb, p, (const union addr *)ct->backend,
						   ct->set) :
				       search_direct(skb, p, ct);
		__sync_fetch_and_and(&ct->flags, ~CT_SEARCHING);
	}
	return nat_goes_on(p, ct) ? RESULT_TO_NODE : RESULT_CONTINUE;
}
