/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The policies of the node, for flows with its own containers. They need ENDPOINT_STRICT. */
#pragma once

#include "policy/host_flow.h"

/*
 * Reports whether the node's rules do not apply to the flow that p opens to a container, although
 * p may have the node's address: it is a probe of the agent, or the node sends it for somebody
 * else.
 */
static __always_inline bool is_exempt(const struct __sk_buff *skb, const struct packet *p)
{
	if (p->direction != DIR_INGRESS)
		return false;
	if ((skb->mark & MARK_SOCKET_MASK) == MARK_CHECK)
		return true;
	return !slaves && (from_proxy(skb) || has_entered(skb));
}

/* Reports whether the other side of p's flow is the node. a has the results of judge(). */
static __always_inline bool is_own_node(const struct packet *p, const struct admission *a)
{
	bool egress = p->direction == DIR_EGRESS;

	if (is_host(egress ? a->t.dst_peer : a->t.src_peer))
		return true;
	/* The link of a container has no other machine. */
	return !slaves && is_link_local6(egress ? &p->dst : &p->src);
}

/*
 * Continues judge() for a flow that it has allowed, with the same results. If the
 * node's rules deny the flow, or would without audit mode, a->t names them. The proxies reach the
 * node through the loopback, so their flows are judged here too. Global, so verified only once.
 */
__noinline enum reason judge_own_node(const struct packet *p, struct admission *a)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);
	const struct policy_ref *ref;
	struct trace t = {};
	enum reason reason;
	bool egress, forward, inbound;
	__u32 ifindex;
	__be16 port;
	__u64 peer;

	if (!p || !a || !host || !(host->flags & ENDPOINT_STRICT) ||
	    (a->judged.flags & CT_EXEMPT) || !is_own_node(p, a))
		return 0;
	egress = p->direction == DIR_EGRESS;
	forward = !(a->t.flags & TRACE_BACKWARD);
	inbound = forward == egress;
	port = forward ? p->policy_port : is_icmp(p) ? echo_request(p) : p->src_port;
	if (inbound && is_cluster_port(p, port) && host_firewall_get().admits_anybody)
		return 0;
	t.direction = inbound ? DIR_INGRESS : DIR_EGRESS;
	ref = inbound ? &host->ingress : &host->egress;
	peer = inbound ? (egress ? a->t.src_peer : a->t.dst_peer) :
			 ipcache_peer(egress ? &p->src : &p->dst, p->ethertype, &ifindex);
	reason = audit(ref, &t, decide(ref, peer, p, port, &t));
	if (!endpoint_is(host, LOOPBACK))
		return REASON_STALE;
	if (reason || (t.audited && !a->t.audited)) {
		a->t.row = t.row;
		a->t.table = t.table;
		a->t.endpoint = host->id;
		a->t.direction = t.direction;
		a->t.audited = t.audited;
	}
	return reason;
}
