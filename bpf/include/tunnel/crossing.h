/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Flows between a container of varve and one that another network routes, as while a cluster
 * moves. Each network would masquerade them as leaving the cluster. So the programs deliver them
 * like flows between their own containers, and the host's network stack does not see them.
 */
#pragma once

#include "policy/policy.h"

/* Reports whether p goes between own and another container here, and crosses networks. */
static __always_inline bool crosses_here(const struct packet *p, const struct endpoint_value *own,
					 __u32 ifindex)
{
	const struct endpoint_value *far = endpoint_find(ifindex);

	if (!far || p->direction != DIR_EGRESS || !((own->flags ^ far->flags) & ENDPOINT_ADOPTED))
		return false;
	return routed_node(own->flags & ENDPOINT_ADOPTED ? &p->src : &p->dst);
}

/* Returns the node of p's other side if their flow crosses networks, or NULL. */
static __always_inline const struct tunnel *crosses_to(const struct packet *p,
						       const struct endpoint_value *own)
{
	bool egress = p->direction == DIR_EGRESS;
	const union addr *far = egress ? &p->dst : &p->src, *node = routed_node(far);
	const struct tunnel *t;

	if (!(own->flags & ENDPOINT_ADOPTED)) {
		t = node ? tunnel_find(node) : 0;
		return t && !(t->flags & TUNNEL_HERE) ? t : 0;
	}
	if (node || !routed_node(egress ? &p->src : &p->dst))
		return 0;
	t = tunnel_find(far);
	return t && !t->flags ? t : 0;
}

/*
 * Changes the way to the other side of p, which opens a flow, if that crosses networks. With native
 * routing, the host's routes decide. Global, so verified only once.
 */
__noinline int cross(struct __sk_buff *skb, const struct packet *p,
		     const struct endpoint_value *own, struct admission *a)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	__u64 peer;

	if (!p || !own || !a)
		return 0;
	if (a->other.ifindex) {
		if (a->other.by_host && crosses_here(p, own, a->other.ifindex))
			a->other.by_host = 0;
		return 0;
	}
	peer = p->direction == DIR_EGRESS ? a->t.dst_peer : a->t.src_peer;
	if (!o || o->native || a->other.mac[4] || base_class(peer, 0) == ID_OTHER_CLUSTER ||
	    (p->direction == DIR_INGRESS && !is_off_tunnel(skb, o)))
		return 0;
	t = crosses_to(p, own);
	if (t) {
		side_set_tunnel(&a->other, t, o);
		a->other.by_host = 0;
	}
	return 0;
}
