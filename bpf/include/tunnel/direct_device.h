/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Direct server return at the tunnel's device: see direct.h. */
#pragma once

#include "tunnel/direct_entry.h"
#include "nat/nat_open.h"
#include "nat/refusal.h"
#include "tunnel/tunnel.h"

#define NAT_TOLD                                                                                   \
	(~1ULL) /* a set that no service has, for a backend that another node has chosen           \
		 */

/* Reads the backend that a frame names, and makes the frame an ordinary one. */
static __noinline bool read_backend(struct __sk_buff *skb, union addr *backend)
{
	struct ethernet *eth = packet_start(skb);
	struct short_addr told __attribute__((aligned(4)));
	const union addr *whole;

	if ((void *)(eth + 1) > packet_end(skb))
		return false;
	told = *(struct short_addr *)eth;
	__builtin_memcpy(eth->dst, OVERLAY_MAC, 6);
	__builtin_memcpy(eth->src, OVERLAY_SENDER, 6);
	whole = eth->type == bpf_htons(ETHERTYPE_IPV4) ? 0 :
							 bpf_map_lookup_elem(&short_ipv6, &told);
	*backend =
		whole ? *whole : machine_at(eth->type == bpf_htons(ETHERTYPE_IPV4) ? told.w[2] : 0);
	return !bpf_skb_change_type(skb, 0); /* PACKET_HOST */
}

/* Returns the BACKEND_* for an address; 0: it is not on this node. */
static __noinline __u8 backend_here(const struct packet *p, const __u8 *addr)
{
	__u32 ifindex;

	if (is_host(ipcache_peer((const union addr *)addr, p->ethertype, &ifindex)))
		return BACKEND_HERE | BACKEND_HOST;
	return ifindex ? BACKEND_HERE : 0;
}

/* Reports whether this node translates p, a packet of a client, to a backend. */
static __always_inline bool has_backend(const struct packet *p, const struct ct_value *ct)
{
	return (ct->flags & CT_SERVED) && nat_set(p, ct) && ct->set != NAT_NOBODY;
}

/* Reports whether that backend is on this node. */
static __noinline bool leads_here(const struct packet *p, const struct ct_value *ct)
{
	return has_backend(p, ct) && backend_here(p, ct->backend);
}

/* Reports whether p continues a connection that this node translates, to a backend anywhere. */
static __noinline bool began_here(const struct packet *p, const struct ct_value *ct)
{
	return !nat_may_open(p) && has_backend(p, ct) &&
	       (backend_here(p, ct->backend) || nat_goes_on(p, ct));
}

/*
 * Reports whether p belongs to the flow of a record. The entry node chooses the backend of a new
 * flow, and moves a UDP flow. A connection stays where it is.
 */
static __noinline bool stays_with(const struct packet *p, const struct ct_value *ct,
				  const struct slot_value *told)
{
	if (!leads_here(p, ct))
		return false;
	if (!nat_may_open(p) || (p->flags & PKT_RELATED) || tcp_established(ct, p))
		return true;
	return !ct_reopens(ct, p) && ct->backend_port == told->port &&
	       is_addr(told->addr, ct->backend);
}

/* Parses p again, and reads its backend. It returns 0 or the reason to drop. */
static __always_inline enum reason accept_direct(struct __sk_buff *skb, struct packet *p,
						 union addr *backend)
{
	const struct service_config *services = service_config_get();

	if (!serves_outside(services) || slaves)
		return REASON_NO_SERVICE;
	if (!read_backend(skb, backend) || !parse_again(skb, p) || is_icmp(p))
		return REASON_MALFORMED;
	return is_direct_client(p) ? 0 : REASON_TUNNEL_SOURCE;
}

/*
 * Makes sure that p has a translation: for its backend, or so that the host refuses it. It returns
 * 0 or the reason to drop. Global, so verified only once.
 */
__noinline enum reason open_told(struct __sk_buff *skb, struct packet *p, const union addr *backend,
				 __u32 vni)
{
	struct nat_plan plan = { .flags = CT_SERVED, .backend.port = bpf_htons(vni) };
	const struct ct_value *ct;

	if (!p || !backend)
		return REASON_MALFORMED;
	__builtin_memcpy(plan.backend.addr, backend, 16);
	ct = nat_entering(p, NAT_IN);
	if (ct && (vni & VNI_KIND) == VNI_GUESSED && ct_ended(ct))
		return REASON_STALE; /* the client may use its port again, at another node */
	if (ct && (began_here(p, ct) || stays_with(p, ct, &plan.backend)))
		return 0;
	if ((p->flags & PKT_RELATED) || (vni & VNI_KIND) == VNI_GUESSED)
		return REASON_STALE; /* other nodes may have got it too */
	plan.backend.flags = nat_may_open(p) ? backend_here(p, plan.backend.addr) : 0;
	plan.set = plan.backend.flags ? NAT_TOLD : NAT_NOBODY;
	if (!plan.backend.flags && !refusing_host(p, &plan.backend)) {
		if (p->flags & PKT_UNANSWERED)
			return REASON_NO_SERVICE;
		__builtin_memcpy(plan.backend.addr, p->dst.b,
				 16); /* the host has this address too */
		plan.backend.port = 0;
		plan.backend.flags = BACKEND_HERE;
	}
	return nat_open(skb, p, &plan) ? 0 : REASON_NAT_FULL;
}

/*
 * Delivers a translated packet into its container, like serve(). It returns TC_ACT_UNSPEC if the
 * host's network stack must do that. Global, so verified only once.
 */
__noinline enum result serve_direct(struct __sk_buff *skb, const struct packet *p)
{
	const struct config *cfg = config_get();
	const struct endpoint_value *to;
	__u32 ifindex, src;
	struct ct_value *ct;

	if (!p || !cfg)
		return DROP_UNREACHABLE;
	ipcache_peer(&p->dst, p->ethertype, &ifindex);
	to = ifindex ? endpoint_find(ifindex) : 0;
	if (!to || (to->flags & ENDPOINT_ADOPTED))
		return TC_ACT_UNSPEC;
	src = ct_src_side(p);
	ct = flow_of(p);
	if (ct && !ct_expired(ct, now_seconds()) && !ct_opens_anew(ct, p, src)) {
		if (!side_is_served(&ct->side[src & 1]))
			return TC_ACT_UNSPEC;
		if (skb->gso_size)
			remember_device(&ct->side[src & 1]);
		if (is_live(p, ct, src) && !(p->flags & PKT_RELATED))
			return enter_container(skb, p, cfg, ct, src);
	}
	if (!fits_link(skb, p, ifindex))
		return TC_ACT_UNSPEC; /* the stack tells the sender */
	return send_to_container(skb, cfg, to, ifindex, MARK_SERVED);
}

/* Reports whether p opens a connection for which open_told() has found no backend. */
static __always_inline bool is_refused_here(struct packet *p)
{
	const struct ct_value *ct = nat_may_open(p) ? nat_entering(p, NAT_IN) : 0;

	return ct && ct->set == NAT_NOBODY;
}

/*
 * Handles the packet of a client that another node has forwarded. The sender of the frame was
 * checked. backend is only room, because the stack is nearly full. Global, so verified only once.
 */
__noinline enum result enter_direct(struct __sk_buff *skb, struct packet *p, __u32 vni,
				    union addr *backend)
{
	enum reason reason;
	enum result result;

	if (!p || !backend)
		return DROP_UNREACHABLE;
	reason = accept_direct(skb, p, backend) ?: open_told(skb, p, backend, vni);
	if (!reason && is_refused_here(p))
		report_refusal(skb, p, REASON_NO_BACKEND);
	if (!reason && nat_enter(skb, p, nat_entering(p, NAT_IN)))
		reason = REASON_MALFORMED;
	if (reason == REASON_STALE)
		return drop_failed(skb, p, REASON_NO_SERVICE, DIR_INGRESS);
	if (reason)
		return drop_at_tunnel(skb, p, reason);
	result = serve_direct(skb, p);
	if (result == TC_ACT_UNSPEC)
		result = guard_host(skb, p, PARSED_FLOW, DIR_INGRESS);
	return result == TC_ACT_UNSPEC ? TC_ACT_OK : result;
}

/* Adds the record that relays p's connection to the node that has claimed it, if this one asked. */
static __noinline void open_relay(const struct packet *p, const struct slot_value *claim)
{
	struct scratch *s = scratch_get();
	struct nat_plan plan = {};

	if (!s)
		return;
	link_key(&s->outer, p->src.b, p->dst.b, ports_of(p), p->protocol, false);
	if (bpf_map_delete_elem(&searches, &s->outer))
		return;
	plan.backend = *claim;
	plan.set = now_ms(); /* a struct asking without tries */
	open_direct(p, &plan, CT_MOVED);
}

/*
 * Answers a question of direct_search.h or relay.h, or takes its answer. machine has sent it, and
 * was checked. Global, so verified only once.
 */
__noinline enum result enter_search(struct __sk_buff *skb, const struct packet *p, __u32 vni,
				    const union addr *machine)
{
	const struct service_config *services = service_config_get();
	const struct tunnel *from, *owner;
	struct slot_value backend = {};
	struct ct_value *ct;

	if (!p || !machine || !services)
		return DROP_UNREACHABLE;
	ct = nat_entering(p, NAT_IN);
	if (ct && vni == VNI_QUESTION && began_here(p, ct) && !ct_ended(ct)) {
		/* The claim must have an address on this node. */
		__builtin_memcpy(backend.addr,
				 leads_here(p, ct) ? ct->backend : nat_node(services, p), 16);
		backend.port = ct->backend_port;
		if (bpf_skb_store_bytes(skb, CLAIM_AT, &backend, sizeof(backend),
					BPF_F_RECOMPUTE_CSUM) ||
		    address_tunnel(skb, is_mapped(machine) ? machine->w[3] : 0, machine, VNI_CLAIM))
			return drop_failed(skb, p, REASON_MALFORMED, DIR_INGRESS);
		return bpf_redirect(skb->ifindex, 0);
	}
	if (vni != VNI_CLAIM || bpf_skb_load_bytes(skb, CLAIM_AT, &backend, sizeof(backend)))
		return DROP_CONSUMED;
	from = tunnel_find(machine);
	owner = direct_node((const union addr *)backend.addr);
	if (!from || !owner || from->node != owner->node)
		return drop_at_tunnel(skb, p, REASON_TUNNEL_SOURCE);
	if (!ct)
		open_relay(p, &backend);
	else if ((ct->flags & CT_MOVED) &&
		 addr_equal((const union addr *)ct->backend, (const union addr *)backend.addr))
		ct->set = now_ms();
	if (!ct || !(ct->flags & CT_SEARCHING))
		return DROP_CONSUMED;
	__builtin_memcpy(ct->backend, backend.addr, 16);
	ct->backend_port = backend.port;
	__sync_fetch_and_and(&ct->flags, ~CT_SEARCHING);
	return DROP_CONSUMED;
}

/*
 * Sends a packet from send_by_host() to the node of its backend, with the service's address again.
 * Global, so verified only once.
 */
__noinline enum result leave_direct(struct __sk_buff *skb, struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	struct ct_value *ct;
	enum reason reason;

	if (!p || !o)
		return DROP_UNREACHABLE;
	ct = parse_again(skb, p) ? ct_of(p) : 0;
	t = ct && (ct->flags & CT_DETOUR) ? direct_node(&p->dst) : 0;
	reason = t ? address_backend(skb, o, t, &p->dst, VNI_DIRECT | (__u16)ct->set) :
		     REASON_NO_ENDPOINT;
	if (!reason && replace_dst(skb, p, (const union addr *)ct->service, ct->service_port))
		reason = REASON_MALFORMED;
	return reason ? drop_at_tunnel(skb, p, reason) : TC_ACT_OK;
}
