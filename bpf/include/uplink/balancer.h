/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Services for clients on other machines: enter() translates the packets that arrive at an
 * interface to the outside, and leave() those that leave there. nat.h describes the steps.
 */
#pragma once

#include "report/event.h"
#include "uplink/firewall.h"
#include "nat/maglev.h"
#include "uplink/masquerade.h"
#include "nat/nat_open.h"
#include "tunnel/native.h"
#include "nat/refusal.h"
#include "tunnel/relay.h"
#include "nat/reply_route.h"

#define BACKEND_TRIES 4

/* Reports whether a client may use a frontend that is restricted to some ranges. */
static __noinline bool in_ranges(__u64 set, const struct packet *p)
{
	struct source_range_key key = { .prefixlen = 8 * (sizeof(key.set) + sizeof(key.addr)) };

	__builtin_memcpy(key.set, &set, sizeof(key.set));
	__builtin_memcpy(key.addr, p->src.b, 16);
	return bpf_map_lookup_elem(&source_ranges, &key);
}

/*
 * Does the work of refusing_host(), and reports the refusal. known says that p opens a flow to a
 * frontend. If p gets no answer, it is reported when it is dropped.
 */
static __always_inline bool refuse_client(struct __sk_buff *skb, struct packet *p, bool known,
					  struct slot_value *backend)
{
	enum reason reason = known ? REASON_NO_BACKEND : REASON_NO_SERVICE;
	bool fails = awaits_answer(p), redirected = refusing_host(p, backend);

	if (fails && !(p->flags & PKT_UNANSWERED))
		report_refusal(skb, p, nat_may_open(p) ? reason : REASON_CONNECTION_LOST);
	return redirected;
}

/*
 * Handles the first packet from a client to a service. f is NULL if the packet belongs to a
 * connection whose backend no longer exists. It returns RESULT_TO_NODE for direct server return.
 * Global, so verified only once.
 */
__noinline enum result open_service(struct __sk_buff *skb, struct packet *p,
				    const struct frontend_value *f)
{
	struct nat_plan plan = { .flags = CT_SERVED };

	if (!p)
		return DROP_UNREACHABLE;
	plan.set = f ? f->set : NAT_NOBODY;
	if (f && (f->flags & FRONTEND_RANGES) && !in_ranges(plan.set, p))
		return refuse_packet(skb, p, REASON_SOURCE_RANGE);
	for (int i = 0; i < BACKEND_TRIES; i++) {
		plan.backend.port = 0;
		if (f && !i)
			maglev_find(p, f, &plan.backend);
		if (!f || !choose(f, p->protocol, &p->src, &plan.backend)) {
			if (f && (f->flags & FRONTEND_ELSEWHERE))
				return refuse_packet(skb, p, REASON_NO_BACKEND);
			if (!refuse_client(skb, p, f, &plan.backend)) {
				if (f && (p->flags & PKT_UNANSWERED))
					return refuse_packet(skb, p, REASON_NO_BACKEND);
				return TC_ACT_UNSPEC; /* the host refuses */
			}
			plan.set = NAT_NOBODY;
		}
		if (f && (f->flags & FRONTEND_DIRECT) && !(plan.backend.flags & BACKEND_HERE) &&
		    may_go_direct(p, &plan.backend))
			return open_direct(p, &plan, CT_DIRECT) ?
				       RESULT_TO_NODE :
				       refuse_packet(skb, p, REASON_NAT_FULL);
		if (!nat_open(skb, p, &plan))
			continue;
		if (nat_enter(skb, p, nat_entering(p, NAT_IN)))
			return refuse_packet(skb, p, REASON_MALFORMED);
		return TC_ACT_UNSPEC;
	}
	return refuse_packet(skb, p, REASON_NAT_FULL);
}

/*
 * Passes a translated packet to the host's network stack. Some packets from containers of
 * other nodes to nodes keep their source address. The mark says that such a packet came
 * from the right node.
 */
static __noinline enum result leave_to_stack(struct __sk_buff *skb, const struct packet *p)
{
	const struct tunnel *t = tunnel_find(&p->src);

	if (t && !t->flags && came_from_node(skb, t))
		set_mark(skb, MARK_BY_HOST);
	return TC_ACT_UNSPEC;
}

/*
 * Delivers a translated packet into the container that is its backend, or to the hook
 * before it, without the host's network stack. The replies do not use the stack either. But
 * if a flow began in the stack, it continues there, because the stack tracks connections.
 * The stack also checks whether the source may come from this interface, and applies the host's
 * own firewall rules, if there are any.
 */
__noinline enum result serve(struct __sk_buff *skb, const struct packet *p, __u32 ifindex)
{
	const struct endpoint_value *to = endpoint_find(ifindex);
	const struct config *cfg = config_get();
	struct ct_value *ct;
	__u32 src;

	if (!p)
		return DROP_UNREACHABLE;
	src = ct_src_side(p);
	ct = flow_of(p);
	if (slaves || p->link || !cfg || !to || framing_get().encrypted)
		return TC_ACT_UNSPEC;
	if (to->flags & ENDPOINT_ADOPTED)
		return leave_to_stack(skb, p);
	if (ct && !ct_expired(ct, now_seconds()) && !ct_opens_anew(ct, p, src)) {
		if (!side_is_served(&ct->side[src & 1]))
			return leave_to_stack(skb, p);
		if (host_filters())
			return filter_untracked(skb);
		if (is_live(p, ct, src) && !(p->flags & PKT_RELATED))
			return enter_container(skb, p, cfg, ct, src);
	}
	if (host_filters())
		return leave_to_stack(skb, p);
	/* Netfilter reassembles a datagram, so the stack needs all of its fragments, or none. */
	if ((is_routed_back(skb, p) ? is_outside_fragment(p) : !service_routes_back(skb, p)) ||
	    !fits_link(skb, p, ifindex))
		return leave_to_stack(skb, p); /* if it is too long, the stack tells the sender */
	return send_to_container(skb, cfg, to, ifindex, MARK_SERVED);
}

/*
 * Sends a translated packet to its backend. If the backend is on another node, it uses the
 * tunnel, even if there is another route. Only the tunnel can say that the client, whose
 * address is replaced by that of this node, is outside the cluster. If the backend is that node
 * itself, only the packets that its policy judges need the tunnel. request is false for replies.
 */
static __noinline enum result send_on(struct __sk_buff *skb, const struct packet *p, bool request)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	__u32 ifindex;

	ipcache_peer(&p->dst, p->ethertype, &ifindex);
	if (ifindex)
		return serve(skb, p, ifindex);
	if (!o || !request)
		return TC_ACT_UNSPEC;
	if (routed_node(&p->dst))
		set_mark(skb, MARK_BY_TUNNEL); /* the host's route is that of another network */
	if (!(o->native & NATIVE_SENDS) && !nat_may_open(p))
		return TC_ACT_UNSPEC;
	t = tunnel_find(&p->dst);
	if (t && (t->flags ? t->flags == TUNNEL_NODE && nat_may_open(p) : o->native & NATIVE_SENDS))
		set_mark(skb, MARK_BY_TUNNEL);
	return TC_ACT_UNSPEC;
}

/*
 * Handles a packet from outside that can open a flow, but is not for a service. It returns
 * RESULT_CONTINUE if p is unchanged.
 */
static __always_inline enum result enter_directly(struct __sk_buff *skb, struct packet *p)
{
	int added = nat_keep_apart(skb, p, CT_SERVED);

	if (!added)
		return RESULT_CONTINUE;
	return added > 0 && !nat_enter(skb, p, nat_entering(p, NAT_IN)) ?
		       TC_ACT_UNSPEC :
		       refuse_packet(skb, p, REASON_NAT_FULL);
}

/* Translates a packet from outside. It returns RESULT_CONTINUE if it is not for a service. */
static __noinline enum result enter(struct __sk_buff *skb, struct packet *p)
{
	const struct service_config *cfg = service_config_get();
	struct frontend_key key = { .port = p->dst_port, .protocol = p->protocol };
	struct ct_value *ct = nat_entering(p, NAT_IN);
	const struct frontend_value *f;
	enum result result;

	if (ct && (ct->flags & (CT_DIRECT | CT_MOVED))) {
		result = ct->flags & CT_DIRECT ? follow_direct(skb, p, ct) :
						 follow_relay(skb, p, ct);
		if (result == RESULT_TO_NODE)
			result = send_direct(skb, p, ct);
		if (result != RESULT_CONTINUE)
			return result;
	} else if (ct && nat_goes_on(p, ct)) {
		bool request = is_request(p, ct);

		if (nat_enter(skb, p, ct))
			return refuse_packet(skb, p, REASON_MALFORMED);
		/* A flow of enter_directly() must pass the host's firewall, like any other. */
		return request && !ct->set ? TC_ACT_UNSPEC : send_on(skb, p, request);
	}
	/* Nobody outside has the address of a container here. With nftables, a rule drops these. */
	if (masquerade_says(&p->src) == MASQUERADE_FROM)
		return refuse_packet(skb, p, REASON_SPOOFED_ADDRESS);
	if (!cfg || is_icmp(p) || (p->flags & PKT_RELATED))
		return RESULT_CONTINUE;
	if (!nat_may_open(p)) /* the connection may belong to kube-proxy */
		return ct ? open_service(skb, p, 0) : RESULT_CONTINUE;
	key.scope = SCOPE_OUTSIDE;
	__builtin_memcpy(key.addr, p->dst.b, 16);
	f = frontend_find(&key, cfg, false);
	if (!f && ct) /* the port is the host's again, also for its replies */
		ct->expires = now_seconds();
	if (!f)
		return enter_directly(skb, p);
	result = open_service(skb, p, f);
	if (result == RESULT_TO_NODE)
		return send_direct(skb, p, nat_entering(p, NAT_IN));
	return result == TC_ACT_UNSPEC ? send_on(skb, p, true) : result;
}

static __noinline enum result leave(struct __sk_buff *skb, struct packet *p)
{
	struct ct_value *ct;
	union addr backend;
	bool answers;

	note_zone(skb, p);
	ct = nat_leaving(p);
	if (!ct) {
		int added = open_outside(skb, p);

		if (added <= 0)
			added = nat_make_way(skb, p) ?: added;
		if (added < 0)
			return refuse_leaving(skb, p, REASON_NAT_FULL);
		ct = added ? nat_leaving(p) : 0;
	}
	if (!ct)
		return leave_unchanged(skb, p, true);
	backend = p->src;
	answers = ct_src_side(p) != nat_client(ct);
	if (nat_leave(skb, p, ct))
		return refuse_packet(skb, p, REASON_MALFORMED);
	if (!answers)
		return TC_ACT_UNSPEC;
	if (overlay_get()) /* the client may come through the tunnel, now or later (relay.h) */
		clamp_mss(skb, p);
	return route_reply(skb, p, &backend);
}
