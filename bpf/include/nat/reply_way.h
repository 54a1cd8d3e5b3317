/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The host's route from the address of a service to its client. */
#pragma once

#include "report/event.h"
#include "peer/hop.h"
#include "nat/nat.h"
#include "peer/sender.h"

/*
 * Searches a route to the client of p, a reply or a request, as for a packet of the host itself. It
 * returns the result of bpf_fib_lookup. Afterwards, the destination in way is the next hop.
 */
static __noinline long route_from(struct __sk_buff *skb, const struct packet *p,
				  const union addr *from, bool reply, struct bpf_fib_lookup *way)
{
	const union addr *to = reply ? &p->dst : &p->src;

	*way = (struct bpf_fib_lookup){ .family = AF_INET, .ifindex = LOOPBACK, .tot_len = 1 };
	if (reply) {
		way->l4_protocol = p->protocol;
		way->sport = p->src_port;
		way->dport = p->dst_port;
	}
	way->ipv6_src[0] = from->w[3];
	way->ipv6_dst[0] = to->w[3];
	if (!is_mapped(from)) {
		way->family = AF_INET6;
		__builtin_memcpy(way->ipv6_src, from->b, 16);
		__builtin_memcpy(way->ipv6_dst, to->b, 16);
	}
	return bpf_fib_lookup(skb, way, sizeof(*way), 0);
}

/* Reports whether the host may reply to the sender of p through the interface from which it came.
 */
static __noinline bool is_routed_back(struct __sk_buff *skb, const struct packet *p)
{
	return hop_back(skb, &p->src, TRIES_FEW, false);
}

/* Reports whether send_by() can send p. The kernel replaces only an Ethernet header. */
static __always_inline bool can_send_by(const struct packet *p)
{
	return !ip_offset(p) || ip_offset(p) == ETH_LEN;
}

/* Gives p an Ethernet header, if its link has none. */
static __always_inline bool with_ethernet(struct __sk_buff *skb, const struct packet *p)
{
	return ip_offset(p) || (!bpf_skb_change_head(skb, ETH_LEN, 0) &&
				!bpf_skb_store_bytes(skb, ETH_LEN - 2, &p->ethertype, 2, 0));
}

/* Sends p to a next hop, through a link of any kind. */
static __always_inline enum result send_by(struct __sk_buff *skb, const struct packet *p,
					   __u32 ifindex, const struct bpf_redir_neigh *next)
{
	if (!ip_offset(p) && bpf_skb_change_head(skb, ETH_LEN, 0))
		return drop_failed(skb, p, REASON_MALFORMED, DIR_EGRESS);
	return bpf_redirect_neigh(ifindex, next, sizeof(*next), 0);
}

/* Returns the address of the service for p, which goes between a client and a backend, or NULL. */
static __noinline const union addr *service_of(const struct packet *p, bool request)
{
	const struct ct_value *ct = ct_of(p);

	if (!ct || !(ct->flags & CT_SERVED) || ct_expired(ct, now_seconds()))
		return 0;
	return (ct_src_side(p) == nat_client(ct)) == request ? (const union addr *)ct->service : 0;
}

/*
 * Reports whether the service of the translated request p answers through the interface from which
 * p came. So p passes a strict check of its source. Global, so verified only once.
 */
__noinline bool service_routes_back(struct __sk_buff *skb, const struct packet *p)
{
	const union addr *service = p ? service_of(p, true) : 0;
	struct bpf_fib_lookup way;

	return service && has_route(route_from(skb, p, service, false, &way)) &&
	       way.ifindex == skb->ifindex;
}

/*
 * Sends a backend's reply p if only the address of its service has a route to the client. The
 * program at that interface translates it. Otherwise it returns TC_ACT_OK. Global, so verified only
 * once.
 */
__noinline enum result send_unrouted(struct __sk_buff *skb, const struct packet *p)
{
	struct bpf_redir_neigh next;
	struct bpf_fib_lookup way;
	const union addr *service;
	const struct hop *hop;

	if (!p || !can_send_by(p))
		return TC_ACT_OK;
	hop = hop_to(skb, &p->dst);
	service = hop && !has_route(hop->err) ? service_of(p, false) : 0;
	if (!service || !has_route(route_from(skb, p, service, true, &way)))
		return TC_ACT_OK;
	next.nh_family = way.family;
	__builtin_memcpy(next.ipv6_nh, way.ipv6_dst, 16);
	set_mark(skb, MARK_UNROUTED);
	return send_by(skb, p, way.ifindex, &next);
}
