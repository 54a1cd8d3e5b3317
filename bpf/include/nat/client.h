/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Services for a container, packet by packet, where its sockets could not translate the
 * address. When a packet for a service leaves the container, its destination becomes a
 * backend. After that it is treated like any packet to the backend, so policy and conntrack
 * never see the service. At the end, replies get the service's address as their source.
 */
#pragma once

#include "report/event.h"
#include "nat/nat_open.h"
#include "peer/sender.h"
#include "nat/service_ips.h"

/*
 * Returns the service to which p goes, or NULL. Node ports of other nodes are translated here too:
 * on its way there, the container would get the address, and so the rights, of this node.
 */
static __noinline const struct frontend_value *client_frontend(const struct packet *p)
{
	const struct service_config *cfg = service_config_get();
	struct frontend_key at = { .port = p->dst_port, .protocol = p->protocol };

	if (!cfg || is_icmp(p) || (p->flags & PKT_RELATED))
		return 0;
	__builtin_memcpy(at.addr, p->dst.b, 16);
	return frontend_find(&at, cfg, is_node_port(cfg, p->dst_port) && is_other_node(&p->dst));
}

/*
 * Adds the record of a flow to a service. f is NULL for a connection whose backend no longer
 * exists. To refuse a client, it sends the client's packets back to the client, to port 0.
 * Nobody can listen there, so the client's own network stack returns an error. It returns 0, or
 * the reason to drop p.
 */
static __noinline enum reason client_open(struct __sk_buff *skb, struct packet *p,
					  const struct frontend_value *f)
{
	struct nat_plan plan = { .set = f ? f->set : NAT_NOBODY, .flags = CT_SERVICE };
	bool elsewhere = f && (f->flags & FRONTEND_ELSEWHERE);

	if (!f || !choose(f, p->protocol, &p->src, &plan.backend)) {
		if (elsewhere || p->protocol == PROTO_SCTP) /* its ports cannot be changed */
			return f ? REASON_NO_BACKEND : REASON_CONNECTION_LOST;
		if (awaits_answer(p))
			report_refusal(skb, p,
				       f && nat_may_open(p) ? REASON_NO_BACKEND :
							      REASON_CONNECTION_LOST);
		plan.set = NAT_NOBODY;
		__builtin_memcpy(plan.backend.addr, p->src.b, 16);
	}
	return nat_open(skb, p, &plan) ? 0 : REASON_NAT_FULL;
}

static __noinline enum result client_refused(struct __sk_buff *skb, const struct packet *p,
					     enum reason reason)
{
	struct trace t = { .direction = DIR_EGRESS };

	return drop(skb, p, &t, reason);
}

/* Delivers a packet to the container that sent it, through a service, after a last step. */
static __noinline enum result to_itself(struct __sk_buff *skb, struct packet *p,
					const struct ct_value *ct, enum nat_step step)
{
	const struct config *cfg = config_get();
	struct ethernet *eth;

	if (!cfg || nat_rewrite(skb, p, ct, step))
		return client_refused(skb, p, REASON_MALFORMED);
	eth = header(skb, ETH_LEN);
	if (!eth)
		return DROP_UNREACHABLE;
	__builtin_memcpy(eth->dst, eth->src, 6);
	__builtin_memcpy(eth->src, cfg->gateway_mac, 6);
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_EGRESS), skb->len);
	if (slaves) {
		set_mark(skb, MARK_ADOPTED);
		return bpf_redirect(skb->ifindex, BPF_F_INGRESS);
	}
	count(COUNTER_INDEX(REASON_FORWARDED, DIR_INGRESS), skb->len);
	return bpf_redirect_peer(p->ifindex, 0);
}

/*
 * Reports whether p, which has no record, gets a backend that continues or resets
 * its connection. An adopted container may have connections through kube-proxy.
 */
static __noinline bool is_lost(const struct packet *p)
{
	union addr to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */

	return p->protocol == PROTO_TCP && !(p->tcp & CT_TCP_RST) &&
	       bpf_map_lookup_elem(&service_ips, &to) && !is_host_flow(p);
}

/* Ends the flow that p's addresses had before the service existed. It would take p's successors. */
static __noinline void end_untranslated(const struct packet *p)
{
	struct ct_value *ct = ct_of(p);

	if (!ct || (ct->flags & CT_SERVICE))
		return;
	set_bits(&ct->flags, CT_UNJUDGED);
	ct->expires = now_seconds();
}

/*
 * If p, which leaves a container, goes to a service, it replaces the destination with a
 * backend. It returns RESULT_TO_BACKEND, a verdict, or RESULT_CONTINUE if p is unchanged.
 * taken says that a flow to a service has p's addresses and ports after its translation. tracked
 * says that conntrack knows p as it is. Global, so verified only once.
 */
__noinline enum result to_service(struct __sk_buff *skb, struct packet *p, bool taken, bool tracked)
{
	const struct service_config *cfg = service_config_get();
	const struct frontend_value *f;
	struct ct_value *ct;
	bool request;

	if (!cfg || !(cfg->flags & SERVICES_PACKETS) || !p || (p->flags & PKT_SERVICE))
		return RESULT_CONTINUE;
	ct = nat_entering(p, NAT_FROM_CLIENT);
	if (!ct || !nat_goes_on(p, ct)) {
		bool opens = nat_may_open(p);

		f = opens || (!ct && !tracked && is_lost(p)) ? client_frontend(p) : 0;
		if (!f && (opens || !ct)) {
			int added = opens && taken ? nat_keep_apart(skb, p, CT_SERVICE) : 0;

			if (added <= 0)
				return added ? client_refused(skb, p, REASON_NAT_FULL) :
					       RESULT_CONTINUE;
		} else {
			enum reason reason = client_open(skb, p, f);

			if (reason)
				return client_refused(skb, p, reason);
			if (tracked)
				end_untranslated(p);
		}
		ct = nat_entering(p, NAT_FROM_CLIENT);
	}
	request = ct && is_request(p, ct);
	if (!ct || nat_enter(skb, p, ct))
		return client_refused(skb, p, REASON_MALFORMED);
	if (addr_equal(&p->src, &p->dst))
		return to_itself(skb, p, ct, request ? TO_NODE : TO_SERVICE);
	p->flags |= PKT_SERVICE;
	return RESULT_TO_BACKEND;
}

/*
 * Gives a reply to a container the address of the requested service as its source, at the
 * last hook before the container. ct_answers() must be true.
 */
static __always_inline int from_service(struct __sk_buff *skb, struct packet *p,
					const struct ct_value *ct)
{
	return slaves && p->direction == DIR_EGRESS ? 0 : nat_rewrite(skb, p, ct, TO_SERVICE);
}
