/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The program for packets that leave through the VXLAN device. It finds their node and their VNI.
 */
#pragma once

#include "tunnel/direct_device.h"
#include "tunnel/split.h"
#include "tunnel/tunnel.h"

/*
 * Returns the VNI for a packet from the host's network stack. For other nodes, a client
 * outside has our address: translate_leaving() will replace its own, or the host has done that.
 */
static __noinline __u32 vni_of(const struct __sk_buff *skb, const struct packet *p)
{
	__u32 ifindex;
	__u64 peer = ipcache_peer(&p->src, p->ethertype, &ifindex);

	if (is_host(peer))
		return from_stranger(skb) && !from_far_container(skb) ? ID_WORLD : 0;
	return is_foreign(peer) ? ID_WORLD : 0;
}

/*
 * Sends p to the node t if it comes from send_named(), which has done everything else. Otherwise
 * it returns TC_ACT_UNSPEC.
 */
static __noinline enum result leave_named(struct __sk_buff *skb, const struct packet *p,
					  const struct overlay *o, const struct tunnel *t)
{
	const struct endpoint_value *from = container_behind(skb, p);
	__u32 ifindex;

	if (!from || t->flags != TUNNEL_NODE ||
	    !is_host(ipcache_peer(&p->src, p->ethertype, &ifindex)))
		return TC_ACT_UNSPEC;
	set_mark(skb, 0);
	if (address_tunnel(skb, o->enable_ipv4 ? t->ipv4 : 0, &p->dst, VNI_NAMED) ||
	    tell_container(skb, p, from) < 0)
		return drop_at_tunnel(skb, p, REASON_NO_ENDPOINT);
	return TC_ACT_OK;
}

static __always_inline enum result leave_by_tunnel(struct __sk_buff *skb)
{
	struct packet p = { .direction = DIR_EGRESS, .ifindex = skb->ifindex };
	const struct overlay *o = overlay_get();
	const struct config *cfg = config_get();
	struct ethernet *eth = header(skb, ETH_LEN);
	const struct tunnel *t;
	const union addr *to;
	union addr client;
	bool to_many, to_pod;
	enum parsed parsed;
	long translated;
	__u32 vni;

	if (!cfg || !o || !eth)
		return drop_unparsed(skb, REASON_MALFORMED, DIR_EGRESS);
	if (skb->mark == MARK_SEALED && mac_equal(eth->src, OVERLAY_SENDER))
		return cut_piece(skb) ? drop_unparsed(skb, REASON_MALFORMED, DIR_EGRESS) :
					TC_ACT_OK;
	to_many = eth->dst[0] & 1;
	if (mac_equal(eth->src, OVERLAY_SENDER) || (skb->mark & MARK_MASK) == MARK_STRAIGHT)
		return TC_ACT_OK; /* send_to_node() or send_direct() has set the destination */
	if ((skb->mark & MARK_MASK) == MARK_BY_TUNNEL) {
		set_mark(skb, 0); /* otherwise the routing rule sends the result here again */
		if (skb->tc_index == INDEX_DIRECT)
			return leave_direct(skb, &p);
	} else if (from_proxy(skb)) {
		skb->mark &= ~MARK_TUNNELLED; /* the same */
	}
	parsed = parse_plain(skb, &p);
	if (is_refused(parsed))
		return drop_at_tunnel(skb, &p, why_refused(parsed));
	to = place_of(&p.dst);
	t = tunnel_find(to);
	if (!t || (t->flags & TUNNEL_HERE))
		return drop_at_tunnel(skb, &p, to_many ? REASON_MULTICAST : REASON_NO_ENDPOINT);
	clamp_mss(skb, &p);
	if (from_proxy(skb))
		clamp_for_container(skb, &p);
	if ((skb->mark & MARK_MASK) == MARK_NAMED || from_proxy(skb)) {
		enum result result = leave_named(skb, &p, o, t);

		if (result != TC_ACT_UNSPEC)
			return result;
	}
	to_pod = !t->flags;
	if (parsed == PARSED_FLOW && !(from_proxy(skb) && (skb->mark & MARK_CROSSING)))
		remember_translated(&p, cfg, from_proxy(skb));
	if (!has_entered(skb) && guard_any(skb, &p, DIR_EGRESS) != TC_ACT_UNSPEC)
		return DROP_REPORTED;
	vni = vni_of(skb, &p);
	if (address_tunnel(skb, o->enable_ipv4 ? t->ipv4 : 0, to, vni))
		return drop_at_tunnel(skb, &p, REASON_NO_ENDPOINT);
	note_zone(skb, &p);
	if (parsed == PARSED_FLOW && nat_make_way(skb, &p) < 0)
		return drop_at_tunnel(skb, &p, REASON_NAT_FULL);
	client = p.src;
	translated = translate_leaving(skb, &p);
	/* The other node accepts only our addresses, but a router may have sent an error. */
	if (translated > 0 && (p.flags & PKT_RELATED))
		translated = rewrite_reporter(skb, &p);
	else if (translated > 0 && vni)
		translated = origin_tell(skb, &p, &client);
	else if (!translated && to_pod)
		translated = tell_forwarded(skb, &p);
	if (from_proxy(skb))
		set_mark(skb, 0); /* the frame gets the mark, but it is the node's own packet */
	return translated < 0 ? drop_at_tunnel(skb, &p, REASON_MALFORMED) : TC_ACT_OK;
}
