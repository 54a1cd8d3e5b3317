//go:build ignore

/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The two programs on the host side of every veth pair, or on each IPVLAN slave (sender.h):
 * judge_packet() is where they start. README.md shows the path of a packet.
 */
#include "parse/arrival.h"
#include "nat/client.h"
#include "track/conntrack.h"
#include "container/deliver.h"
#include "container/denial.h"
#include "tunnel/direct_device.h"
#include "report/event.h"
#include "container/flow.h"
#include "parse/held.h"
#include "track/ipcache.h"
#include "report/meter.h"
#include "container/neighbour.h"
#include "parse/parse.h"
#include "policy/policy.h"
#include "policy/proxy.h"
#include "peer/sender.h"
#include "tunnel/tunnel_in.h"
#include "tunnel/tunnel_out.h"
#include "uplink/stacked.h"

/*
 * Checks that own may send p, or is the receiver of p. It returns 0 or the reason to drop.
 */
static __always_inline enum reason check_owner(struct __sk_buff *skb, const struct packet *p,
					       const struct endpoint_value *own)
{
	bool egress = p->direction == DIR_EGRESS;
	struct ethernet *eth = packet_start(skb);

	if (egress) {
		if ((void *)(eth + 1) > packet_end(skb))
			return REASON_MALFORMED;
		/* All slaves have the MAC address of their master. */
		if (!slaves && !mac_equal(eth->src, own->mac))
			return REASON_SPOOFED_MAC;
	}
	if (owns(own, egress ? &p->src : &p->dst, p->ethertype))
		return 0;
	if (!egress && (own->flags & ENDPOINT_ADOPTED))
		return REASON_MULTICAST; /* a bridge floods packets for unknown receivers */
	return egress ? REASON_SPOOFED_ADDRESS : REASON_NO_ENDPOINT;
}

/* Returns the container that receives p, if its policy uses a proxy. */
static __always_inline const struct endpoint_value *proxy_user(const struct packet *p,
							       const struct endpoint_value *own)
{
	__u32 ifindex;

	if (p->direction == DIR_EGRESS) {
		ipcache_peer(&p->dst, p->ethertype, &ifindex);
		own = ifindex ? endpoint_find(ifindex) : 0;
	}
	return own && (own->egress.flags & (POLICY_ASKS | POLICY_REQUESTS)) ? own : 0;
}

/*
 * Reports whether p, which belongs to no flow, comes from a server that its receiver may
 * only use through the proxy. If it were allowed, the receiver could bypass the proxy by
 * replying to it.
 */
__noinline bool bypasses_proxy(const struct packet *p, const struct endpoint_value *to)
{
	struct trace t = { .flags = TRACE_BACKWARD };
	__u32 ifindex;
	__u64 peer;

	if (!p || !to)
		return true;
	t.endpoint = to->id;
	if ((p->protocol != PROTO_UDP &&
	     !(p->direction == DIR_EGRESS && p->protocol == PROTO_TCP)) ||
	    (p->flags & PKT_RELATED))
		return false;
	peer = ipcache_peer(&p->src, p->ethertype, &ifindex);
	return !decide_egress(&to->egress, peer, p, p->src_port, &t) && (t.flags & TRACE_DNS);
}

/*
 * Reports whether p belongs to no flow: there is no entry, or only one with the same
 * addresses for a flow with the proxy, which p bypasses.
 */
static __noinline bool has_no_flow(const struct packet *p, const struct ct_value *ct)
{
	__u32 src = ct_src_side(p), own_side = p->direction == DIR_EGRESS ? src : src ^ 1;

	if (!if_judged(ct) || ct_expired(ct, now_seconds()) || ct_opens_anew(ct, p, src))
		return true;
	return (ct->flags & CT_PROXY) && own_side != (ct->flags & CT_ORIGIN);
}

/*
 * Reports whether a closed socket of this node with the addresses of p can only be a proxy's: p is
 * not for the host, and no container here has a connection of its own with these addresses.
 */
static __noinline bool may_end_at_proxy(const struct packet *p, const struct ct_value *ct)
{
	__u32 ifindex;

	if (p->protocol != PROTO_TCP || is_host(ipcache_peer(&p->dst, p->ethertype, &ifindex)))
		return false;
	return !ct || !ct_has_container(ct) || (ct->flags & CT_PROXY) ||
	       ct_expired(ct, now_seconds());
}

/*
 * Reports whether the record ct shows that p is no reply to a proxy. A proxy may have the same port
 * for a server as its client has for the proxy. ct may be NULL.
 */
static __noinline bool is_containers_own(const struct packet *p, const struct ct_value *ct)
{
	if (!ct || !ct_has_container(ct) || ct_expired(ct, now_seconds()))
		return false;
	return !(ct->flags & CT_PROXY) || ct_src_side(p) == (ct->flags & CT_ORIGIN);
}

/*
 * Delivers p if a proxy waits for it, and drops it if it would bypass the proxy of its
 * receiver. Otherwise it returns RESULT_CONTINUE.
 */
__noinline enum result check_proxy(struct __sk_buff *skb, struct packet *p,
				   const struct endpoint_value *own, const struct ct_value *ct)
{
	const struct endpoint_value *to;
	enum result result;

	if (!p || !own)
		return DROP_UNREACHABLE;
	if (from_proxy(skb) || (p->flags & PKT_OPENS))
		return RESULT_CONTINUE;
	to = proxy_user(p, own);
	/*
	 * Servers send replies to the proxy for requests. It keeps its connections when the
	 * rules are removed.
	 */
	if (!to && !(own->ingress.flags & POLICY_REQUESTS) &&
	    (p->protocol != PROTO_TCP || is_containers_own(p, ct)))
		return RESULT_CONTINUE;
	result = answer(skb, p, may_end_at_proxy(p, ct));
	if (result != RESULT_CONTINUE || !has_no_flow(p, ct))
		return result;
	if (!(p->direction == DIR_EGRESS && answers_tracked(p)) && !(to && bypasses_proxy(p, to)))
		return RESULT_CONTINUE;
	/*
	 * The proxy may have sent its question to a service or a host port. The host's network
	 * stack knows that, and restores the source before the receiver's hook judges the reply.
	 */
	if (p->direction == DIR_EGRESS)
		return pass(skb, DIR_EGRESS);
	return drop_early(skb, p, own->id, REASON_PROXY_BYPASSED);
}

/*
 * Reports whether p came from outside, although no host outside takes part in its flow: it
 * is between two containers here, or with one on another node. But routers may send errors
 * about the latter.
 */
static __always_inline bool intrudes(struct __sk_buff *skb, const struct packet *p,
				     const struct ct_side *from, __u32 flags)
{
	if (flags & CT_HOME)
		return from_outside(skb);
	return side_is_tunnelled(from) && !(p->flags & PKT_RELATED) && from_stranger(skb);
}

static __noinline bool is_intruder(struct __sk_buff *skb, const struct packet *p,
				   const struct ct_value *ct)
{
	return p->direction == DIR_INGRESS && ct && !has_no_flow(p, ct) &&
	       intrudes(skb, p, &ct->side[ct_src_side(p) & 1], ct->flags);
}

/*
 * Does the work of slow() for one version of the endpoint's row. It returns RESULT_AGAIN if
 * the row was replaced.
 */
static __always_inline enum result slow_once(struct __sk_buff *skb, struct packet *p,
					     struct ct_value *ct)
{
	__u32 generation = generation_sum_acquire(p); /* must come before any row is read */
	const struct endpoint_value *own = endpoint_find(p->ifindex);
	enum reason reason;
	enum result result;

	if (!own)
		return drop_early(skb, p, 0, REASON_NO_ENDPOINT);
	reason = check_owner(skb, p, own);
	if (reason)
		return endpoint_is(own, p->ifindex) ? drop_early(skb, p, own->id, reason) :
						      RESULT_AGAIN;
	if (is_intruder(skb, p, ct))
		return drop_early(skb, p, own->id, REASON_SPOOFED_ADDRESS);
	result = check_proxy(skb, p, own, ct);
	if (result != RESULT_CONTINUE)
		return result;
	if (!has_no_flow(p, ct)) {
		result = judge_again(skb, p, own, generation, ct);
		if (result != RESULT_CONTINUE)
			return result;
	}
	return open_flow(skb, p, own, generation, ct);
}

/*
 * Marks p if it may pass the masquerade although netfilter has lost its flow: it goes to the side
 * that has opened the flow ct, or it ends a connection that uplink_out will translate. p goes from
 * a container to the host's network stack. ct may be NULL.
 */
static __noinline void mark_reply(struct __sk_buff *skb, const struct packet *p,
				  const struct ct_value *ct)
{
	bool replies = if_judged(ct) && ct_src_side(p) != (ct->flags & CT_ORIGIN);
	bool ends = p->tcp & (CT_TCP_FIN | CT_TCP_RST);

	if (slaves || !ct || (skb->mark & MARK_MASK) || (ct->flags & CT_HOME))
		return;
	if (replies || (ends && (ct->flags & (CT_SNAT | CT_SERVED))))
		set_mark(skb, MARK_REPLY);
}

/*
 * Reports whether p is a reply of a service to a container here, which needs the service's address.
 * A proxy may have the container's port for its own flow to the backend. Replies to the proxy then
 * find the container's record ct too, and must keep their addresses. ct may be NULL.
 */
static __always_inline bool is_service_reply(const struct __sk_buff *skb, const struct packet *p,
					     const struct ct_value *ct)
{
	if (!ct || !ct_answers(ct->flags, ct_src_side(p)) || ct_expired(ct, now_seconds()))
		return false;
	if ((ct->flags & (CT_PROXY | CT_UNJUDGED)) == CT_PROXY)
		return from_proxy(skb);
	return (skb->mark & MARK_MASK) != MARK_TO_PROXY;
}

/*
 * Handles every packet that is not the next one of an established flow. If a row is updated
 * many times while a packet is judged, the packet is dropped. Global, so verified only
 * once.
 */
__noinline enum result slow(struct __sk_buff *skb, struct packet *p, struct ct_value *ct)
{
	enum result result;

	if (!p)
		return DROP_UNREACHABLE;
	for (int i = 0; i < JUDGE_TRIES; i++) {
		result = slow_once(skb, p, ct);
		if (result == RESULT_AGAIN)
			continue;
		if (result == RESULT_DENIED)
			return result;
		if (result != TC_ACT_SHOT && is_service_reply(skb, p, ct) &&
		    from_service(skb, p, ct))
			return drop_early(skb, p, 0, REASON_MALFORMED);
		if (result == TC_ACT_OK && p->direction == DIR_EGRESS)
			mark_reply(skb, p, ct_of(p));
		return result;
	}
	return drop_early(skb, p, 0, REASON_NO_ENDPOINT);
}

/* Handles a fragment that came before the first one. */
static __noinline enum result hold(struct __sk_buff *skb, const struct packet *p)
{
	const struct endpoint_value *own = endpoint_find(p->ifindex);
	enum reason reason;

	if (!own)
		return drop_early(skb, p, 0, REASON_NO_ENDPOINT);
	reason = check_owner(skb, p, own);
	if (!reason)
		reason = held_put(skb, p) ? REASON_FRAGMENT_HELD : REASON_FRAGMENT;
	return drop_early(skb, p, own->id, reason);
}

/*
 * Handles a first fragment for which others are held: all of them are sent again, in order.
 */
static __noinline enum result release(struct __sk_buff *skb, const struct packet *p)
{
	enum result held = drop_early(skb, p, 0, REASON_FRAGMENT_HELD);

	held_release(skb, p);
	return held;
}

/*
 * The maximum size of ARP and neighbour discovery packets from a container. They pass
 * without policy, so larger ones could carry data that policy denies.
 */
#define NEIGHBOUR_BYTES 128

/* Handles a packet without a flow. parsed is not PARSED_FLOW. */
__noinline enum result not_a_flow(struct __sk_buff *skb, struct packet *p, enum parsed parsed)
{
	bool egress;

	if (!p)
		return DROP_UNREACHABLE;
	egress = p->direction == DIR_EGRESS;
	if (egress && (parsed == PARSED_ARP || parsed == PARSED_ND) && skb->len > NEIGHBOUR_BYTES)
		return drop_early(skb, p, 0, REASON_MALFORMED);
	switch (parsed) {
	case PARSED_ARP:
		return egress ? arp_from_container(skb, p) : pass(skb, DIR_INGRESS);
	case PARSED_ND:
		return egress ? nd_from_container(skb, p) : nd_to_container(skb, p);
	case PARSED_HOLD:
		return hold(skb, p);
	case PARSED_RELEASE:
		return release(skb, p);
	default:
		return drop_early(skb, p, 0, why_refused(parsed));
	}
}

/* Handles the next packet of a flow with the proxy. */
static __noinline enum result established(struct __sk_buff *skb, struct packet *p,
					  struct ct_value *ct)
{
	struct trace t = { .direction = p->direction, .row = ct->row };
	const struct endpoint_value *own = endpoint_find(p->ifindex);
	const struct config *cfg = config_get();

	if (!cfg)
		return DROP_UNREACHABLE;
	if (own)
		t.endpoint = own->id;
	if (ct->flags & CT_L7)
		t.flags = TRACE_L7;
	meter_packet(skb, p, ct, ct_src_side(p));
	ct_touch(ct, p, cfg, ct_src_side(p), ct->flags, now_seconds());
	if (ct_answers(ct->flags, ct_src_side(p)) && from_service(skb, p, ct))
		return drop_early(skb, p, 0, REASON_MALFORMED);
	return with_proxy(skb, p, &t);
}

/*
 * Reports whether p may go to a service that did not exist when the entry ct was made. Flows
 * between containers need no look-up for that.
 */
static __always_inline bool may_precede_service(const struct packet *p, const struct ct_value *ct,
						__u32 src)
{
	const struct ct_side *far = &ct->side[(src ^ 1) & 1];

	return nat_may_open(p) && src == (ct->flags & CT_ORIGIN) && !far->ifindex &&
	       !side_is_tunnelled(far);
}

/*
 * Handles a packet. An established one needs only one hash look-up, because the entry knows
 * both sides. If the result is RESULT_TO_NODE, *node is the address of the other side's node, or 0
 * if it is unknown.
 */
static __always_inline enum result flow(struct __sk_buff *skb, struct packet *p,
					const struct config *cfg, __be32 *node)
{
	struct ct_value *ct;
	const struct ct_side *own_side, *far;
	struct judged judged;
	enum result result;
	__u32 src, now;

	if (p->flags & PKT_NO_FLOW)
		return slow(skb, p, 0);
	src = ct_src_side(p);
	ct = ct_find(p, src);
	if (p->direction == DIR_EGRESS &&
	    (!if_judged(ct) || ct_answers(ct->flags, src ^ 1) || may_precede_service(p, ct, src))) {
		result = to_service(skb, p, ct && (ct->flags & CT_SERVICE), if_judged(ct));
		if (result == RESULT_TO_BACKEND) {
			src = ct_src_side(p);
			ct = ct_find(p, src);
		} else if (result != RESULT_CONTINUE) {
			return result;
		}
	}
	if (!ct)
		return slow(skb, p, 0);
	if (p->direction == DIR_INGRESS && (skb->mark & MARK_MASK) == MARK_NAMED)
		check_named(skb, p, ct);
	judged = ct_judged(ct);
	if (p->direction == DIR_INGRESS && p->protocol == PROTO_UDP &&
	    !(judged.flags & CT_SEEN_REPLY))
		answer_straight(skb, p, ct);
	now = now_seconds();
	own_side = &ct->side[(p->direction == DIR_EGRESS ? src : src ^ 1) & 1];
	if (judged.generation != generation_sum(p) || (judged.flags & (CT_DENIED | CT_UNJUDGED)) ||
	    ct_expired(ct, now) || own_side->ifindex != p->ifindex || ct_opens_anew(ct, p, src))
		return slow(skb, p, ct);
	if (p->direction == DIR_EGRESS) {
		struct ethernet *eth = packet_start(skb);

		if ((void *)(eth + 1) > packet_end(skb) ||
		    (!slaves && !mac_equal(eth->src, own_side->mac)))
			return slow(skb, p, ct);
	} else if (intrudes(skb, p, &ct->side[src & 1], judged.flags)) {
		return slow(skb, p, ct);
	}
	if (judged.flags & CT_PROXY) {
		if (p->direction == DIR_INGRESS && !from_proxy(skb))
			return slow(skb, p, ct);
		return established(skb, p, ct);
	}
	if (counts_here(p, ct, src))
		meter_packet(skb, p, ct, src);
	ct_touch(ct, p, cfg, src, judged.flags, now);
	if (ct_answers(judged.flags, src) && from_service(skb, p, ct))
		return drop_early(skb, p, 0, REASON_MALFORMED);
	far = &ct->side[(src ^ 1) & 1];
	*node = side_node(far);
	result = deliver(skb, p, cfg, far);
	if (result == TC_ACT_OK && p->direction == DIR_EGRESS)
		mark_reply(skb, p, ct);
	return result;
}

/* Handles a packet at any of the two hooks. */
static __always_inline enum result judge_packet(struct __sk_buff *skb, enum direction direction)
{
	struct packet p = { .direction = direction, .ifindex = skb->ifindex };
	const struct config *cfg = config_get();
	__be32 node = 0;
	enum parsed parsed;
	enum result result;

	if (!cfg)
		return DROP_UNREACHABLE;
	parsed = parse(skb, &p, cfg);
	if (parsed != PARSED_FLOW)
		return not_a_flow(skb, &p, parsed);
	if (is_answer(skb, direction))
		result = send_answer(skb, &p);
	else
		result = flow(skb, &p, cfg, &node);
	if (answers_denials && result == RESULT_DENIED)
		return answer_denied(skb, &p);
	if (result == RESULT_TO_NODE)
		return send_to_node(skb, &p, node);
	return result == RESULT_TO_CLIENT ? send_to_client(skb, &p) : result;
}

SEC("tc") enum result from_container(struct __sk_buff *skb)
{
	forget_leaving(skb);
	if (slaves) { /* a container can set any mark and priority on its sockets */
		set_mark(skb, 0);
		forget_arrival(skb);
	}
	return judge_packet(skb, DIR_EGRESS);
}

SEC("tc") enum result to_container(struct __sk_buff *skb)
{
	if (slaves && from_adopted(skb))
		return pass(skb, DIR_INGRESS); /* from to_itself() */
	note_arrival(skb);
	return judge_packet(skb, DIR_INGRESS);
}

SEC("tc") enum result from_overlay(struct __sk_buff *skb)
{
	return enter_from_tunnel(skb);
}

SEC("tc") enum result to_overlay(struct __sk_buff *skb)
{
	note_arrival(skb);
	return leave_by_tunnel(skb);
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
