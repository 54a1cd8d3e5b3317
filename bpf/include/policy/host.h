/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Policies for the node itself, for its traffic with other machines. If a policy selects
 * the node, the map `endpoints` has a row for the loopback. Only the first packet of a
 * connection is judged. So existing connections continue, and an administrator cannot
 * disconnect himself.
 */
#pragma once

#include "maps/abi_overlay.h"
#include "track/record.h"
#include "packet/hint.h"
#include "parse/link.h"
#include "policy/policy.h"
#include "policy/proxy.h"

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct kept_open);
} kept_open SEC(".maps");

#define DHCP_SERVER 67
#define DHCP_CLIENT 68
#define DHCPV6_CLIENT 546
#define DHCPV6_SERVER 547

/*
 * Reports whether no policy can close the connection of p: one with another node, or one of
 * the node to itself.
 */
static __noinline bool is_always_open(const struct packet *p, enum direction direction)
{
	__u16 port = bpf_ntohs(p->dst_port);
	struct kept_open *open;
	__u32 zero = 0;

	if (p->protocol == PROTO_IGMP)
		return true;
	if (p->protocol ==
	    PROTO_ICMPV6) /* without MLD, switches do not forward neighbour discovery */
		return (p->icmp_type >= ICMPV6_MLD_QUERY && p->icmp_type <= ICMPV6_MLD_DONE) ||
		       p->icmp_type == ICMPV6_MLD2_REPORT;
	if (p->protocol == PROTO_ESP) {
		const struct tunnel *t = tunnel_find(direction == DIR_INGRESS ? &p->src : &p->dst);

		return t && (t->flags & TUNNEL_NODE) && framing_get().encrypted;
	}
	if (direction == DIR_INGRESS && !port &&
	    (p->protocol == PROTO_TCP || p->protocol == PROTO_UDP))
		return true; /* refusing_host(): nobody can listen there */
	if (p->protocol == PROTO_UDP && (port == DHCP_SERVER || port == DHCP_CLIENT ||
					 port == DHCPV6_CLIENT || port == DHCPV6_SERVER))
		return true;
	open = bpf_map_lookup_elem(&kept_open, &zero);
	return open && port &&
	       ((p->protocol == PROTO_TCP && p->dst_port == open->cluster) ||
		(p->protocol == PROTO_UDP && p->dst_port == open->tunnel));
}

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

static __always_inline bool is_link_local6(const union addr *a)
{
	return (a->w[0] & bpf_htonl(0xffc00000)) == bpf_htonl(0xfe800000);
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
 * Returns the narrowest range of a rule that contains a, if ref tells that range from the rest of
 * the world; else 0.
 */
static __noinline __u64 named_range(const struct policy_ref *ref, const union addr *a)
{
	struct ipcache_lpm_key prefix = { .prefixlen = 128 };
	const struct ipcache_value *v;
	__u64 peer;

	__builtin_memcpy(prefix.addr, a->b, sizeof(prefix.addr));
	v = bpf_map_lookup_elem(&ipcache_lpm, &prefix);
	peer = v ? v->peer : 0;
	return (peer & PEER_CIDR) && (class_of(ref->scope, peer, 0) & CLASS_OWN) ? peer : 0;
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
 * Reports whether policy decides about p. A fragment that comes before the first one passes,
 * because the host cannot use it without the first one.
 */
static __always_inline bool needs_verdict(const struct packet *p, enum parsed parsed,
					  enum direction direction)
{
	if (is_unreadable(parsed))
		return true;
	if ((parsed != PARSED_FLOW && parsed != PARSED_RELEASE && !is_refused(parsed)) ||
	    (p->flags & (PKT_RELATED | PKT_NO_NEW)))
		return false;
	if ((p->protocol == PROTO_TCP || p->protocol == PROTO_SCTP) && !(p->flags & PKT_OPENS))
		return false;
	return !is_always_open(p, direction);
}

/*
 * Returns a number that changes with the node's rules for a direction. The node's row has no
 * address whose generation could say that.
 */
static __always_inline __u32 host_generation(enum direction direction)
{
	const struct endpoint_value *host = endpoint_find(LOOPBACK);
	const struct policy_ref *ref;

	if (!host)
		return 0;
	ref = direction == DIR_INGRESS ? &host->ingress : &host->egress;
	return ref->table + ref->flags;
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
		reason = decide(ref, in ? ingress_peer(peer) : peer, p, p->policy_port, t);
	else if ((ref->flags & POLICY_ENFORCED) ||
		 (ref->class_lens | ref->base_lens | ref->any_lens))
		reason = why_refused(parsed);
	else
		reason = 0;
	/* A rule for fe80::/10 means all neighbours, also those that are nodes. */
	if (reason == REASON_POLICY_DEFAULT_DENY && is_remote_node(peer) &&
	    is_link_local6(in ? &p->src : &p->dst)) {
		__u64 range = named_range(ref, in ? &p->src : &p->dst);

		if (range)
			reason = decide(ref, range, p, p->policy_port, t);
	}
	reason = audit(ref, t, reason);
	if (!reason && (unsure || may_be_excluded(ref, peer)))
		reason = refuse_unknown(ref, t);
	if (!reason && in && (skb->mark & MARK_MASK) == MARK_CLIENT && !origin_find(p))
		reason = decide_unknown(ref, p, t);
	return endpoint_is(host, LOOPBACK) ? reason : REASON_STALE;
}

/* Reports whether p answers an allowed datagram, or follows one under the same rules. */
static __noinline bool host_goes_on(const struct packet *p, __u32 generation)
{
	__u32 src = ct_src_side(p), now = now_seconds();
	struct ct_value *ct = ct_of(p);
	struct judged judged;

	if (!ct || ct_expired(ct, now))
		return false;
	judged = ct_judged(ct);
	if (!(judged.flags & CT_HOST) ||
	    (src == (judged.flags & CT_ORIGIN) && judged.generation != generation))
		return false;
	ct_follow(ct, p, src, now);
	return true;
}

/*
 * Judges a packet between this node and another machine. parsed is the result of the parser. It
 * returns TC_ACT_UNSPEC if the packet is allowed, or if it is only forwarded. Global, so verified
 * only once.
 */
__noinline enum result guard_host(struct __sk_buff *skb, const struct packet *p, enum parsed parsed,
				  enum direction direction)
{
	struct trace t = { .direction = direction };
	const struct config *cfg = config_get();
	enum reason reason = REASON_STALE;
	__u32 generation;
	bool datagram;

	if (!p || !cfg || !endpoint_find(LOOPBACK) || !needs_verdict(p, parsed, direction) ||
	    !concerns_host(skb, p, direction == DIR_INGRESS))
		return TC_ACT_UNSPEC;
	generation = generation_sum_acquire(p) + host_generation(direction);
	if (direction == DIR_INGRESS && (skb->mark & MARK_MASK) == MARK_NAMED)
		generation += named_identity(skb) << 16; /* another container may get the port */
	else if (direction == DIR_INGRESS)
		generation += host_hint(skb, p) << 16;
	datagram = !is_unreadable(parsed) && !is_icmp(p) && !(p->flags & PKT_OPENS);
	if (datagram && host_goes_on(p, generation))
		return TC_ACT_UNSPEC;
	if (direction == DIR_EGRESS && (from_proxy(skb) || has_entered(skb)))
		reason = 0; /* from a container or its proxy, with the node's address */
	for (int i = 0; i < JUDGE_TRIES && reason == REASON_STALE; i++)
		reason = judge_host(skb, p, parsed, &t);
	if (reason)
		return drop(skb, p, &t, reason == REASON_STALE ? REASON_NO_ENDPOINT : reason);
	report_audited(skb, p, &t);
	if (datagram && !lends_address(skb, p, direction))
		ct_remember(p, generation, CT_HOST); /* so that its replies are allowed too */
	if (cfg->new_flow_events && !t.audited && t.dst_peer)
		emit(skb, p, &t, EVENT_NEW_FLOW, REASON_FORWARDED);
	return TC_ACT_UNSPEC;
}

/* Does the same for a packet that is not parsed yet, or only in part. It may overwrite p. */
static __always_inline enum result guard_any(struct __sk_buff *skb, struct packet *p,
					     enum direction direction)
{
	if (!endpoint_find(LOOPBACK))
		return TC_ACT_UNSPEC;
	return guard_host(skb, p, parse_any(skb, p), direction);
}
