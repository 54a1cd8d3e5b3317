/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Adds the rows of a new flow to a backend. A client may use one port for several destinations: two
 * services with the same backend, and that backend itself. The backend would see the same flow. So
 * the later flow gets another source port, as with Linux's conntrack. Its rows have NAT_BOTH.
 */
#pragma once

#include "nat/nat_ports.h"

#define CLIENT_PORT_TRIES 8

/* A new flow. */
struct nat_plan {
	struct slot_value backend;
	__u64 set; /* 0: the backend is the packet's own destination */
	__u32 expires;
	__be16 client_port; /* the port that the backend sees; nat_answers() sets it */
	__u8 hook;	    /* enum nat_hook, for the client's packets */
};

/* Adds the copy of a row with NAT_BOTH, in which the client gets a port. Otherwise it removes the
 * row. */
static __noinline bool nat_both(const struct nat_key *key, const struct nat_value *v, __be16 port)
{
	struct nat_copy copy = { .row = *v, .other = { .port = port, .source = !v->source } };

	__builtin_memcpy(copy.other.addr, v->source ? key->dst : key->src, 16);
	if (!bpf_map_update_elem(&nat_assured, key, &copy, BPF_ANY))
		return true;
	bpf_map_delete_elem(&nat, key);
	return false;
}

/* Reports whether conntrack has a flow with p's addresses that has not ended. */
static __noinline bool is_tracked(const struct packet *p)
{
	const struct ct_value *ct = ct_find_any(p, ct_src_side(p));

	return ct && !ct_expired(ct, now_seconds()) &&
	       nat_state(PROTO_TCP, ct->side[0].tcp, ct->side[1].tcp, false) != NAT_ENDED;
}

/*
 * Reports whether the client of p already talks to the backend from the same port. Global, so
 * verified only once.
 */
__noinline bool port_is_used(struct __sk_buff *skb, struct packet *p,
			     const struct slot_value *backend)
{
	union addr service;
	__be16 port;
	bool used;

	if (!p || !backend)
		return false;
	service = p->dst;
	port = p->dst_port;
	__builtin_memcpy(p->dst.b, backend->addr, 16);
	p->dst_port = backend->port;
	used = is_tracked(p) ||
	       (backend->flags == (BACKEND_HERE | BACKEND_HOST) &&
		host_socket(skb, p, &p->src, &p->dst, (__u32)p->src_port << 16 | p->dst_port) ==
			HOST_CONNECTED);
	p->dst = service;
	p->dst_port = port;
	return used;
}

/*
 * Adds the row that gives the backend's replies p's destination as their source, for the client's
 * port in plan. used says that a flow without such a row may have that port. Global, so verified
 * only once.
 */
__noinline bool nat_answers_at(const struct packet *p, const struct nat_plan *plan, bool used)
{
	struct nat_value v = { .source = 1, .tcp = NAT_ANSWERS };
	const struct nat_value *has;
	struct nat_key key = {};

	if (!p || !plan)
		return false;
	key.protocol = p->protocol;
	key.hook = plan->hook ^ 1;
	__builtin_memcpy(key.src, plan->backend.addr, 16);
	__builtin_memcpy(key.dst, p->src.b, 16);
	key.src_port = plan->backend.port;
	key.dst_port = plan->client_port;
	__builtin_memcpy(v.addr, p->dst.b, 16);
	v.port = p->dst_port;
	v.expires = plan->expires;
	if (plan->client_port != p->src_port) {
		v.tcp |= NAT_BOTH;
		return !used && nat_claim(&key, &v, false) && nat_both(&key, &v, p->src_port);
	}
	if (used && (!(has = nat_row(&key)) || nat_over(has, true)))
		return false;
	return nat_claim(&key, &v, true);
}

/* Chooses the client's port in plan, and adds the row for the replies. It returns false if no port
 * is free. */
static __always_inline bool nat_answers(struct __sk_buff *skb, struct packet *p,
					struct nat_plan *plan)
{
	__be16 own = p->src_port;
	bool used;

	plan->client_port = own;
	for (int i = 0; i < CLIENT_PORT_TRIES; i++) {
		p->src_port = plan->client_port;
		used = port_is_used(skb, p, &plan->backend);
		p->src_port = own;
		if (nat_answers_at(p, plan, used))
			return true;
		if (p->protocol == PROTO_SCTP) /* its ports cannot be changed */
			break;
		plan->client_port = any_user_port();
	}
	return false;
}

/* Adds the row that translates a client's packets to its backend. Global, so verified only once. */
__noinline bool nat_backend(const struct packet *p, const struct nat_plan *plan)
{
	struct nat_value v = {};
	struct nat_key key;

	if (!p || !plan)
		return false;
	key = nat_key_of(p, plan->hook);
	__builtin_memcpy(v.addr, plan->backend.addr, 16);
	v.port = plan->backend.port;
	v.set = plan->set;
	v.expires = plan->expires;
	v.tcp = plan->client_port != p->src_port ? NAT_BOTH : 0;
	return nat_put(&key, &v) && (!v.tcp || nat_both(&key, &v, plan->client_port));
}

/* Gives the flow of p the node's address when it leaves for a backend on another machine. */
static __noinline bool nat_towards(struct __sk_buff *skb, struct packet *p,
				   const struct nat_plan *plan)
{
	const struct service_config *cfg = service_config_get();
	__be16 from = p->src_port, to = p->dst_port;
	union addr service = p->dst;
	const union addr *node;
	bool done;

	if (!cfg)
		return false;
	node = (const union addr *)nat_node(cfg, p);
	__builtin_memcpy(p->dst.b, plan->backend.addr, 16);
	p->dst_port = plan->backend.port;
	p->src_port = plan->client_port;
	/* With IPVLAN, only the port tells another node that this one may not be the client
	 * (named.h). */
	done = nat_forward(skb, p, node, plan->expires,
			   !slaves || !(plan->backend.flags & BACKEND_HOST));
	p->dst = service;
	p->dst_port = to;
	p->src_port = from;
	return done;
}

/*
 * Reports whether the replies to p, which is not for a service, would get a service's address: the
 * client uses the same backend and port through one. The row of a flow that has ended is removed.
 */
static __noinline bool answers_taken(const struct packet *p, enum nat_hook hook)
{
	struct nat_key key = { .protocol = p->protocol, .hook = hook ^ 1 };
	const struct nat_value *v;

	__builtin_memcpy(key.src, p->dst.b, 16);
	__builtin_memcpy(key.dst, p->src.b, 16);
	key.src_port = p->dst_port;
	key.dst_port = p->src_port;
	v = nat_row(&key);
	if (v && !nat_over(v, true))
		return v->tcp & NAT_ANSWERS;
	if (v)
		nat_remove(&key);
	return false;
}

/*
 * Gives p, which can open a flow and is not for a service, another port if answers_taken(). It
 * returns 1 if it has added rows, 0 if none are needed, and -1 if no port is free. Global, so
 * verified only once.
 */
__noinline int nat_keep_apart(struct __sk_buff *skb, struct packet *p, enum nat_hook hook)
{
	const struct config *cfg = config_get();
	struct nat_plan plan = { .hook = hook };

	if (!p || !cfg || is_icmp(p) || (p->flags & PKT_RELATED) || !answers_taken(p, hook))
		return 0;
	__builtin_memcpy(plan.backend.addr, p->dst.b, 16);
	plan.backend.port = p->dst_port;
	plan.expires = now_seconds() + nat_lifetime(cfg, p->protocol, 0);
	return nat_answers(skb, p, &plan) && nat_backend(p, &plan) ? 1 : -1;
}
