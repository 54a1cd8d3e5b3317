/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Direct server return at the entry node: see direct.h. Its row for a flow keeps the backend while
 * the set of backends changes. Without the row, every node finds the backend by Maglev.
 */
#pragma once

#include "tunnel/direct.h"
#include "tunnel/frame.h"
#include "nat/nat_open.h"
#include "nat/refusal.h"
#include "nat/too_long.h"

#define SURELY_FITS 576	 /* bytes */
#define DETOUR_SECONDS 3 /* lifetime of the rows of send_by_host() */

/*
 * Adds the row of p's flow, if client and backend can do without a translation on this node.
 * Global, so verified only once.
 */
__noinline bool open_direct(const struct packet *p, const struct nat_plan *plan)
{
	struct nat_value v = { .source = NAT_DIRECT };
	struct nat_key key;

	if (!p || !plan || !overlay_get() || !can_send_by(p) ||
	    !direct_node((const union addr *)plan->backend.addr) || !is_direct_client(p))
		return false;
	key = nat_key_of(p, NAT_IN);
	__builtin_memcpy(v.addr, plan->backend.addr, 16);
	v.port = plan->backend.port;
	v.set = plan->set;
	v.expires = plan->expires;
	return nat_put(&key, &v);
}

/*
 * Does the same as nat_goes_on(). But the backend may have reset the connection, which this node
 * does not see. So a SYN always gets a backend that is in use.
 */
static __noinline bool direct_goes_on(const struct packet *p, const struct nat_value *v)
{
	struct nat_value unsure = *v;

	unsure.tcp &= ~NAT_ASSURED;
	return nat_goes_on(p, &unsure);
}

/*
 * Returns the CT_TCP_* of p that count. A FIN always does: after a loss, only the replies could
 * confirm its number. Global, so verified only once.
 */
__noinline int direct_follow(const struct packet *p, bool established, __u32 now)
{
	int seen;

	if (!p || p->protocol != PROTO_TCP)
		return p ? p->tcp : 0;
	seen = tcp_follow(
		p, tcp_flow(tcp_end(&p->src, p->src_port), tcp_end(&p->dst, p->dst_port), true),
		established, now);
	return seen & TCP_STRAY ? 0 : p->tcp;
}

/*
 * Updates the row for a packet of the client; the replies do not pass here. Only a connection gets
 * a copy: a UDP flow may change its backend.
 */
static __noinline void touch_direct(const struct packet *p, struct nat_value *v,
				    const struct config *cfg)
{
	__u32 now = now_seconds();
	__u8 was = v->tcp, is = was | direct_follow(p, nat_established(p, v), now), state = 0;
	struct nat_key key;

	if (is == was && v->expires == now + nat_lifetime(cfg, p->protocol, was))
		return;
	if (is & (CT_TCP_FIN | CT_TCP_RST))
		state = NAT_ENDED;
	else if ((is & CT_TCP_DATA) && (was & (CT_TCP_SYN | CT_TCP_DATA)))
		state = NAT_ASSURED;
	v->tcp = is;
	key = nat_key_of(p, NAT_IN);
	nat_note(&key, v, state, now + nat_lifetime(cfg, p->protocol, state));
}

/*
 * Reports whether p can take the tunnel as it is: it is no fragment, and neither it nor its
 * segments are too long.
 */
static __noinline bool fits_tunnel(struct __sk_buff *skb, const struct packet *p,
				   const struct overlay *o)
{
	if (is_outside_fragment(p))
		return false;
	return skb->len <= SURELY_FITS || fits_link(skb, p, o->ifindex);
}

/*
 * Returns the port that p has in the host's network stack. It depends on the service, because the
 * client may use its port for another flow to the same backend.
 */
static __always_inline __be16 detour_port(const struct packet *p, const struct nat_value *row)
{
	__u64 hash = tcp_flow(tcp_end(&p->dst, p->dst_port), 0, false);

	return p->protocol == PROTO_SCTP ? row->port : hash >> 48 | bpf_htons(0x8000);
}

/*
 * Lets the host's network stack route p into the tunnel. It checks the source address, fragments p
 * or tells the client that p is too long. For that, p has the backend's address until
 * leave_direct(). Global, so verified only once.
 */
__noinline enum reason send_by_host(struct __sk_buff *skb, struct packet *p,
				    const struct nat_value *row)
{
	struct nat_value v = { .source = 1, .tcp = NAT_ANSWERS };
	struct nat_key key = { .hook = NAT_OUT };

	if (!p || !row)
		return REASON_MALFORMED;
	__builtin_memcpy(v.addr, p->dst.b, 16);
	v.port = p->dst_port;
	v.expires = now_seconds() + DETOUR_SECONDS;
	key.protocol = p->protocol;
	__builtin_memcpy(key.src, row->addr, 16); /* for ICMP errors of the host */
	__builtin_memcpy(key.dst, p->src.b, 16);
	key.src_port = detour_port(p, row);
	key.dst_port = p->src_port;
	if (!nat_claim(&key, &v, true))
		return REASON_NAT_FULL;
	__builtin_memcpy(key.src, p->src.b, 16);
	__builtin_memcpy(key.dst, row->addr, 16);
	key.dst_port = key.src_port;
	key.src_port = p->src_port;
	v.source = v.tcp = 0;
	v.set = bpf_ntohs(row->port); /* for leave_direct() */
	if (!nat_put(&key, &v))
		return REASON_NAT_FULL;
	__builtin_memcpy(v.addr, key.dst, 16);
	v.port = key.dst_port;
	if (((p->flags & PKT_RELATED) && rewrite_cited(skb, p, &v)) || rewrite(skb, p, &v))
		return REASON_MALFORMED;
	set_mark(skb, MARK_BY_TUNNEL);
	skb->tc_index = INDEX_DIRECT;
	return 0;
}

/*
 * Sends a copy of a TCP segment that is too long for the tunnel, in a frame that the kernel
 * fragments. The node that has clamped its MSS may have a larger MTU, and the client may not get
 * the ICMP error. Over IPv6, the kernel does not fragment a frame.
 */
static __noinline void copy_in_fragments(struct __sk_buff *skb, const struct packet *p,
					 const struct overlay *o, const struct tunnel *t,
					 const struct nat_value *v)
{
	if (!(p->flags & PKT_NUMBERED) || nat_may_open(p) || p->link || !o->enable_ipv4 || !t->ipv4)
		return;
	set_mark(skb, MARK_STRAIGHT);
	if (!address_backend(skb, o, t, (const union addr *)v->addr,
			     VNI_DIRECT | bpf_ntohs(v->port)))
		bpf_clone_redirect(skb, o->ifindex, 0);
}

/*
 * Sends p to the backend in its row. It returns RESULT_CONTINUE if that node takes no part any
 * more. Global, so verified only once.
 */
__noinline enum result send_direct(struct __sk_buff *skb, struct packet *p, struct nat_value *v)
{
	const struct config *cfg = config_get();
	const struct overlay *o = overlay_get();
	const struct tunnel *t;
	enum reason reason;
	enum result sent;

	if (!p || !v || !cfg)
		return DROP_UNREACHABLE;
	t = direct_node((const union addr *)v->addr);
	if (!t || !o)
		return RESULT_CONTINUE;
	if (!(p->flags & PKT_RELATED))
		touch_direct(p, v, cfg);
	if (!fits_tunnel(skb, p, o) || (nat_may_open(p) && !is_routed_back(skb, p))) {
		copy_in_fragments(skb, p, o, t, v);
		reason = send_by_host(skb, p, v);
		return reason ? refuse_packet(skb, p, reason) : TC_ACT_UNSPEC;
	}
	if (!with_ethernet(skb, p))
		return refuse_packet(skb, p, REASON_MALFORMED);
	sent = p->link || !o->enable_ipv4 ? RESULT_CONTINUE :
					    frame_send(skb, p, o->port, t->ipv4, v);
	if (sent != RESULT_CONTINUE)
		return sent;
	reason = address_backend(skb, o, t, (const union addr *)v->addr,
				 VNI_DIRECT | bpf_ntohs(v->port));
	if (reason)
		return refuse_packet(skb, p, reason);
	set_mark(skb, MARK_STRAIGHT);
	return bpf_redirect(o->ifindex, 0);
}
