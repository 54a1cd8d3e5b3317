/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Translation at the interfaces to the outside. The destination of a packet is changed when
 * it enters the node, and its source when it leaves. So in between, the host's network
 * stack sees the real addresses of both sides. These are the key of the flow's record, which has
 * all of its addresses. A packet that enters finds the record by a link in the map `nat`.
 *
 *   client -> service    in:  the destination becomes the backend
 *   client -> backend    out: the source becomes the node, if the backend is on another node
 *   backend -> node      in:  the destination becomes the client, in the same case
 *   backend -> client    out: the source becomes the service
 *
 * A masqueraded flow has only the two steps in the middle. This file finds and applies
 * translations. nat_open.h and nat_ports.h add those of a new flow.
 */
#pragma once

#include "track/record.h"
#include "packet/rewrite.h"
#include "nat/service.h"

/* The four steps above. */
enum nat_step {
	TO_BACKEND,
	TO_NODE,
	TO_CLIENT,
	TO_SERVICE,
};

static __always_inline struct nat_key nat_key_of(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = { .protocol = p->protocol, .hook = hook };

	__builtin_memcpy(key.src, p->src.b, 16);
	__builtin_memcpy(key.dst, p->dst.b, 16);
	key.src_port = p->src_port;
	key.dst_port = p->dst_port;
	return key;
}

/* Returns the client's side in a record. */
static __always_inline __u32 nat_client(const struct ct_value *ct)
{
	return !!(ct->flags & CT_CLIENT);
}

static __always_inline bool is_addr(const void *a, const __u8 *b)
{
	return addr_equal(a, (const union addr *)b);
}

/* Reports whether packets with these addresses go from the client of ct to its service. */
static __always_inline bool nat_asks(const struct ct_value *ct, const void *src, const void *dst,
				     struct ports ports)
{
	return (ct->flags & CT_REQUESTED) && ports.src == ct->first_port &&
	       ports.dst == ct->service_port && is_addr(src, ct->client) &&
	       is_addr(dst, ct->service);
}

/* Reports whether p, which has found ct by a link, is a request. Otherwise it is a reply. */
static __always_inline bool is_request(const struct packet *p, const struct ct_value *ct)
{
	return nat_asks(ct, &p->src, &p->dst, ports_of(p));
}

/* Returns the set of the backend to which such a packet goes; 0: it goes to none. */
static __always_inline __u64 nat_set(const struct packet *p, const struct ct_value *ct)
{
	return is_request(p, ct) ? ct->set : 0;
}

/*
 * Returns the live record to which a link leads, or NULL. A link has no lifetime. It counts as long
 * as the record has its addresses.
 */
static __always_inline struct ct_value *link_target(const struct nat_key *key,
						    const struct nat_link *link)
{
	struct ct_value *ct = ct_at(&link->flow);

	if (!ct || ct_expired(ct, now_seconds()))
		return 0;
	if (nat_asks(ct, key->src, key->dst, (struct ports){ key->src_port, key->dst_port }))
		return (key->hook == NAT_FROM_CLIENT) == !!(ct->flags & CT_SERVICE) ? ct : 0;
	return ct->node_port == key->dst_port && is_addr(key->dst, ct->node) ? ct : 0;
}

/*
 * Reports whether the request p belongs to a later connection than ct, which has ended. That one
 * has begun at another node, so only its sequence numbers tell (ADR 114).
 */
static __always_inline bool follows_ended(const struct packet *p, const struct ct_value *ct)
{
	__u32 client = nat_client(ct), end = ct->last[client];
	__u64 pending = READ_ONCE(ct->pending[client]);

	if (!ct_ended(ct) || (p->flags & (PKT_NUMBERED | PKT_OPENS)) != PKT_NUMBERED || !end)
		return false;
	if (tcp_kind(pending) == CT_TCP_FIN)
		end = pending;
	if (end - p->last < TCP_NEAR)
		return false;
	/* A client that has not closed the connection may have more data on the way. */
	return (ct->side[client].tcp & (CT_TCP_FIN | CT_TCP_RST)) || p->last - end >= TCP_NEAR;
}

/* Reports whether the request p uses the ports of ct for another connection. */
static __always_inline bool reuses_ports(const struct packet *p, const struct ct_value *ct)
{
	if (!ct->set)
		return ct_reopens(ct, p);
	/* For a SYN to a service, nat_goes_on() decides. */
	return !(ct->flags & CT_SERVICE) && ct->set != NAT_NOBODY && follows_ended(p, ct);
}

/* Returns the record for p, which enters the node or leaves a container, or NULL. */
static __noinline struct ct_value *nat_entering(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key __attribute__((aligned(8))) = nat_key_of(p, hook);
	const struct nat_link *link = bpf_map_lookup_elem(&nat, &key);
	struct ct_value *ct = link ? link_target(&key, link) : 0;

	if (!ct || !reuses_ports(p, ct) || !is_request(p, ct))
		return ct;
	ct->expires = now_seconds();
	return 0;
}

/* Returns the record for p if its source changes when it leaves the node, or NULL. */
static __noinline struct ct_value *nat_leaving(const struct packet *p)
{
	__u32 src = ct_src_side(p);
	struct ct_value *ct = ct_find(p, src);

	if (!ct || !(ct->flags & (src == nat_client(ct) ? CT_SNAT : CT_SERVED)))
		return 0;
	return ct_goes_on(ct, p) ? ct : 0;
}

/* Reports whether p can be the first packet of a flow to a service. */
static __always_inline bool nat_may_open(const struct packet *p)
{
	return p->protocol == PROTO_UDP || (p->flags & PKT_OPENS);
}

/*
 * Returns the set to which the frontend of the request p leads now. flags are those of its record.
 * had_one says that p's address is known to be one with services. Global, so verified only once.
 */
__noinline __u64 present_set(const struct packet *p, __u32 flags, bool had_one)
{
	const struct service_config *cfg = service_config_get();
	struct frontend_key key = { .scope = flags & CT_SERVICE ? SCOPE_INSIDE : SCOPE_OUTSIDE };
	const struct frontend_value *f;

	if (!p || !cfg)
		return NAT_NOBODY;
	__builtin_memcpy(key.addr, p->dst.b, 16);
	key.port = p->dst_port;
	key.protocol = p->protocol;
	f = frontend_find(&key, cfg, had_one);
	return f ? f->set : NAT_NOBODY;
}

/*
 * Reports whether a flow keeps its backend. A connection keeps it as long as the backend may still
 * run, even if it has left the service. UDP follows its frontend to another service. A new
 * connection gets a backend that is in use, because the client may have used the port before. A SYN
 * does not replace an established connection: if its sender has lost that, it resets the receiver's
 * answer. But with direct server return, this node does not see a backend's RST.
 */
static __noinline bool nat_goes_on(const struct packet *p, const struct ct_value *ct)
{
	bool opens = nat_may_open(p) && (!tcp_established(ct, p) || (ct->flags & CT_DIRECT));
	bool answers_from_outside = !(~ct->flags & (CT_FOREIGN | CT_SEEN_REPLY));
	__u64 set = nat_set(p, ct);
	const struct backend_value *b;
	const struct set_value *s;

	if (!set) /* a flow of nat_keep_apart(), or a reply */
		return p->protocol != PROTO_UDP || (p->flags & PKT_RELATED) || !is_request(p, ct) ||
		       present_set(p, ct->flags, false) == NAT_NOBODY;
	if (!opens && set != NAT_NOBODY && (answers_from_outside || is_member(ct->backend)))
		return true;
	if (ct_reopens(ct, p))
		return false;
	if (p->protocol == PROTO_UDP && set != NAT_NOBODY && !(p->flags & PKT_RELATED))
		set = present_set(p, ct->flags, true);
	b = backend_find(set, ct->backend, ct->backend_port, p->protocol);
	if (!b || !opens || (p->protocol == PROTO_UDP && b->tier < TIER_SILENT))
		return b;
	s = bpf_map_lookup_elem(&sets, &set);
	return s ? b->tier <= s->tier : !(p->flags & PKT_OPENS);
}

/*
 * Takes one step of a translation. If the client has got another port, that changes with the
 * service's address. Global, so verified only once.
 */
__noinline int nat_rewrite(struct __sk_buff *skb, struct packet *p, const struct ct_value *ct,
			   enum nat_step step)
{
	const union addr *client;
	bool moved;

	if (!p || !ct)
		return -1;
	client = (const union addr *)ct->client;
	moved = ct->client_port != ct->first_port;
	switch (step) {
	case TO_BACKEND:
		return replace_dst(skb, p, (const union addr *)ct->backend, ct->backend_port) ||
		       (moved && replace_src(skb, p, client, ct->client_port));
	case TO_NODE:
		return replace_src(skb, p, (const union addr *)ct->node, ct->node_port);
	case TO_CLIENT:
		return replace_dst(skb, p, client, ct->client_port);
	default:
		return replace_src(skb, p, (const union addr *)ct->service, ct->service_port) ||
		       (moved && replace_dst(skb, p, client, ct->first_port));
	}
}

/* Does the same, and updates the record, unless the program of a container does that. */
static __always_inline int nat_apply(struct __sk_buff *skb, struct packet *p, struct ct_value *ct,
				     enum nat_step step)
{
	if (!ct_has_container(ct))
		ct_follow(ct, p, nat_client(ct) ^ (step >= TO_CLIENT), now_seconds());
	return nat_rewrite(skb, p, ct, step);
}

/* Translates p with the result of nat_entering(). Global, so verified only once. */
__noinline int nat_enter(struct __sk_buff *skb, struct packet *p, struct ct_value *ct)
{
	return p && ct ? nat_apply(skb, p, ct, is_request(p, ct) ? TO_BACKEND : TO_CLIENT) : -1;
}

/* Translates p with the result of nat_leaving(). Global, so verified only once. */
__noinline int nat_leave(struct __sk_buff *skb, struct packet *p, struct ct_value *ct)
{
	if (!p || !ct)
		return -1;
	return nat_apply(skb, p, ct, ct_src_side(p) == nat_client(ct) ? TO_NODE : TO_SERVICE);
}

/* Writes the addresses of p, which goes from the client to the backend, into its record. */
static __always_inline void nat_note_ends(struct ct_value *ct, const struct packet *p)
{
	__builtin_memcpy(ct->client, p->src.b, 16);
	__builtin_memcpy(ct->backend, p->dst.b, 16);
	ct->client_port = p->src_port;
	ct->backend_port = p->dst_port;
}

/* Writes the link from s->outer to the record of p's flow. It reports whether that worked. */
static __always_inline bool link_put(struct scratch *s, const struct packet *p, bool replace)
{
	struct overflow_use *use = overflow_use_get();

	flow_key_of(&s->link.flow, p);
	if (bpf_map_update_elem(&nat, &s->outer, &s->link, BPF_NOEXIST))
		return replace && !bpf_map_update_elem(&nat, &s->outer, &s->link, BPF_ANY);
	if (use)
		__sync_fetch_and_add(&use->links, 1);
	return true;
}

/*
 * Makes a client's packets to its service lead to ct, the record of p's flow. Global, so verified
 * only once.
 */
__noinline bool link_request(const struct packet *p, const struct ct_value *ct)
{
	struct scratch *s = scratch_get();

	if (!p || !ct || !s)
		return false;
	request_key_of(&s->outer, ct, p->protocol);
	return link_put(s, p, true);
}
