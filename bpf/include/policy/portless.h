/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Protocols without ports, such as GRE, ESP and VRRP, at the hooks of containers. No rule can name
 * them, so no policy row is read: they pass unless a policy selects the endpoint. The policies of
 * the node itself have rows for them (host.h). verdict/portless.go gives the same verdicts.
 */
#pragma once

#include "report/event.h"
#include "track/ipcache.h"
#include "peer/overlay.h"

/* Reports whether Linux can take another packet out of one of this protocol. */
static __always_inline bool carries_packets(__u8 protocol)
{
	switch (protocol) {
	case PROTO_IPIP:
	case PROTO_IPV6:
	case PROTO_GRE:
	case PROTO_ESP:
	case PROTO_AH:
	case PROTO_IPCOMP:
	case PROTO_L2TP:
	case PROTO_MPLS:
	case PROTO_ETHERNET:
		return true;
	}
	return false;
}

/*
 * Reports whether the flow of p would let a container pretend to be somebody else. At another node
 * it would have the address of its own node, which tunnels, IPsec and policies trust. Its own node
 * would accept any source in a packet that it unpacks, so only the host may open such a flow. The
 * address of the other side counts, because replies go there. unlisted says that the host has it.
 * Global, so verified only once.
 */
__noinline int endangers_node(const struct packet *p, bool unlisted, bool opened_by_host)
{
	const struct tunnel *t;
	const union addr *far;
	__u32 ifindex;
	__u64 peer;

	if (!p)
		return true;
	far = p->direction == DIR_EGRESS ? &p->dst : &p->src;
	peer = ipcache_peer(far, p->ethertype, &ifindex);
	if (unlisted || is_host(peer))
		return carries_packets(p->protocol) && !opened_by_host;
	if (is_remote_node(peer) || is_reserved(peer, ID_OTHER_CLUSTER))
		return true;
	t = tunnel_find(far);
	return t && t->flags == TUNNEL_NODE;
}

/*
 * Returns 0 or the reason why e may not send, or receive, such a protocol. t names the endpoint
 * that drops it, or else the first one that would without audit mode.
 */
static __always_inline enum reason decide_portless(const struct endpoint_value *e,
						   enum direction direction, struct trace *t)
{
	__u32 flags = direction == DIR_EGRESS ? e->egress.flags : e->ingress.flags;
	bool closed = (e->flags & ENDPOINT_SELECTED) || (flags & POLICY_ENFORCED);
	enum reason reason = 0;

	if (!(e->flags & ENDPOINT_PORTLESS))
		reason = REASON_UNKNOWN_PROTOCOL;
	else if (closed && !(flags & POLICY_AUDIT))
		reason = REASON_PORTLESS_POLICY;
	else if (t->audited || !(closed || (e->flags & ENDPOINT_AUDIT_SELECTED)))
		return 0;
	t->direction = direction;
	t->endpoint = e->id;
	t->audited = reason ? 0 : REASON_PORTLESS_POLICY;
	return reason;
}
