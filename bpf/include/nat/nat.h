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
 *
 * This file finds and updates rows. nat_open.h and nat_ports.h add those of a new flow.
 */
#pragma once

#include "track/conntrack.h"
#include "packet/rewrite.h"
#include "nat/service.h"

#define NAT_CLOSING (CT_TCP_FIN | CT_TCP_RST | NAT_ENDED)

/*
 * Reports whether p's flow is a TCP connection that is past its handshake, and has not ended. A SYN
 * does not replace it: if its sender has lost the connection, it resets the receiver's answer.
 */
static __always_inline bool nat_established(const struct packet *p, const struct nat_value *v)
{
	return p->protocol == PROTO_TCP && (v->tcp & NAT_ASSURED);
}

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

/* Returns a row, even if it has expired, or NULL. An evicted one is restored from its copy. */
static __always_inline struct nat_value *nat_row(const struct nat_key *key)
{
	struct nat_value *v = bpf_map_lookup_elem(&nat, key);
	const struct nat_copy *copy;

	if (v)
		return v;
	copy = bpf_map_lookup_elem(&nat_assured, key);
	if (!copy)
		return 0;
	/* The memory of a removed copy can immediately be used for another one. */
	if (!bpf_map_update_elem(&nat, key, &copy->row, BPF_NOEXIST) &&
	    bpf_map_lookup_elem(&nat_assured, key) != copy)
		bpf_map_delete_elem(&nat, key);
	return bpf_map_lookup_elem(&nat, key);
}

static __always_inline void nat_remove(const struct nat_key *key)
{
	bpf_map_delete_elem(&nat_assured, key);
	bpf_map_delete_elem(&nat, key);
}

/* Writes the row of a new flow, in the place of any other. It reports whether that worked. */
static __always_inline bool nat_put(const struct nat_key *key, const struct nat_value *v)
{
	bpf_map_delete_elem(&nat_assured, key);
	return !bpf_map_update_elem(&nat, key, v, BPF_ANY);
}

/* Returns the row for p if it has not expired, or NULL. */
static __noinline struct nat_value *nat_find(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = nat_key_of(p, hook);
	struct nat_value *v = nat_row(&key);

	if (!v || !nat_lives(v, now_seconds()))
		return 0;
	/* If a port is used again, it is for another connection. nat_goes_on() decides for
	 * services. */
	if (v->set || !(p->flags & PKT_OPENS) || !(v->tcp & NAT_CLOSING) || nat_established(p, v))
		return v;
	if (!v->source && !(v->tcp & NAT_BOTH)) /* a row for replies: p is no reply */
		return v;
	nat_remove(&key);
	return 0;
}

static __always_inline bool has_connections(__u8 protocol)
{
	return protocol == PROTO_TCP || protocol == PROTO_SCTP;
}

/* Returns the seconds that a row lasts without packets. state is the field tcp of a row. */
static __always_inline __u32 nat_lifetime(const struct config *cfg, __u8 protocol, __u8 state)
{
	if (!has_connections(protocol))
		return cfg->other_seconds;
	return state & NAT_ASSURED ? cfg->tcp_established_seconds : cfg->tcp_syn_seconds;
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
	bool opens = nat_may_open(p) && !nat_established(p, v);
	const struct backend_value *b;
	const struct set_value *s;

	if (!v->set)
		return true;
	if (!opens && v->set != NAT_NOBODY && bpf_map_lookup_elem(&ipcache, v->addr))
		return true;
	if (opens && (p->flags & PKT_OPENS) && (v->tcp & NAT_CLOSING))
		return false;
	b = backend_find(v->set, v->addr, v->port, p->protocol);
	if (!b || !opens || (p->protocol == PROTO_UDP && b->tier < TIER_SILENT))
		return b;
	s = bpf_map_lookup_elem(&sets, &v->set);
	return s ? b->tier <= s->tier : !(p->flags & PKT_OPENS);
}

/* Gives a row and its copy a state from nat_state(), and the end of its lifetime. */
static __noinline void nat_note(const struct nat_key *key, struct nat_value *v, __u8 state,
				__u32 expires)
{
	__u8 was = v->tcp, is = (was & ~NAT_ASSURED) | state;
	struct nat_copy *copy = 0;

	if (is != was)
		v->tcp = is;
	v->expires = expires;
	if (was & (NAT_ASSURED | NAT_BOTH))
		copy = bpf_map_lookup_elem(&nat_assured, key);
	if (copy && (is & (NAT_ASSURED | NAT_BOTH))) {
		copy->row.tcp = is;
		copy->row.expires = expires;
	} else if (copy) {
		bpf_map_delete_elem(&nat_assured, key);
	} else if ((is & (NAT_ASSURED | NAT_BOTH)) == NAT_ASSURED) {
		struct nat_copy made = { .row = *v };

		bpf_map_update_elem(&nat_assured, key, &made, BPF_ANY); /* if it is full, later */
	}
}

/*
 * Returns NAT_ASSURED, NAT_ENDED or 0 for a flow, from the packets of its two directions. news says
 * that the last packet was the first of its kind. So one query with its response is not assured.
 */
static __always_inline __u8 nat_state(__u8 protocol, __u8 forth, __u8 back, bool news)
{
	bool answered = back & (CT_TCP_SYN | CT_TCP_DATA);

	if (!has_connections(protocol))
		return answered && !news ? NAT_ASSURED : 0;
	if (tcp_ended(forth, back))
		return NAT_ENDED;
	return answered && ((forth | back) & CT_TCP_DATA) ? NAT_ASSURED : 0;
}

/* Returns the change of the other side for a row with NAT_BOTH, or NULL. */
static __noinline const struct nat_value *nat_other(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = nat_key_of(p, hook);
	const struct nat_copy *copy = bpf_map_lookup_elem(&nat_assured, &key);

	return copy ? &copy->other : 0;
}

/*
 * Returns the same as tcp_follow(), for a packet with the row v. The rows of both directions must
 * find the same numbers. So it uses the source after its translation, and the destination before.
 * Global, so verified only once.
 */
__noinline int nat_follow(const struct packet *p, const struct nat_value *v, __be16 other_port,
			  __u32 now)
{
	__u64 from, to;
	int seen;

	if (!p || !v)
		return 0;
	from = v->source ? tcp_end((const union addr *)v->addr, v->port) :
			   tcp_end(&p->src, p->src_port);
	to = tcp_end(&p->dst, v->source ? other_port : p->dst_port);
	seen = tcp_follow(p, tcp_flow(from, to, true), nat_established(p, v), now);
	return v->set == NAT_NOBODY ? p->tcp : seen; /* see refusing_host() */
}

/*
 * Updates the row for a packet of the flow, and the row for the other direction. Otherwise, if
 * only the client sent packets for a long time, the reply would not be translated back.
 * other_port is the new port of the side that v does not replace.
 */
__noinline int nat_touch(const struct packet *p, struct nat_value *v, enum nat_hook hook,
			 __be16 other_port)
{
	const struct config *cfg = config_get();
	__u32 now = now_seconds();
	struct nat_value *back;
	__u8 seen, state;

	if (!p || !v || !cfg)
		return 0;
	seen = has_connections(p->protocol) ? nat_follow(p, v, other_port, now) : CT_TCP_DATA;
	if (seen & TCP_STRAY)
		return 0;
	if (seen & TCP_ANEW)
		v->tcp &= ~CT_TCP_FIN;
	seen &= ~(v->tcp & TCP_BITS);
	if (seen)
		v->tcp |= seen & TCP_BITS;
	else if (v->expires == now + nat_lifetime(cfg, p->protocol, v->tcp))
		return 0;

	struct nat_key key = { .protocol = p->protocol, .hook = hook ^ 1 };

	/*
	 * The key for the other direction: source and destination after the translation,
	 * exchanged.
	 */
	__builtin_memcpy(key.src, v->source ? p->dst.b : v->addr, 16);
	__builtin_memcpy(key.dst, v->source ? v->addr : p->src.b, 16);
	key.src_port = v->source && !is_icmp(p) ? other_port : v->port;
	key.dst_port = v->source || is_icmp(p) ? v->port : other_port;
	if (addr_equal(&p->src, (union addr *)key.src))
		key.hook = hook; /* from client_is_backend() */
	back = nat_row(&key);
	if (back && (seen & TCP_ANEW))
		back->tcp &= ~CT_TCP_FIN;
	if (back && (seen & TCP_PEER_FIN))
		back->tcp |= CT_TCP_FIN;
	state = nat_state(p->protocol, v->tcp, back ? back->tcp : 0, seen);
	now += nat_lifetime(cfg, p->protocol, state);
	if (back)
		nat_note(&key, back, state, now);
	__builtin_memcpy(key.src, p->src.b, 16); /* a second key would not fit on the stack */
	__builtin_memcpy(key.dst, p->dst.b, 16);
	key.src_port = p->src_port;
	key.dst_port = p->dst_port;
	key.hook = hook;
	nat_note(&key, v, state, now);
	return 0;
}

/* Updates the row for a packet of the flow, and translates the packet. */
static __noinline long nat_apply(struct __sk_buff *skb, struct packet *p, struct nat_value *v,
				 enum nat_hook hook)
{
	const struct nat_value *other = 0;

	if ((v->tcp & NAT_BOTH) && !(other = nat_other(p, hook)))
		return -1;
	if (!(p->flags & PKT_RELATED))
		nat_touch(p, v, hook, other ? other->port : v->source ? p->dst_port : p->src_port);
	else if (rewrite_cited(skb, p, v) || (other && rewrite_cited(skb, p, other)))
		return -1;
	return rewrite(skb, p, v) || (other && rewrite(skb, p, other)) ? -1 : 0;
}

/*
 * Reports whether the key of a row is free for another flow. own says that the same client wants
 * it, which may use its port again as soon as the connection has ended. For others, there must have
 * been no packets for a while since then.
 */
static __always_inline bool nat_over(const struct nat_value *v, bool own)
{
	const struct config *cfg = config_get();
	__s32 left = v->expires - now_seconds();

	return left <= 0 || (cfg && (v->tcp & NAT_ENDED) &&
			     (own || left + cfg->tcp_closing_seconds <= cfg->tcp_syn_seconds));
}

/*
 * Adds a row. It returns false if another flow uses the key. If several CPUs want the place of an
 * old flow, only one of them gets it. own has the same meaning as for nat_over().
 */
static __noinline bool nat_claim(const struct nat_key *key, const struct nat_value *v, bool own)
{
	struct nat_value *has = nat_row(key);
	__u32 expires;

	if (!has)
		return !bpf_map_update_elem(&nat, key, v, BPF_NOEXIST);
	expires = has->expires;
	if (!nat_over(has, own) &&
	    (((has->tcp | v->tcp) & NAT_BOTH) || has->port != v->port ||
	     !addr_equal((union addr *)has->addr, (const union addr *)v->addr)))
		return false;
	return __sync_val_compare_and_swap(&has->expires, expires, v->expires) == expires &&
	       nat_put(key, v);
}
