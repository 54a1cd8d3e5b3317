/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Keeps a TCP connection to a service when its packets begin to arrive at another node (ADR 114).
 * Only the node at which it began has its record. So the new entry node asks all nodes, and relays
 * the client's packets to the one that claims the connection. Questions, claims and relayed packets
 * are the frames of direct server return. enter_search() takes the claim.
 */
#pragma once

#include "tunnel/direct_search.h"

#define RETRY_MS 80U	 /* doubles with each question; twice this is below TCP's shortest RTO */
#define CONFIRM_MS 1000U /* how long a claim counts */
/*
 * Unanswered questions, after which no node has the connection. They take at least 1.12 s, since a
 * question may wait for ARP or ND, and Linux repeats a lost request after 1 s.
 */
#define SEARCH_TRIES 3
#define CONFIRM_TRIES 4 /* the same, after which the node that has claimed it is dead */

/* Reports whether the answer to the last question is overdue, or the last claim is too old. */
static __always_inline bool is_due(const struct asking *a)
{
	return now_ms() - a->at >= (a->tries ? RETRY_MS << (a->tries & 7) : CONFIRM_MS);
}

/*
 * Handles a packet with a record with CT_MOVED. It returns RESULT_TO_NODE if the caller must call
 * send_direct(), and RESULT_CONTINUE if the record does not count any more. Global, so verified
 * only once.
 */
__noinline enum result follow_relay(struct __sk_buff *skb, const struct packet *p,
				    struct ct_value *ct)
{
	const struct overlay *o = overlay_get();
	struct asking *a;

	if (!p || !ct || !o || (p->flags & PKT_OPENS))
		return RESULT_CONTINUE;
	a = (struct asking *)&ct->set;
	if (!(p->flags & PKT_NUMBERED) || !is_due(a))
		return RESULT_TO_NODE;
	if (a->tries >= CONFIRM_TRIES || !direct_node((const union addr *)ct->backend))
		return RESULT_CONTINUE;
	if (!fits_tunnel(skb, p, o))
		return RESULT_TO_NODE;
	ct_follow(ct, p, nat_client(ct), now_seconds());
	*a = (struct asking){ now_ms(), a->tries + 1 };
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	set_mark(skb, MARK_STRAIGHT);
	copy_to(skb, (const union addr *)ct->backend, VNI_DIRECT | bpf_ntohs(ct->backend_port));
	if (!bpf_skb_change_tail(skb, QUESTION_BYTES, 0))
		copy_to(skb, (const union addr *)ct->backend, VNI_QUESTION);
	return DROP_CONSUMED;
}

/* Returns the state of the search for p's connection. It adds one if there is none. */
static __noinline struct asking *search_of(const struct packet *p)
{
	struct nat_key key = nat_key_of(p, NAT_IN);
	struct asking *a = bpf_map_lookup_elem(&searches, &key);
	struct asking first = { .at = now_ms() - CONFIRM_MS };

	if (a && now_ms() - a->at < SEARCH_SECONDS * 1000)
		return a;
	bpf_map_update_elem(&searches, &key, &first, BPF_ANY);
	return bpf_map_lookup_elem(&searches, &key);
}

/*
 * Searches the connection of p, which has no record here. The caller has checked that its client
 * may use the service. It returns RESULT_CONTINUE if no node has the connection. Global, so
 * verified only once.
 */
__noinline enum result search_relay(struct __sk_buff *skb, const struct packet *p)
{
	const struct overlay *o = overlay_get();
	__u64 set = ENTRY_NODES;
	struct asking *a = 0;
	bool due, whole;

	if (!p || !o || !bpf_map_lookup_elem(&entry_nodes, &set))
		return RESULT_CONTINUE;
	if (p->flags & PKT_NUMBERED)
		a = search_of(p);
	else if (!(p->flags & PKT_RELATED) || !says_too_long(p))
		return RESULT_CONTINUE;
	due = a && is_due(a);
	if (due && a->tries >= SEARCH_TRIES)
		return RESULT_CONTINUE;
	/* A question that reaches only some nodes must not count. The client sends p again. */
	if (!may_copy_to_all())
		return refuse_packet(skb, p, REASON_NO_SERVICE);
	whole = fits_tunnel(skb, p, o) && may_guess();
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	set_mark(skb, MARK_STRAIGHT);
	if (whole) /* so the client need not send it again */
		copy_to_all(skb, set, VNI_GUESSED);
	if (!due)
		return whole ? DROP_CONSUMED : drop_failed(skb, p, REASON_NO_SERVICE, DIR_INGRESS);
	*a = (struct asking){ now_ms(), a->tries + 1 };
	if (bpf_skb_change_tail(skb, QUESTION_BYTES, 0))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
	copy_to_all(skb, set, VNI_QUESTION);
	return DROP_CONSUMED;
}
