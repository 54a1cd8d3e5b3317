/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Adds the record of a new flow to a backend. A client may use one port for several destinations:
 * two services with the same backend, and that backend itself. The backend would see the same flow.
 * So the later flow gets another source port, as with Linux's conntrack.
 */
#pragma once

#include "nat/nat_ports.h"

#define CLIENT_PORT_TRIES 8

/* A new flow. */
struct nat_plan {
	struct slot_value backend;
	__u64 set;	    /* 0: the backend is the packet's own destination */
	union addr service; /* nat_open() sets this and the ports */
	struct ports first;
	__u32 flags; /* CT_SERVICE or CT_SERVED, and further ones */
};

/* Reports whether a record has the service of a plan, for the client's own port. */
static __always_inline bool has_service(const struct ct_value *ct, const struct packet *p,
					const struct nat_plan *plan)
{
	return (ct->flags & (CT_REQUESTED | CT_DETOUR | CT_CLIENT)) ==
		       (plan->flags | (ct_src_side(p) ? CT_CLIENT : 0)) &&
	       nat_asks(ct, &p->src, &plan->service, plan->first);
}

/* Fills the record in scratch for a plan. p has the addresses of its key. */
static __always_inline struct ct_value *nat_blank(struct scratch *s, const struct packet *p,
						  const struct nat_plan *plan)
{
	__u32 src = ct_src_side(p);
	struct ct_value *ct = ct_blank(s, p, plan->flags | (src ? CT_CLIENT : 0));

	nat_note_ends(ct, p);
	__builtin_memcpy(ct->service, &plan->service, 16);
	ct->service_port = plan->first.dst;
	ct->first_port = plan->first.src;
	ct->set = plan->set;
	if (is_stranger(ct->backend))
		ct->flags |= CT_FOREIGN;
	if (plan->flags & CT_SERVICE)
		ct->side[src & 1].ifindex = p->ifindex; /* its holder */
	return ct;
}

/*
 * Adds the record of a plan, unless another flow has its key. p has the addresses of that key. The
 * client may use its own port again as soon as its connection has ended. Global, so verified only
 * once.
 */
__noinline bool nat_claim(struct __sk_buff *skb, const struct packet *p,
			  const struct nat_plan *plan)
{
	struct scratch *s = scratch_get();
	struct ct_value *old;
	__u32 expires = 0;

	if (!p || !plan || !s)
		return false;
	old = ct_of(p);
	if (old) {
		bool own = p->src_port == plan->first.src;

		expires = READ_ONCE(old->expires);
		if (own ? ct_goes_on(old, p) && !ct_ended(old) : !ct_expired(old, now_seconds())) {
			if (!own || !has_service(old, p, plan))
				return false;
			old->set = plan->set;
			return true;
		}
	}
	if (plan->backend.flags == (BACKEND_HERE | BACKEND_HOST) &&
	    host_socket(skb, p, &p->src, &p->dst, (__u32)p->src_port << 16 | p->dst_port) ==
		    HOST_CONNECTED)
		return false;
	nat_blank(s, p, plan);
	/* If several CPUs want the place of an old flow, only one of them gets it. */
	if (old &&
	    __sync_val_compare_and_swap(&old->expires, expires, s->record.expires) != expires)
		return false;
	return !ct_store(p, old);
}

/* Exchanges the destination of p with the backend of a plan. */
static __always_inline void nat_aim(struct packet *p, struct nat_plan *plan)
{
	plan->service = p->dst;
	plan->first = ports_of(p);
	__builtin_memcpy(p->dst.b, plan->backend.addr, 16);
	p->dst_port = plan->backend.port;
}

/*
 * Gives the client of a plan another source, if it needs one. A backend on another machine sees the
 * node's address. A container that is its own backend accepts no packet from its own address, so it
 * sees that of the service.
 */
static __always_inline bool nat_hide_client(struct __sk_buff *skb, const struct packet *p,
					    struct ct_value *ct, const struct nat_plan *plan)
{
	const struct service_config *cfg = service_config_get();

	if (plan->flags & CT_SERVICE)
		return !addr_equal(&p->src, &p->dst) ||
		       nat_source(skb, p, ct, &plan->service, PORT_KEPT | PORT_OWN);
	if (!plan->set || (plan->backend.flags & BACKEND_HERE))
		return true;
	/* With IPVLAN, only the port tells another node that this one may not be the client
	 * (named.h). */
	return cfg && nat_source(skb, p, ct, (const union addr *)nat_node(cfg, p),
				 slaves && (plan->backend.flags & BACKEND_HOST) ? 0 : PORT_WIDE);
}

/*
 * Adds the record and the links for the flow of p to a backend. It returns false if no port is
 * free, or if there is no room. Global, so verified only once.
 */
__noinline bool nat_open(struct __sk_buff *skb, struct packet *p, struct nat_plan *plan)
{
	struct ct_value *ct = 0;
	bool done;

	if (!p || !plan)
		return false;
	nat_aim(p, plan);
	for (int i = 0; i < CLIENT_PORT_TRIES; i++) {
		if (nat_claim(skb, p, plan)) {
			ct = ct_of(p);
			break;
		}
		if (p->protocol == PROTO_SCTP) /* its ports cannot be changed */
			break;
		p->src_port = port_like(plan->first.src);
	}
	done = ct && nat_hide_client(skb, p, ct, plan) && link_request(p, ct);
	if (ct && !done)
		ct->expires = now_seconds();
	p->dst = plan->service;
	p->src_port = plan->first.src;
	p->dst_port = plan->first.dst;
	return done;
}

/*
 * Reports whether the replies to p, which is not for a service, would get a service's address: the
 * client uses the same backend and port through one. For a client outside, they would also get the
 * node's address if p's receiver has opened a masqueraded flow with these ports. A record of a
 * connection that has ended expires.
 */
static __always_inline bool answers_taken(const struct packet *p, __u32 kind)
{
	struct ct_value *ct = ct_of(p);
	bool masqueraded;

	if (!ct)
		return false;
	masqueraded = kind == CT_SERVED && (ct->flags & (CT_SNAT | CT_REQUESTED)) == CT_SNAT;
	if (ct_src_side(p) == nat_client(ct) ? !(ct->flags & kind) : !masqueraded)
		return false;
	if (ct_goes_on(ct, p))
		return true;
	ct->expires = now_seconds();
	return false;
}

/*
 * Gives p, which can open a flow and is not for a service, another port if answers_taken(). kind is
 * CT_SERVICE or CT_SERVED. It returns 1 if it has added a translation, 0 if none is needed, and -1
 * if no port is free. Global, so verified only once.
 */
__noinline int nat_keep_apart(struct __sk_buff *skb, struct packet *p, __u32 kind)
{
	struct nat_plan plan = { .flags = kind };

	if (!p || is_icmp(p) || (p->flags & PKT_RELATED) || !answers_taken(p, kind))
		return 0;
	__builtin_memcpy(plan.backend.addr, p->dst.b, 16);
	plan.backend.port = p->dst_port;
	return nat_open(skb, p, &plan) ? 1 : -1;
}
