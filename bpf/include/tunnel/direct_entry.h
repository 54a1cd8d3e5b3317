/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Direct server return at the entry node: see direct.h. Its record of a flow keeps the backend
 * while the set of backends changes. Without the record, every node finds the backend by Maglev.
 */
#pragma once

#include "tunnel/direct.h"
#include "tunnel/frame.h"
#include "nat/nat_open.h"
#include "nat/refusal.h"
#include "nat/too_long.h"

#define SURELY_FITS 576	 /* bytes */
#define DETOUR_SECONDS 3 /* lifetime of the records of send_by_host() */

/* Reports whether the client of p and a backend can do without a translation on this node. */
static __always_inline bool may_go_direct(const struct packet *p, const struct slot_value *backend)
{
	return overlay_get() && can_send_by(p) && direct_node((const union addr *)backend->addr) &&
	       is_direct_client(p);
}

/*
 * Adds a record for p as it is, in the place of any other. It has the backend and the set of plan.
 * flags has CT_DIRECT or CT_MOVED. Global, so verified only once.
 */
__noinline bool open_direct(const struct packet *p, struct nat_plan *plan, __u32 flags)
{
	struct scratch *s = scratch_get();
	struct ct_value *ct;

	if (!p || !plan || !s)
		return false;
	plan->service = p->dst;
	plan->first = ports_of(p);
	plan->flags = flags | CT_ONE_WAY;
	ct = nat_blank(s, p, plan);
	__builtin_memcpy(ct->backend, plan->backend.addr, 16);
	ct->backend_port = plan->backend.port;
	return !ct_store(p, ct_of(p)) && link_request(p, ct_of(p));
}

/*
 * Reports whether p can take the tunnel as it is: it is no fragment, and neither it nor its
 * segments are too long.
 */
static __noinline bool fits_tunnel(struct __sk_buff *skb, const struct packet *p,
				   const struct overlay *o)
{
	if (is_outside_fragment(p))
		return false;
	return skb->len <= SURELY_FITS || fits_link(skb, p, o->ifindex);
}

/*
 * Returns the port that p has in the host's network stack. It depends on the service, because the
 * client may use its port for another flow to the same backend.
 */
static __always_inline __be16 detour_port(const struct packet *p, const struct ct_value *ct)
{
	__u64 hash = (p->dst.d[0] + p->dst_port) * 0xff51afd7ed558ccdULL;

	hash = (hash ^ hash >> 32 ^ p->dst.d[1]) * 0xc4ceb9fe1a85ec53ULL;
	return p->protocol == PROTO_SCTP ? ct->backend_port : hash >> 48 | bpf_htons(0x8000);
}

/*
 * Lets the host's network stack route p into the tunnel. It checks the source address, fragments p
 * or tells the client that p is too long. For that, p has the backend's address until
 * leave_direct(). Global, so verified only once.
 */
__noinline enum reason send_by_host(struct __sk_buff *skb, struct packet *p,
				    const struct ct_value *ct)
{
	struct nat_plan plan = { .flags = CT_SERVED | CT_DETOUR };
	struct ct_value *detour;

	if (!p || !ct)
		return REASON_MALFORMED;
	__builtin_memcpy(plan.backend.addr, ct->backend, 16);
	plan.backend.port = detour_port(p, ct);
	plan.set = bpf_ntohs(ct->backend_port);
	nat_aim(p, &plan);
	detour = nat_claim(skb, p, &plan) ? ct_of(p) : 0; /* also for ICMP errors of the host */
	p->dst = plan.service;
	p->dst_port = plan.first.dst;
	if (!detour)
		return REASON_NAT_FULL;
	detour->expires = now_seconds() + DETOUR_SECONDS;
	if (nat_rewrite(skb, p, detour, TO_BACKEND))
		return REASON_MALFORMED;
	set_mark(skb, MARK_BY_TUNNEL);
	skb->tc_index = INDEX_DIRECT;
	return 0;
}

/*
 * Sends a copy of a TCP segment that is too long for the tunnel, in a frame that the kernel
 * fragments. The node that has clamped its MSS may have a larger MTU, and the client may not get
 * the ICMP error. Over IPv6, the kernel does not fragment a frame.
 */
static __noinline void copy_in_fragments(struct __sk_buff *skb, const struct packet *p,
					 const struct overlay *o, const struct tunnel *t,
					 const struct ct_value *ct)
{
	if (!(p->flags & PKT_NUMBERED) || nat_may_open(p) || p->link || !o->enable_ipv4 || !t->ipv4)
		return;
	set_mark(skb, MARK_STRAIGHT);
	if (!address_backend(skb, o, t, (const union addr *)ct->backend,
			     VNI_DIRECT | bpf_ntohs(ct->backend_port)))
		bpf_clone_redirect(skb, o->ifindex, 0);
}

/*
 * Sends p to the backend in its record. It returns RESULT_CONTINUE if that node takes no part any
 * more. Global, so verified only once.
 */
__noinline enum result send_direct(struct __sk_buff *skb, struct packet *p, struct ct_value *ct)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	enum reason reason;
	enum result sent;

	if (!p || !ct)
		return DROP_UNREACHABLE;
	t = direct_node((const union addr *)ct->backend);
	if (!t || !o)
		return RESULT_CONTINUE;
	ct_follow(ct, p, nat_client(ct), now_seconds());
	if (!fits_tunnel(skb, p, o) ||
	    (nat_may_open(p) && (host_filters() || !is_routed_back(skb, p)))) {
		copy_in_fragments(skb, p, o, t, ct);
		reason = send_by_host(skb, p, ct);
		return reason ? refuse_packet(skb, p, reason) : TC_ACT_UNSPEC;
	}
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	sent = p->link || !o->enable_ipv4 ? RESULT_CONTINUE :
					    frame_send(skb, p, o->port, t->ipv4, ct);
	if (sent != RESULT_CONTINUE)
		return sent;
	reason = address_backend(skb, o, t, (const union addr *)ct->backend,
				 VNI_DIRECT | bpf_ntohs(ct->backend_port));
	if (reason)
		return refuse_packet(skb, p, reason);
	set_mark(skb, MARK_STRAIGHT);
	return bpf_redirect(o->ifindex, 0);
}
