/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Flows: open_flow() judges the first packet and creates the entry in conntrack, judge_again()
 * judges a live flow once more, because its verdict may be outdated.
 */
#pragma once

#include "track/record.h"
#include "tunnel/crossing.h"
#include "container/deliver.h"
#include "container/denial.h"
#include "container/own_node.h"
#include "policy/entry.h"
#include "track/fqdn.h"
#include "report/meter.h"
#include "policy/policy.h"
#include "track/share.h"
#include "tunnel/tunnel.h"

static __always_inline void set_side(struct ct_side *side, __u32 ifindex, const __u8 *mac)
{
	if (side->ifindex == ifindex && mac_equal(side->mac, mac))
		return;
	__builtin_memcpy(side->mac, mac, 6);
	side->ifindex = ifindex;
}

/* Returns the way by which p came to the hook before its container. */
static __noinline enum way way_of(struct __sk_buff *skb, const struct packet *p)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;

	if ((skb->mark & MARK_MASK) == MARK_SERVED)
		return WAY_ROUTED;
	if (!o || !is_off_tunnel(skb, o))
		return WAY_TRACKED;
	/* as in send_to_node() */
	t = o->native & NATIVE_SENDS ? 0 : tunnel_find(place_of(&p->src));
	return t && t->flags == TUNNEL_NODE ? WAY_TUNNELLED : WAY_ROUTED;
}

/*
 * Lets a container's datagrams to another node go the way by which that node's first one, p, has
 * come. A reply that was too late for its flow has opened ct, and the host would masquerade all
 * later ones too. The tunnel passes no host port, so it counts only for addresses whose ports this
 * node translates. Global, so verified only once.
 */
__noinline int answer_straight(struct __sk_buff *skb, const struct packet *p, struct ct_value *ct)
{
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	struct ct_side *far;
	__u32 src;

	if (!p || !ct || !o || (p->flags & PKT_RELATED) || !is_other_node(&p->src))
		return 0;
	src = ct_src_side(p);
	far = &ct->side[src & 1];
	if (src == (ct->flags & CT_ORIGIN) || (ct->flags & (CT_UNJUDGED | CT_PROXY)) ||
	    far->ifindex || far->mac[4] || far->by_host || !is_off_tunnel(skb, o))
		return 0;
	t = tunnel_find(&p->src);
	if (t && t->flags == TUNNEL_NODE &&
	    ((o->native & NATIVE_SENDS) || is_tunnel_end(t, &p->src)))
		side_set_tunnel(far, t, o);
	return 0;
}

/* Sets who has sent p. It is not inline, because open_flow() needs the stack. */
static __noinline void note_sender(struct __sk_buff *skb, const struct packet *p,
				   struct admission *a)
{
	a->sender = find_sender(skb, p, &a->other.ifindex);
	if (is_exempt(skb, p))
		a->judged.flags |= CT_EXEMPT;
}

/* Sets or clears CT_UNLISTED. It is not inline, because judge_again() needs the stack. */
static __noinline void note_unlisted(struct __sk_buff *skb, const struct packet *p,
				     struct admission *a)
{
	a->judged.flags = (a->judged.flags & ~CT_UNLISTED) | unlisted_flag(skb, p);
}

/*
 * Tells the proxy for requests who opens a connection with p, and how to answer. It returns the
 * identity that it has told.
 */
static __noinline __u32 introduce(struct __sk_buff *skb, const struct packet *p,
				  const struct admission *a)
{
	const union addr *addr = a->sender == SENDER_CLIENT ? origin_find(p) : 0;
	__u32 identity = 0;

	if ((skb->mark & MARK_MASK) == MARK_NAMED)
		addr = named_lookup(skb, p);
	if (a->judged.flags & CT_HIDDEN)
		identity = is_foreign(a->t.src_peer) ? ID_WORLD : a->t.src_peer;
	origin_put(p, addr, identity, way_of(skb, p));
	return identity;
}

/*
 * Updates the record of a connection from elsewhere to the proxy for requests. It has no verdict,
 * because each packet is judged. identity is from introduce(). Global, so verified only once.
 */
__noinline int note_introduced(const struct packet *p, __u32 identity)
{
	struct ct_value *ct;

	if (!p)
		return 0;
	ct = ct_of(p);
	if (p->flags & PKT_OPENS)
		ct = ct_claim(p, ct, CT_ONE_WAY);
	if (!ct || !(ct->flags & CT_UNJUDGED) || ct_expired(ct, now_seconds()))
		return 0;
	if (p->flags & PKT_OPENS) {
		ct->src_identity = identity;
		set_bits(&ct->flags, CT_INTRODUCED);
	}
	return ct_follow(ct, p, ct_src_side(p), now_seconds());
}

/*
 * Remembers that the host's connection tracking has translated the proxy's packet p, for
 * answers_tracked(). Global, so verified only once.
 */
__noinline int note_tracked(struct packet *p)
{
	struct ct_value *ct;

	if (!p)
		return 0;
	p->flags |= PKT_OF_PROXY;
	ct = ct_claim(p, ct_of(p), CT_ONE_WAY);
	p->flags &= ~PKT_OF_PROXY;
	return ct_follow(ct, p, ct_src_side(p), now_seconds());
}

/* Reports whether p answers such packets. */
static __noinline bool answers_tracked(struct packet *p)
{
	const struct ct_value *ct;

	p->flags |= PKT_OF_PROXY;
	ct = ct_of(p);
	p->flags &= ~PKT_OF_PROXY;
	return ct && !ct_expired(ct, now_seconds()) && ct_src_side(p) != (ct->flags & CT_ORIGIN);
}

/*
 * Judges the first packet of a flow, or one that has no flow. old is the result of
 * ct_find(). It returns RESULT_AGAIN, RESULT_DENIED or the same as deliver(). Global, so
 * verified only once.
 */
__noinline enum result open_flow(struct __sk_buff *skb, struct packet *p,
				 const struct endpoint_value *own, __u32 generation,
				 struct ct_value *old)
{
	struct admission a = { .judged.generation = generation };
	const struct config *cfg = config_get();
	enum reason reason;

	if (!cfg || !p || !own)
		return DROP_UNREACHABLE;
	a.t.direction = p->direction;
	a.t.endpoint = own->id;
	if (p->flags & PKT_RELATED)
		return drop(skb, p, &a.t, REASON_ICMP_UNSOLICITED);
	if (p->direction == DIR_INGRESS && from_proxy(skb) && (skb->mark & MARK_JUDGED))
		return pass(skb, DIR_INGRESS); /* each packet of its client is judged here */
	note_sender(skb, p, &a);
	if (a.sender == SENDER_CHANGED)
		return RESULT_AGAIN;
	if (a.sender == ID_WORLD && is_elsewhere(&p->src))
		return drop(skb, p, &a.t, REASON_TUNNEL_SOURCE);
	if (p->direction == DIR_INGRESS && a.sender != ID_HOST && is_ambient_probe(&p->src))
		return drop(skb, p, &a.t, REASON_SPOOFED_ADDRESS);
	note_unlisted(skb, p, &a);
	if (a.sender == ID_WORLD && is_unsure(skb, p, own))
		a.judged.flags |= CT_UNSURE;
	if (a.sender == ID_WORLD || a.sender == SENDER_NODE)
		a.judged.flags |= hint_read(skb, p); /* judge() keeps it only for another node */
	if (p->direction == DIR_EGRESS && (own->egress.flags & POLICY_FQDN) &&
	    fqdn_held(p, own->id))
		a.t.flags |= TRACE_AGAIN;
	reason = judge(p, own, true, &a);
	if (!reason)
		reason = judge_own_node(p, &a);
	if (reason == REASON_STALE)
		return RESULT_AGAIN;
	if (!reason && !(a.t.flags & (TRACE_DNS | TRACE_L7))) /* a proxy is on this node */
		reason = find_tunnel(skb, p, &a.other);
	if (reason)
		return deny(skb, p, &a.t, reason);
	if (!(a.t.flags & (TRACE_DNS | TRACE_L7)))
		cross(skb, p, own, &a);
	/*
	 * We translate services, so a backend here must be reached directly: others may not
	 * know its address.
	 */
	if ((p->flags & PKT_SERVICE) && a.other.ifindex)
		a.other.by_host = 0;
	report_audited(skb, p, &a.t);
	/* There is no entry, because every packet of the proxy is judged. */
	if (p->direction == DIR_INGRESS && from_proxy(skb)) {
		if (is_redirected(skb, p)) {
			/* The proxy has not judged the requests by the rules of this server. */
			if ((a.t.flags & TRACE_L7) && (own->ingress.flags & POLICY_REQUESTS))
				return drop(skb, p, &a.t, REASON_PROXY_BYPASSED);
			note_tracked(p);
		}
		return deliver(skb, p, cfg, &a.other);
	}
	if (a.t.flags & TRACE_AROUND)
		return drop(skb, p, &a.t, REASON_PROXY_BYPASSED);
	if ((a.t.flags & TRACE_L7) && p->direction == DIR_INGRESS) {
		note_introduced(p, p->flags & PKT_OPENS ? introduce(skb, p, &a) : 0);
		return to_l7(skb, p, &a.t);
	}
	if (p->flags & (PKT_NO_NEW | PKT_NO_FLOW))
		return deliver(skb, p, cfg, &a.other);
	if ((a.t.flags & (TRACE_DNS | TRACE_L7)) && !to_proxy(skb, p, own->id, a.t.flags))
		return drop(skb, p, &a.t, REASON_PROXY_MISSING);
	if (!make_entry(p, own, &a, old))
		return drop(skb, p, &a.t, REASON_CT_FULL);
	meter_opening(skb, p, &a.t);
	if ((a.t.flags & (TRACE_NAMED | TRACE_DNS)) == TRACE_NAMED && p->direction == DIR_EGRESS)
		fqdn_note_flow(p, own->id);
	if (cfg->new_flow_events && !a.t.audited)
		emit(skb, p, &a.t, EVENT_NEW_FLOW, REASON_FORWARDED);
	return deliver(skb, p, cfg, &a.other);
}

/* Records in the entry of a flow that it is still allowed, and sends the packet. */
static __noinline enum result confirm(struct __sk_buff *skb, const struct packet *p,
				      const struct endpoint_value *own, const struct admission *a,
				      struct ct_value *ct)
{
	const struct config *cfg = config_get();
	__u32 src = ct_src_side(p);
	__u32 own_side = p->direction == DIR_EGRESS ? src : src ^ 1;
	struct judged now = { a->judged.generation, a->judged.flags & ~(CT_DENIED | CT_PROXY) };
	struct ct_side *far = &ct->side[(own_side & 1) ^ 1];

	if (!cfg)
		return DROP_UNREACHABLE;
	if (a->t.flags & TRACE_DNS)
		now.flags |= CT_PROXY;
	if (a->t.flags & TRACE_L7)
		now.flags |= CT_PROXY | CT_L7;
	report_audited(skb, p, &a->t);
	ct->row = a->t.row;
	set_side(&ct->side[own_side & 1], p->ifindex, own->mac);
	/* A flow through the host's network stack continues through it. */
	if (far->ifindex)
		set_side(far, a->other.ifindex, a->other.mac);
	else
		renew_tunnel(p, far);
	ct_set_judged(ct, now);
	if (counts_here(p, ct, src))
		meter_slowly(skb, p, ct, src);
	ct_touch(ct, p, cfg, src, now.flags, now_seconds());
	if (now.flags & CT_PROXY)
		return with_proxy(skb, p, &a->t);
	return deliver(skb, p, cfg, far);
}

/*
 * Reports whether p, which belongs to a revoked flow, can be a flow of its own. If both
 * sides of a UDP conversation use the same port, each side may send to the service of the
 * other one because of its own rule. A packet that is only a reply has different ports. And
 * a container sends no reply to a flow that was opened while nobody had its address.
 */
static __noinline bool may_open_flow(const struct packet *p, const struct ct_value *ct)
{
	__u32 src = ct_src_side(p);

	if (p->protocol != PROTO_UDP || (p->flags & PKT_RELATED) || src == (ct->flags & CT_ORIGIN))
		return false;
	return p->src_port == p->dst_port ||
	       (p->direction == DIR_EGRESS && !ct->side[src & 1].ifindex &&
		!(ct->flags & CT_SEEN_REPLY));
}

/* Drops a packet of a revoked flow. Only the side that has opened it may get an answer. */
static __always_inline enum result drop_revoked(struct __sk_buff *skb, const struct packet *p,
						const struct admission *a)
{
	enum result result = deny(skb, p, &a->t, REASON_POLICY_REVOKED);

	return a->t.flags & TRACE_BACKWARD ? DROP_REPORTED : result;
}

/*
 * Judges a packet of a live flow whose verdict may be outdated, or whose interface differs
 * from the one in the entry. It judges the flow in the direction in which it was opened. If
 * that is denied, but p may be a flow of its own, it returns RESULT_CONTINUE. Otherwise it
 * returns the same as open_flow(). Global, so verified only once.
 */
__noinline enum result judge_again(struct __sk_buff *skb, const struct packet *p,
				   const struct endpoint_value *own, __u32 generation,
				   struct ct_value *ct)
{
	struct admission a = {};
	enum reason reason;

	if (!p || !own || !ct)
		return DROP_UNREACHABLE;
	a.t.direction = p->direction;
	a.t.endpoint = own->id;
	a.t.flags = TRACE_AGAIN;
	a.judged = ct_judged(ct);
	if (a.judged.generation != generation)
		a.judged.flags &= ~CT_DENIED;
	a.judged.generation = generation;
	if ((a.judged.flags & CT_DENIED) && may_open_flow(p, ct))
		return RESULT_CONTINUE;
	note_unlisted(skb, p, &a);
	if (a.judged.flags & CT_HIDDEN) {
		a.sender = ct->src_identity;
		a.other.ifindex = ct->side[a.judged.flags & CT_ORIGIN].ifindex;
	}
	reason = judge(p, own, ct_src_side(p) == (a.judged.flags & CT_ORIGIN), &a);
	if (!reason)
		reason = judge_own_node(p, &a);
	if (reason == REASON_STALE)
		return RESULT_AGAIN;
	/* The entry decides. judge() ran so that the event says whose policy revoked the flow. */
	if (a.judged.flags & CT_DENIED)
		return drop_revoked(skb, p, &a);
	if (!reason && (a.t.flags & TRACE_AROUND))
		return drop(skb, p, &a.t, REASON_PROXY_BYPASSED);
	if (!reason && (a.judged.flags & CT_L7))
		a.t.flags |= TRACE_L7; /* even if policy no longer has rules for requests */
	else if (!reason && (a.t.flags & TRACE_L7) && p->direction == DIR_INGRESS)
		/* The proxy does not know this connection, so the host resets it. */
		return slaves ? drop(skb, p, &a.t, REASON_PROXY_MISSING) : return_to_host(skb, p);
	if (!reason)
		return confirm(skb, p, own, &a, ct);
	ct->row = a.t.row;
	a.judged.flags |= CT_DENIED;
	ct_set_judged(ct, a.judged);
	if (may_open_flow(p, ct))
		return RESULT_CONTINUE;
	return drop_revoked(skb, p, &a);
}
