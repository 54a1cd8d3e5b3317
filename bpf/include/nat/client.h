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
 * For a container that is its own backend. It accepts no packet from its own address, so
 * the source becomes the service's address. The replies go to that address, and are
 * translated in the same way. nat_answers() has added the row that gives them their source.
 */
static __noinline bool client_is_backend(const struct packet *p, const struct nat_plan *plan)
{
	struct nat_value v = { .expires = plan->expires, .port = plan->client_port, .source = 1 };
	struct nat_key key = nat_key_of(p, NAT_FROM_CLIENT);

	/* client -> itself: the source becomes the service, with the client's port */
	__builtin_memcpy(key.dst, plan->backend.addr, 16);
	key.src_port = plan->client_port;
	key.dst_port = plan->backend.port;
	__builtin_memcpy(v.addr, p->dst.b, 16);
	if (!nat_put(&key, &v))
		return false;
	/* itself -> service, at the client's port: the destination becomes the client */
	__builtin_memcpy(key.dst, p->dst.b, 16);
	key.src_port = plan->backend.port;
	key.dst_port = plan->client_port;
	__builtin_memcpy(v.addr, p->src.b, 16);
	v.source = 0;
	return nat_put(&key, &v);
}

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
 * Adds the rows for a flow to a service. f is NULL for a connection whose backend no longer
 * exists. To refuse a client, it sends the client's packets back to the client, to port 0.
 * Nobody can listen there, so the client's own network stack returns an error.
 */
static __noinline bool client_open(struct __sk_buff *skb, struct packet *p,
				   const struct frontend_value *f)
{
	struct nat_plan plan = { .set = f ? f->set : NAT_NOBODY,
				 .client_port = p->src_port,
				 .hook = NAT_FROM_CLIENT };
	bool elsewhere = f && (f->flags & FRONTEND_ELSEWHERE);
	const struct config *cfg = config_get();

	if (!cfg)
		return false;
	plan.expires = now_seconds() + nat_lifetime(cfg, p->protocol, 0);
	if (!f || !choose(f, p->protocol, &p->src, &plan.backend)) {
		if (elsewhere || p->protocol == PROTO_SCTP) /* its ports cannot be changed */
			return false;
		plan.set = NAT_NOBODY;
		__builtin_memcpy(plan.backend.addr, p->src.b, 16);
	}
	if (addr_equal(&p->src, (union addr *)plan.backend.addr))
		plan.hook = NAT_TO_CLIENT; /* so its replies are translated when they leave it */
	if (!nat_answers(skb, p, &plan) ||
	    (plan.hook == NAT_TO_CLIENT && !client_is_backend(p, &plan)))
		return false;
	plan.hook = NAT_FROM_CLIENT;
	return nat_backend(p, &plan);
}

static __noinline enum result client_refused(struct __sk_buff *skb, const struct packet *p,
					     enum reason reason)
{
	struct trace t = { .direction = DIR_EGRESS };

	return drop(skb, p, &t, reason);
}

/* Delivers a packet to the container that sent it, through a service. */
static __noinline enum result to_itself(struct __sk_buff *skb, struct packet *p)
{
	struct nat_value *v = nat_find(p, NAT_FROM_CLIENT);
	const struct config *cfg = config_get();
	struct ethernet *eth;

	if (!cfg || !v || nat_apply(skb, p, v, NAT_FROM_CLIENT))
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
 * Reports whether p, which has neither rows nor an entry, gets a backend that continues or resets
 * its connection. An adopted container may have connections through kube-proxy.
 */
static __noinline bool is_lost(const struct packet *p)
{
	union addr to = p->dst; /* in Linux 6.1, a key must be on the function's own stack */

	return p->protocol == PROTO_TCP && !(p->tcp & CT_TCP_RST) &&
	       bpf_map_lookup_elem(&service_ips, &to) && !is_host_flow(p);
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
	struct nat_value *v;

	if (!cfg || !(cfg->flags & SERVICES_PACKETS) || !p || (p->flags & PKT_SERVICE))
		return RESULT_CONTINUE;
	v = nat_find(p, NAT_FROM_CLIENT);
	if (!v || !nat_goes_on(p, v)) {
		bool opens = nat_may_open(p);

		f = opens || (!v && !tracked && is_lost(p)) ? client_frontend(p) : 0;
		if (!f && (opens || !v)) {
			int added = opens && taken ? nat_keep_apart(skb, p, NAT_FROM_CLIENT) : 0;

			if (added <= 0)
				return added ? client_refused(skb, p, REASON_NAT_FULL) :
					       RESULT_CONTINUE;
		} else if (!client_open(skb, p, f)) {
			return client_refused(skb, p, REASON_NO_BACKEND);
		}
		v = nat_find(p, NAT_FROM_CLIENT);
	}
	if (!v || nat_apply(skb, p, v, NAT_FROM_CLIENT))
		return client_refused(skb, p, REASON_MALFORMED);
	if (addr_equal(&p->src, &p->dst))
		return to_itself(skb, p);
	p->flags |= PKT_SERVICE;
	return RESULT_TO_BACKEND;
}

/*
 * Gives a reply to a container the address of the requested service as its source, at the
 * last hook before the container. Global, so verified only once.
 */
__noinline int from_service(struct __sk_buff *skb, struct packet *p)
{
	struct nat_value *v;

	if (!p || (slaves && p->direction == DIR_EGRESS))
		return 0;
	v = nat_find(p, NAT_TO_CLIENT);

	return v ? nat_apply(skb, p, v, NAT_TO_CLIENT) : 0;
}
