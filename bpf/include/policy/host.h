/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Policies for the node itself, for its traffic with other machines. If a policy selects
 * the node, the map `endpoints` has a row for the loopback. This file judges the packets that
 * open a flow, host_flow.h the later ones, and container/own_node.h those of its containers.
 */
#pragma once

#include "maps/abi_overlay.h"
#include "track/record.h"
#include "packet/hint.h"
#include "parse/link.h"
#include "policy/host_flow.h"
#include "policy/host_open.h"
#include "policy/policy.h"
#include "policy/proxy.h"

/* Results of bpf_fib_lookup. */
#define FIB_NOT_FORWARDED 4
#define FIB_FORWARDING_OFF 5

#define FIB_MAIN_TABLE 1 /* BPF_FIB_LOOKUP_DIRECT: the routing rules do not apply */

/* Returns the result of bpf_fib_lookup. Global, so verified only once. */
__noinline int route_result(struct __sk_buff *skb, const union addr *from, const union addr *to,
			    __u32 flags)
{
	struct bpf_fib_lookup way = { .family = AF_INET, .ifindex = skb->ifindex, .tot_len = 1 };

	if (!from || !to)
		return -1;
	way.ipv6_src[0] = from->w[3];
	way.ipv6_dst[0] = to->w[3];
	if (!is_mapped(to)) {
		way.family = AF_INET6;
		__builtin_memcpy(way.ipv6_src, from->b, 16);
		__builtin_memcpy(way.ipv6_dst, to->b, 16);
	}
	return bpf_fib_lookup(skb, &way, sizeof(way), flags);
}

/*
 * Reports whether the host would not forward a packet from one address to another. That is so
 * for each address that it has at this moment, for multicast and broadcast, and if it has no
 * route.
 */
static __always_inline bool is_not_forwarded(struct __sk_buff *skb, const union addr *from,
					     const union addr *to)
{
	int result = route_result(skb, from, to, 0);

	return result < 0 || result == FIB_NOT_FORWARDED || result == FIB_FORWARDING_OFF;
}

/*
 * Reports whether the host has the address a at this moment. The kernel gives the same answer if it
 * has no route, so there must be one that would lead to the address. It may change a.
 */
static __always_inline bool host_has(struct __sk_buff *skb, union addr *a)
{
	union addr none = {};

	if (route_result(skb, &none, a, 0) != FIB_NOT_FORWARDED)
		return false;
	if (route_result(skb, &none, a, FIB_MAIN_TABLE) != FIB_NOT_FORWARDED)
		return true;
	*a = far_away(a);
	return route_result(skb, &none, a, 0) != FIB_NOT_FORWARDED;
}

/*
 * Returns CT_UNLISTED if the other side of p, which passes the hook of a container, is an address
 * of the host that the log lacks; else 0. Global, so verified only once.
 */
__noinline int unlisted_flag(struct __sk_buff *skb, const struct packet *p)
{
	const struct config *cfg = config_get();
	union addr far;
	__u32 ifindex;

	if (slaves || !p || !cfg || (cfg->ipvs && !is_portless(p->protocol)))
		return 0;
	far = p->direction == DIR_EGRESS ? p->dst : p->src;
	if (!is_foreign(ipcache_peer(&far, p->ethertype, &ifindex)))
		return 0;
	if (is_link_local6(&far)) /* no rule applies to these, but the host would unpack them */
		return is_portless(p->protocol) ? CT_UNLISTED : 0;
	return host_has(skb, &far) ? CT_UNLISTED : 0;
}

/*
 * Reports whether p goes between the node itself and another machine. The log does not have
 * every address of the node, and learns of a new one later than the kernel. So the routing
 * tables decide about all addresses that belong neither to the node nor to a container.
 */
static __noinline bool concerns_host(struct __sk_buff *skb, const struct packet *p, bool in)
{
	const union addr *near = in ? &p->dst : &p->src, *far = in ? &p->src : &p->dst;
	__u32 ifindex;
	__u64 base;

	if (in && from_adopted(skb))
		return false;
	if (!in) {
		ipcache_peer(far, p->ethertype, &ifindex);
		if (ifindex)
			return false; /* to an adopted container, through its bridge */
	}
	base = base_class(ipcache_peer(near, p->ethertype, &ifindex), p->ethertype);
	if (ifindex || base == CLASS_POD || base == ID_OTHER_CLUSTER)
		return false;
	return base == ID_HOST || is_not_forwarded(skb, far, near);
}

/* Reports whether the parser has refused a packet, so that its protocol or port is not known. */
static __always_inline bool is_unreadable(enum parsed parsed)
{
	return is_refused(parsed) && why_refused(parsed) != REASON_UNKNOWN_PROTOCOL;
}

/*
 * Reports whether p is of a kind about which policy decides. A fragment that comes before the first
 * one passes, because the host cannot use it without the first one.
 */
static __always_inline bool needs_verdict(const struct packet *p, enum parsed parsed)
{
	return (parsed == PARSED_FLOW || parsed == PARSED_RELEASE || is_refused(parsed)) &&
	       !(p->flags & (PKT_RELATED | PKT_NO_NEW));
}

/*
 * Reports whether p is a forwarded packet whose replies look like those for the host's own tunnels,
 * because it has no ports. The host itself may have put a forwarded packet into ESP.
 */
static __always_inline bool lends_address(const struct __sk_buff *skb, const struct packet *p,
					  enum direction direction)
{
	return direction == DIR_EGRESS && !from_host(skb) && is_portless(p->protocol) &&
	       p->protocol != PROTO_ESP;
}

/*
 * Reports whether an address is a node's own one in its range of containers: the one after the
 * first. Then the address two below it is outside of that range. Global, so verified only once.
 */
__noinline int is_gateway(const union addr *a)
{
	const struct tunnel *range;
	union addr below;
	__u64 low;

	if (!a || (a->b[15] & 3) != 1)
		return false;
	low = __builtin_bswap64(a->d[1]);
	below.d[0] = __builtin_bswap64(__builtin_bswap64(a->d[0]) - (low < 2));
	below.d[1] = __builtin_bswap64(low - 2);
	range = tunnel_find(a);
	return range && !(range->flags & TUNNEL_NODE) && range != tunnel_find(&below);
}

/*
 * Returns the hint of a packet to the node (hint.h). Routing protocols between neighbours use a
 * TTL of 1, so that is none where containers have names. Global, so verified only once.
 */
__noinline int host_hint(struct __sk_buff *skb, const struct packet *p)
{
	if (!p || (skb->tc_index == unnamed_index(p, true) && ttl_of(skb, p) == 1))
		return 0;
	return hint_read(skb, p);
}

/*
 * Returns 0, the reason to drop p, or REASON_STALE if the row was replaced meanwhile. A rule
 * might deny an unreadable packet, so it passes only if the node has no rules for its direction.
 * Global, so verified only once, and not again for each try.
 */
__noinline enum reason judge_host(struct __sk_buff *skb, const struct packet *p, enum parsed parsed,
				  struct trace *t)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);
	const struct policy_ref *ref;
	__u32 ifindex;
	__u64 peer;
	enum reason reason;
	bool in, unsure = false;

	if (!p || !t)
		return REASON_MALFORMED;
	if (!host)
		return 0;
	in = t->direction == DIR_INGRESS;
	peer = ipcache_peer(in ? &p->src : &p->dst, p->ethertype, &ifindex);
	if (in && (ifindex || is_host(peer) || (from_stranger(skb) && is_elsewhere(&p->src))))
		peer = world_peer(p->ethertype); /* the source address can be wrong */
	else if (in && (skb->mark & MARK_MASK) == MARK_CLIENT)
		peer = origin_peer(p, &ifindex);
	else if (in && (skb->mark & MARK_MASK) == MARK_NAMED &&
		 (host->ingress.flags & POLICY_NAMED_PODS))
		peer = named_identity(skb);
	if (in && is_remote_node(peer) && !is_unreadable(parsed) &&
	    (host->ingress.flags & POLICY_NAMED_PODS))
		unsure = may_deny(&host->ingress, p, p->policy_port, t, host_hint(skb, p));
	if (is_icmp(p) && is_remote_node(peer) && !is_unreadable(parsed) && !unsure)
		return 0; /* nodes must always be able to find their neighbours */
	if (is_reserved(peer, ID_OTHER_CLUSTER) && is_icmp(p) && (p->flags & PKT_OPENS) &&
	    !is_unreadable(parsed) && is_gateway(in ? &p->src : &p->dst))
		return 0; /* nodes of connected clusters probe each other */
	ref = in ? &host->ingress : &host->egress;
	t->src_peer = in ? peer : ID_HOST;
	t->dst_peer = in ? ID_HOST : peer;
	if (!is_unreadable(parsed))
		reason = decide_for_host(ref, peer, in ? &p->src : &p->dst, p, p->policy_port, t);
	else if ((ref->flags & POLICY_ENFORCED) ||
		 (ref->class_lens | ref->base_lens | ref->any_lens))
		reason = why_refused(parsed);
	else
		reason = 0;
	reason = audit(ref, t, reason);
	if (!reason && (unsure || may_be_excluded(ref, peer)))
		reason = refuse_unknown(ref, t);
	if (!reason && in && (skb->mark & MARK_MASK) == MARK_CLIENT && !origin_find(p))
		reason = decide_unknown(ref, p, t);
	return endpoint_is(host, LOOPBACK) ? reason : REASON_STALE;
}

/* Reports whether the node sends p for a container or its proxy, with the node's address. */
static __always_inline bool sends_for_others(const struct __sk_buff *skb, enum direction direction)
{
	return direction == DIR_EGRESS && (from_proxy(skb) || has_entered(skb));
}

/* Returns what the upper half of a flow's generation says about the sender of p. */
static __always_inline __u32 sender_mark(struct __sk_buff *skb, const struct packet *p,
					 enum direction direction)
{
	if (direction == DIR_EGRESS)
		return 0;
	if ((skb->mark & MARK_MASK) == MARK_NAMED)
		return named_identity(skb) << 16; /* another container may get the port */
	return host_hint(skb, p) << 16;
}

/*
 * Reports whether p is of a connection to the cluster port. The agent itself closes those whose
 * client it does not accept.
 */
static __always_inline bool is_of_cluster(const struct packet *p, bool in)
{
	if (is_cluster_port(p, in ? p->dst_port : p->src_port))
		return true;
	return is_cluster_port(p, in ? p->src_port : p->dst_port) &&
	       is_known_node(in ? &p->src : &p->dst);
}

/* What find_host_flow() says about a packet. Its other results are flags for a new record. */
#define FLOW_PASSES 0 /* the node's rules do not apply */
#define FLOW_OPENS 1  /* guard_opening() must judge it */
#define FLOW_KNOWN 2  /* it has a record with CT_HOST */

/* Finds out whether p is a later packet of a flow of the node. Global, so verified only once. */
__noinline __u32 find_host_flow(struct __sk_buff *skb, const struct packet *p,
				enum direction direction)
{
	bool in = direction == DIR_INGRESS;
	struct ct_value *ct;

	if (!p || is_of_cluster(p, in))
		return FLOW_PASSES;
	ct = ct_of(p);
	if (!has_connections(p->protocol))
		return if_of_host(ct) && ct_src_side(p) != (ct->flags & CT_ORIGIN) &&
				       !is_always_open(skb, p, direction) ?
			       FLOW_KNOWN :
			       FLOW_OPENS;
	if (if_of_host(ct))
		return FLOW_KNOWN;
	if (p->protocol != PROTO_TCP || (ct && ct_has_container(ct)) ||
	    sends_for_others(skb, direction) || !concerns_host(skb, p, in))
		return FLOW_PASSES;
	return adoption_flags(skb, p, in);
}

/*
 * Does the work of guard_host() for the later packets of a connection, and for replies. It returns
 * RESULT_CONTINUE for all others, and if a denied datagram may open a flow of its own, as in
 * may_open_flow(). Global, so verified only once.
 */
__noinline enum result guard_host_flow(struct __sk_buff *skb, const struct packet *p,
				       enum parsed parsed, enum direction direction)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);
	struct trace t = { .direction = direction };
	struct ct_value *ct;
	enum reason reason;
	__u32 found;

	if (!p || !host)
		return TC_ACT_UNSPEC;
	if (is_unreadable(parsed))
		return RESULT_CONTINUE;
	if (!needs_verdict(p, parsed))
		return TC_ACT_UNSPEC;
	if ((p->flags & PKT_OPENS) || is_icmp(p))
		return RESULT_CONTINUE;
	if (!(host->flags & ENDPOINT_STRICT))
		return has_connections(p->protocol) ? TC_ACT_UNSPEC : RESULT_CONTINUE;
	found = find_host_flow(skb, p, direction);
	if (found == FLOW_PASSES)
		return TC_ACT_UNSPEC;
	if (found == FLOW_OPENS)
		return RESULT_CONTINUE;
	if (found != FLOW_KNOWN)
		host_remember(p, generation_sum(p) - 1, found, ID_UNKNOWN);
	ct = if_of_host(ct_of(p));
	reason = ct ? follow_host_flow(p, ct, &t) : 0;
	if (!reason) {
		report_audited(skb, p, &t);
		return TC_ACT_UNSPEC;
	}
	if (!has_connections(p->protocol) && p->src_port == p->dst_port)
		return RESULT_CONTINUE;
	return drop(skb, p, &t, reason);
}

/*
 * Reports whether p answers an allowed datagram, or follows one under the same rules. Global, so
 * verified only once.
 */
__noinline int datagram_goes_on(const struct packet *p, __u32 generation)
{
	struct ct_value *ct = p ? if_of_host(ct_of(p)) : 0;
	struct judged judged;
	__u32 src;

	if (!p || !ct)
		return false;
	src = ct_src_side(p);
	judged = ct_judged(ct);
	if ((judged.flags & CT_DENIED) ||
	    (src == (judged.flags & CT_ORIGIN) && judged.generation != generation))
		return false;
	ct_follow(ct, p, src, now_seconds());
	return true;
}

/*
 * Returns the flags for the record of the flow that p opens, or 0 if it needs none. t has its
 * verdict. Global, so verified only once.
 */
__noinline __u32 opening_flags(struct __sk_buff *skb, const struct packet *p, const struct trace *t)
{
	__u32 flags, ifindex;

	if (!p || !t || lends_address(skb, p, t->direction) ||
	    (has_connections(p->protocol) && !host_is_strict()))
		return 0;
	flags = CT_HOST | ct_src_side(p);
	if (sends_for_others(skb, t->direction)) {
		/* Such a connection passes without a record, unless an older flow has left one. */
		if (has_connections(p->protocol) && !if_of_host(ct_of(p)))
			return 0;
		return flags | CT_EXEMPT;
	}
	if (t->direction == DIR_EGRESS)
		return flags;
	if (is_remote_node(t->src_peer))
		return flags | host_hint(skb, p);
	if (t->src_peer != ipcache_peer(&p->src, p->ethertype, &ifindex))
		return flags | CT_HIDDEN;
	return flags;
}

/* Does the work of guard_host() for a packet that may open a flow. Global, so verified only once.
 */
__noinline enum result guard_opening(struct __sk_buff *skb, const struct packet *p,
				     enum parsed parsed, enum direction direction)
{
	struct trace t = { .direction = direction };
	const struct config *cfg = config_get();
	enum reason reason = REASON_STALE;
	__u32 generation, flags;
	bool tracked;

	if (!p || !cfg || (!is_unreadable(parsed) && is_always_open(skb, p, direction)) ||
	    !concerns_host(skb, p, direction == DIR_INGRESS))
		return TC_ACT_UNSPEC;
	generation = generation_sum_acquire(p) + sender_mark(skb, p, direction);
	tracked = !is_unreadable(parsed) && !is_icmp(p);
	if (tracked && !(p->flags & PKT_OPENS) && datagram_goes_on(p, generation))
		return TC_ACT_UNSPEC;
	if (sends_for_others(skb, direction))
		reason = 0;
	for (int i = 0; i < JUDGE_TRIES && reason == REASON_STALE; i++)
		reason = judge_host(skb, p, parsed, &t);
	if (reason)
		return drop(skb, p, &t, reason == REASON_STALE ? REASON_NO_ENDPOINT : reason);
	report_audited(skb, p, &t);
	flags = tracked ? opening_flags(skb, p, &t) : 0;
	if (flags)
		host_remember(p, generation, flags, is_foreign(t.src_peer) ? ID_WORLD : t.src_peer);
	if (cfg->new_flow_events && !t.audited && t.dst_peer)
		emit(skb, p, &t, EVENT_NEW_FLOW, REASON_FORWARDED);
	return TC_ACT_UNSPEC;
}

/*
 * Judges a packet between this node and another machine. parsed is the result of the parser. It
 * returns TC_ACT_UNSPEC if the packet is allowed, or if it is only forwarded.
 */
static __always_inline enum result guard_host(struct __sk_buff *skb, const struct packet *p,
					      enum parsed parsed, enum direction direction)
{
	enum result result = guard_host_flow(skb, p, parsed, direction);

	return result == RESULT_CONTINUE ? guard_opening(skb, p, parsed, direction) : result;
}

/* Does the same for a packet that is not parsed yet, or only in part. It may overwrite p. */
static __always_inline enum result guard_any(struct __sk_buff *skb, struct packet *p,
					     enum direction direction)
{
	if (!endpoint_find(LOOPBACK))
		return TC_ACT_UNSPEC;
	return guard_host(skb, p, parse_any(skb, p), direction);
}
