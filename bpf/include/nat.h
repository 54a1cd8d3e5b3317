/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Translation at the interfaces to the outside. The destination of a packet is changed when
 * it enters the node, and its source when it leaves. So in between, the host's network
 * stack sees the real addresses of both sides. A flow has one row for each direction in
 * which it passes an interface. The key is the packet as it arrives there.
 *
 *   client -> service    in:  the destination becomes the backend
 *   client -> backend    out: the source becomes the node, if the backend is on another node
 *   backend -> node      in:  the destination becomes the client, in the same case
 *   backend -> client    out: the source becomes the service
 */
#pragma once

#include "conntrack.h"
#include "rewrite.h"
#include "service.h"

#define NAT_TRIES 32 /* how many ports are tried before a packet is dropped */

static __always_inline struct nat_key nat_key_of(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = { .protocol = p->protocol, .hook = hook };

	__builtin_memcpy(key.src, p->src.b, 16);
	__builtin_memcpy(key.dst, p->dst.b, 16);
	key.src_port = p->src_port;
	key.dst_port = p->dst_port;
	return key;
}

static __always_inline bool nat_lives(const struct nat_value *v, __u32 now)
{
	return (__s32)(v->expires - now) > 0;
}

/* Returns the row for p if it has not expired, or NULL. */
static __noinline struct nat_value *nat_find(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = nat_key_of(p, hook);
	struct nat_value *v = bpf_map_lookup_elem(&nat, &key);

	return v && nat_lives(v, now_seconds()) ? v : 0;
}

static __always_inline __u32 nat_lifetime(const struct config *cfg, __u8 protocol, __u8 tcp)
{
	if (protocol != PROTO_TCP && protocol != PROTO_SCTP)
		return cfg->other_seconds;
	if (tcp & (CT_TCP_RST | CT_TCP_FIN))
		return cfg->tcp_syn_seconds;
	return tcp & CT_TCP_DATA ? cfg->tcp_established_seconds : cfg->tcp_syn_seconds;
}

#define NAT_NOBODY (~0ULL) /* a set that no service has, for flows that are refused */

/* Reports whether p can be the first packet of a flow to a service. */
static __always_inline bool nat_may_open(const struct packet *p)
{
	return p->protocol == PROTO_UDP || (p->flags & PKT_OPENS);
}

/*
 * Reports whether a flow keeps its backend. A connection keeps it as long as the backend's
 * address belongs to someone, even if the backend has left the service. A new connection
 * gets a backend that is in use, because the client may have used the port before.
 */
static __always_inline bool nat_goes_on(const struct packet *p, const struct nat_value *v)
{
	const struct backend_value *b;
	const struct set_value *s;

	if (!v->set)
		return true;
	if (!nat_may_open(p) && v->set != NAT_NOBODY && bpf_map_lookup_elem(&ipcache, v->addr))
		return true;
	if ((p->flags & PKT_OPENS) && (v->tcp & (CT_TCP_FIN | CT_TCP_RST)))
		return false;
	b = backend_find(v->set, v->addr, v->port, p->protocol);
	if (!b || !nat_may_open(p) || (p->protocol == PROTO_UDP && b->tier < TIER_SILENT))
		return b;
	s = bpf_map_lookup_elem(&sets, &v->set);
	return s ? b->tier <= s->tier : !(p->flags & PKT_OPENS);
}

/*
 * Updates the row for a packet of the flow. It also extends the row for the other
 * direction. Otherwise, if only the client sent packets for a long time, the reply would
 * not be translated back.
 */
__noinline int nat_touch(const struct packet *p, struct nat_value *v, enum nat_hook hook)
{
	const struct config *cfg = config_get();
	__u32 now = now_seconds(), expires;
	struct nat_value *back;

	if (!p || !v || !cfg)
		return 0;
	if (p->tcp & ~v->tcp)
		v->tcp |= p->tcp;
	expires = now + nat_lifetime(cfg, p->protocol, v->tcp);
	if (v->expires == expires)
		return 0;
	v->expires = expires;

	struct nat_key key = { .protocol = p->protocol, .hook = hook ^ 1 };

	/*
	 * The key for the other direction: source and destination after the translation,
	 * exchanged.
	 */
	__builtin_memcpy(key.src, v->source ? p->dst.b : v->addr, 16);
	__builtin_memcpy(key.dst, v->source ? v->addr : p->src.b, 16);
	key.src_port = v->source && !is_icmp(p) ? p->dst_port : v->port;
	key.dst_port = v->source ? v->port : p->src_port;
	if (addr_equal(&p->src, (union addr *)key.src))
		key.hook = hook; /* from client_is_backend() */
	back = bpf_map_lookup_elem(&nat, &key);
	if (back)
		back->expires = now + nat_lifetime(cfg, p->protocol, back->tcp);
	return 0;
}

/* Updates the row for a packet of the flow, and translates the packet. */
static __noinline long nat_apply(struct __sk_buff *skb, struct packet *p, struct nat_value *v,
				 enum nat_hook hook)
{
	if (!(p->flags & PKT_RELATED))
		nat_touch(p, v, hook);
	else if (rewrite_cited(skb, p, v))
		return -1;
	return rewrite(skb, p, v);
}

/*
 * Reports whether a connection has ended, so that the row answers for its replies is free.
 * own says that the same client wants the place: it may use its port again as soon as it
 * has closed the connection. For others, both sides must have closed it, and there must
 * have been no packets since then.
 */
static __noinline bool nat_over(const struct nat_key *answers, const struct nat_value *v, bool own)
{
	struct nat_key key = { .protocol = answers->protocol, .hook = own ? NAT_IN : NAT_OUT };
	bool closed = v->tcp & (CT_TCP_FIN | CT_TCP_RST);
	const struct config *cfg = config_get();
	const struct nat_value *opened;

	if (own && closed)
		return true;
	if (!own && (!closed || !cfg ||
		     v->expires - now_seconds() + cfg->tcp_closing_seconds > cfg->tcp_syn_seconds))
		return false;
	if (own) {
		__builtin_memcpy(key.src, answers->dst, 16);
		__builtin_memcpy(key.dst, v->addr, 16);
		key.src_port = answers->dst_port;
		key.dst_port = v->port;
	} else {
		__builtin_memcpy(key.src, v->addr, 16);
		__builtin_memcpy(key.dst, answers->src, 16);
		key.src_port = v->port;
		key.dst_port = answers->src_port;
	}
	opened = bpf_map_lookup_elem(&nat, &key);
	return !opened || (opened->tcp & (own ? CT_TCP_RST : CT_TCP_FIN | CT_TCP_RST));
}

/*
 * Adds a row. It returns false if a live flow uses the key. If several CPUs want the place
 * of an expired flow, only one of them gets it. own has the same meaning as for nat_over().
 */
static __noinline bool nat_claim(const struct nat_key *key, const struct nat_value *v, bool own)
{
	__u32 now = now_seconds(), expires;
	struct nat_value *has;

	if (!bpf_map_update_elem(&nat, key, v, BPF_NOEXIST))
		return true;
	has = bpf_map_lookup_elem(&nat, key);
	if (!has)
		return false;
	expires = has->expires;
	if ((__s32)(expires - now) > 0 && !nat_over(key, has, own) &&
	    !(has->port == v->port &&
	      addr_equal((union addr *)has->addr, (const union addr *)v->addr)))
		return false;
	if (__sync_val_compare_and_swap(&has->expires, expires, v->expires) != expires)
		return false;
	return !bpf_map_update_elem(&nat, key, v, BPF_ANY);
}

/* Adds the row that translates a client's packets to its backend. */
static __noinline bool nat_backend(const struct packet *p, enum nat_hook hook,
				   const struct slot_value *backend, __u64 set, __u32 expires)
{
	struct nat_value v = { .set = set, .expires = expires, .port = backend->port };
	struct nat_key key = nat_key_of(p, hook);

	__builtin_memcpy(v.addr, backend->addr, 16);
	return !bpf_map_update_elem(&nat, &key, &v, BPF_ANY);
}

static __always_inline __be16 nat_any_port(const struct service_config *cfg)
{
	__u32 ports = cfg->nat_port_max - cfg->nat_port_min + 1;

	return bpf_htons(cfg->nat_port_min + ((__u64)bpf_get_prandom_u32() * ports >> 32));
}

/* Reports whether a port is in the range for translated sources. */
static __always_inline bool nat_is_port(const struct service_config *cfg, __be16 port)
{
	return bpf_ntohs(port) >= cfg->nat_port_min && bpf_ntohs(port) <= cfg->nat_port_max;
}

/*
 * Returns the port that a container may use instead of the given one: one of each two
 * neighbouring ports. Which one it is depends on the container. So if a container takes all
 * ports that it can get, the others can still use half of theirs.
 */
static __always_inline __be16 nat_share(const struct service_config *cfg,
					const union addr *container, __be16 port)
{
	__u32 i = bpf_ntohs(port) - cfg->nat_port_min;
	__u64 h = container->d[0] ^ container->d[1] ^ i >> 1;

	/* The same hash function as in maglev_place(). */
	h = (h ^ h >> 33) * 0xff51afd7ed558ccdULL;
	h = (h ^ h >> 33) * 0xc4ceb9fe1a85ec53ULL;
	i = cfg->nat_port_min + ((i & ~1U) | h >> 63);
	return i > cfg->nat_port_max ? port : bpf_htons(i);
}

/* Returns the node's address for translated sources. */
static __always_inline const __u8 *nat_node(const struct service_config *cfg,
					    const struct packet *p)
{
	return p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? cfg->source4 : cfg->source6;
}

/*
 * Adds the row for the replies to a port of the node's address, unless another flow to p's
 * destination uses that port. Global, so verified once and not for every try.
 */
__noinline bool nat_take_port(const struct packet *p, const union addr *node, __be16 port,
			      __u32 expires)
{
	struct nat_key key = { .hook = NAT_IN, .dst_port = port };
	struct nat_value back = { .expires = expires };

	if (!p || !node)
		return false;
	key.protocol = p->protocol;
	key.src_port = is_icmp(p) ? port : p->dst_port;
	back.port = p->src_port;
	__builtin_memcpy(key.src, p->dst.b, 16);
	__builtin_memcpy(key.dst, node->b, 16);
	__builtin_memcpy(back.addr, p->src.b, 16);
	return nat_claim(&key, &back, false);
}

/*
 * Takes a free port with nat_take_port(). If possible, it is the source port of p. It
 * returns 0 if no free port was found. share limits the search to the ports of nat_share().
 * Global, so verified only once.
 */
__noinline int nat_port(const struct packet *p, const union addr *node, __u32 expires, bool share)
{
	const struct service_config *cfg = service_config_get();
	__be16 port;

	if (!p || !cfg || cfg->nat_port_max < cfg->nat_port_min)
		return 0;
	port = nat_is_port(cfg, p->src_port) ? p->src_port : nat_any_port(cfg);
	for (int i = 0; i < NAT_TRIES; i++) {
		if (share)
			port = nat_share(cfg, &p->src, port);
		if (nat_take_port(p, node, port, expires))
			return port;
		port = nat_any_port(cfg);
	}
	return 0;
}

/* Adds the row that replaces the source of p's flow when it leaves the node. */
static __noinline bool nat_source(const struct packet *p, const union addr *node, __be16 port,
				  __u32 expires)
{
	struct nat_value v = { .expires = expires, .port = port, .source = 1 };
	struct nat_key key = nat_key_of(p, NAT_OUT);

	__builtin_memcpy(v.addr, node->b, 16);
	return !bpf_map_update_elem(&nat, &key, &v, BPF_ANY);
}

/*
 * Replaces the source of p's flow with an address of the node when it leaves the node. Inline,
 * because a chain of calls may have only eight frames.
 */
static __always_inline bool nat_masquerade(const struct packet *p, const union addr *node,
					   __u32 expires, bool share)
{
	__be16 port = nat_port(p, node, expires, share);

	return port && nat_source(p, node, port, expires);
}

/* Does the same for the flow of p after its destination has become a backend. */
static __noinline bool nat_towards(struct packet *p, const struct slot_value *backend,
				   __u32 expires)
{
	const struct service_config *cfg = service_config_get();
	union addr service = p->dst;
	__be16 port = p->dst_port;
	bool done;

	if (!cfg)
		return false;
	__builtin_memcpy(p->dst.b, backend->addr, 16);
	p->dst_port = backend->port;
	done = nat_masquerade(p, (const union addr *)nat_node(cfg, p), expires, false);
	p->dst = service;
	p->dst_port = port;
	return done;
}
