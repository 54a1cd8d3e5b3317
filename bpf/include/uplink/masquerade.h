/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Gives the flows of containers to the outside the node's address. */
#pragma once

#include "report/event.h"
#include "nat/nat_ports.h"
#include "policy/proxy.h"
#include "tunnel/tunnel.h"

/*
 * Addresses that are masqueraded, and destinations for which they are not: MASQUERADE_*.
 * Both maps are removed with the programs.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_lpm_key);
	__type(value, __u32);
} masquerade SEC(".maps");

/* The key is the interface number. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1024);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct uplink_source);
} uplink_sources SEC(".maps");

/* For each container, the time until which the connections that it has opened use up its rate. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__uint(key_size, 16);
	__type(value, __u64);
} opening SEC(".maps");

const volatile __u64 opening_ns = 0; /* how long a connection uses it up */

static __noinline __u32 masquerade_says(const union addr *a)
{
	struct ipcache_lpm_key key = { .prefixlen = 128 };
	const __u32 *v;

	__builtin_memcpy(key.addr, a->b, sizeof(key.addr));
	v = bpf_map_lookup_elem(&masquerade, &key);
	return v ? *v : 0;
}

/* Returns MASQUERADE_FROM or MASQUERADE_BY_RULES if that applies to the addresses of p; else 0. */
static __always_inline __u32 masquerade_of(const struct packet *p)
{
	__u32 from = masquerade_says(&p->src);

	return from && from != MASQUERADE_KEEP && !masquerade_says(&p->dst) ? from : 0;
}

/* Reports whether p, which has no entry in conntrack, goes to a client that knows its source. */
static __noinline bool answers_client(const struct __sk_buff *skb, const struct packet *p)
{
	__u32 mark = skb->mark & MARK_MASK, ifindex;

	if (from_proxy(skb))
		return skb->mark & MARK_ANSWERS;
	if (slaves) /* their packets have no incoming interface either */
		return is_host(ipcache_peer(&p->src, p->ethertype, &ifindex));
	return mark == MARK_REPLY || from_host(skb);
}

/* Reports whether p belongs to a flow that a container or its proxy has opened to the outside. */
static __noinline bool leaves_cluster(const struct __sk_buff *skb, const struct packet *p)
{
	const struct ct_value *ct;

	if (masquerade_of(p) != MASQUERADE_FROM)
		return false;
	ct = flow_of(p);
	if (!ct || ct_expired(ct, now_seconds()))
		return nat_may_open(p) || !answers_client(skb, p);
	return ct_src_side(p) == (ct->flags & CT_ORIGIN);
}

/*
 * Reports whether p, which has no translation, must not leave as it is. It may lack a flow. Global,
 * so verified only once.
 */
__noinline bool shows_container(struct __sk_buff *skb, const struct packet *p, bool has_flow)
{
	__u32 ifindex = skb->ifindex;

	if (!p || !masquerade_of(p) || !bpf_map_lookup_elem(&uplink_sources, &ifindex))
		return false;
	/* A client knows only the address of the service. A node translates the reply itself. */
	if ((skb->mark & MARK_MASK) == MARK_SERVED)
		return !tunnel_find(&p->dst);
	if (has_flow)
		return leaves_cluster(skb, p);
	return masquerade_of(p) == MASQUERADE_FROM && !answers_client(skb, p);
}

/*
 * Reports whether a container has not opened too many connections lately. Otherwise it could
 * fill the map `nat`. nftables has the same limit.
 */
static __noinline bool may_open_outside(const struct packet *p)
{
	__u64 now = bpf_ktime_get_coarse_ns(), end = now;
	union addr key = p->src;
	__u64 *until = bpf_map_lookup_elem(&opening, key.b);

	if (until && *until > now)
		end = *until;
	if (end - now > OPENED_AT_ONCE * opening_ns)
		return false;
	end += opening_ns;
	if (until)
		*until = end;
	else
		bpf_map_update_elem(&opening, key.b, &end, BPF_ANY);
	return true;
}

/*
 * Reports whether p leaves from a frontend of UDP, or from a node port with direct server return.
 * Without a translation that changes nothing, its replies would count as requests for the service.
 * The host's sockets get such ports if ip_local_port_range has them.
 */
static __noinline bool leaves_from_service(const struct packet *p, const struct service_config *cfg)
{
	struct frontend_key front = { .port = p->src_port,
				      .protocol = p->protocol,
				      .scope = SCOPE_OUTSIDE };
	const struct frontend_value *f;

	__builtin_memcpy(front.addr, p->src.b, 16);
	f = frontend_find(&front, cfg, false);
	return f && (p->protocol == PROTO_UDP || (f->flags & FRONTEND_DIRECT));
}

/*
 * Adds the translation of a flow that leaves the node, if its source must change. If the node
 * itself uses a port from the range for translated sources, that flow also gets one, so
 * that no other flow gets its replies. It returns 1 if it has added one, 0 if none is needed, and
 * -1 if no port is free or a container opens too many. Global, so verified only once.
 */
__noinline int open_outside(struct __sk_buff *skb, const struct packet *p)
{
	const struct service_config *cfg = service_config_get();
	const struct uplink_source *source;
	const union addr *node;
	__u32 ifindex, how;
	bool own, kept = false;

	if (!p || !cfg || (p->flags & (PKT_RELATED | PKT_NO_NEW)))
		return 0;
	ifindex = p->ifindex;
	source = bpf_map_lookup_elem(&uplink_sources, &ifindex);
	if (!source)
		return 0;
	node = (const union addr *)(p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? source->ipv4 :
										source->ipv6);
	if (is_portless(p->protocol)) /* nothing would show whose the replies are */
		return 0;
	own = addr_equal(&p->src, node);
	if (nat_may_open(p) && (p->protocol == PROTO_UDP || is_node_port(cfg, p->src_port)) &&
	    leaves_from_service(p, cfg))
		kept = nat_masquerade(skb, p, &p->src, PORT_OWN | PORT_KEPT);
	if (!(node->d[0] | node->d[1]) ||
	    (own ? !nat_is_port(cfg, p->src_port) : !leaves_cluster(skb, p)))
		return kept;
	if (own)
		return nat_masquerade(skb, p, node, PORT_OWN | PORT_WIDE) ? 1 : -1;
	/* With IPVLAN, only the port tells another node that a container is the client (named.h).
	 */
	how = is_other_node(&p->dst) && slaves ? PORT_SHARED :
						 PORT_SHARED | PORT_WIDE | port_wish(p);
	return may_open_outside(p) && nat_masquerade(skb, p, node, how) ? 1 : -1;
}

static __noinline enum result refuse_leaving(struct __sk_buff *skb, const struct packet *p,
					     enum reason reason)
{
	struct trace t = { .direction = DIR_EGRESS };
	__u32 ifindex;

	t.src_peer = ipcache_peer(&p->src, p->ethertype, &ifindex);
	t.dst_peer = ipcache_peer(&p->dst, p->ethertype, &ifindex);
	return drop(skb, p, &t, reason);
}

/* Lets p leave as it is, unless its source had to be translated. */
static __always_inline enum result leave_unchanged(struct __sk_buff *skb, const struct packet *p,
						   bool has_flow)
{
	if (!shows_container(skb, p, has_flow))
		return TC_ACT_UNSPEC;
	if (is_portless(p->protocol))
		return refuse_leaving(skb, p, REASON_PORTLESS_NAT);
	return refuse_leaving(skb, p, REASON_NOT_MASQUERADED);
}
