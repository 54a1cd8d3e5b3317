/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Counters and the ring buffer. Every packet that the programs see is counted exactly once,
 * or twice if it goes directly from one container to another. Every dropped packet goes
 * through drop() or drop_unparsed().
 */
#pragma once

#include "report/dialled.h"
#include "track/ipcache.h"
#include "maps/maps.h"
#include "peer/origin.h"
#include "packet/packet.h"
#include "track/share.h"

/* What is known about a packet on its way to a verdict. */
struct trace {
	__u64 row;
	__u64 table;
	__u64 src_peer;
	__u64 dst_peer;
	__u32 endpoint;
	__u8 direction; /* enum direction: whose policy or check decided */
	__u8 flags;	/* TRACE_* */
	__u8 verdict;	/* enum verdict: of the rows so far */
	__u8 audited;	/* enum reason: why it would be dropped without audit mode; else 0 */
};

#define TRACE_AGAIN (1U << 0)	 /* expired DNS names count: an old flow, or see fqdn_held() */
#define TRACE_BACKWARD (1U << 1) /* the packet goes to the side that opened the flow */
#define TRACE_DNS (1U << 2)	 /* allowed only through the DNS proxy */
#define TRACE_AROUND (1U << 3)	 /* the same for the other side's policy: p bypasses the proxy */
#define TRACE_AUDITED (1U << 4)	 /* row is that of a deny, or of a deny in audit mode */
#define TRACE_L7 (1U << 6) /* allowed only through the proxy for requests, by one side's policy */
#define TRACE_PLAIN (1U << 7) /* used while rows are read: one has POLICY_PLAIN */
#define TRACE_NAMED (1U << 5) /* allowed because of a DNS name, which can expire */

static __always_inline void count(__u32 index, __u64 bytes)
{
	struct counter_value *c = bpf_map_lookup_elem(&counters, &index);

	if (c) {
		c->packets++;
		c->bytes += bytes;
	}
}

/* Returns room in the ring buffer for a holder, or NULL. bytes is the length of its packet. */
static __always_inline struct report *reserve_report(__u32 holder, __u32 bytes)
{
	struct report *r = share_event(holder) ? bpf_ringbuf_reserve(&events, sizeof(*r), 0) : 0;

	if (!r)
		count(COUNTER_LOST_EVENTS, bytes);
	return r;
}

/* Does the same, and describes a drop without addresses. */
static __always_inline struct report *reserve_drop(__u32 holder, __u32 bytes, enum reason reason)
{
	struct report *r = reserve_report(holder, bytes);

	if (!r)
		return 0;
	__builtin_memset(r, 0, sizeof(*r));
	r->event.time_ns = bpf_ktime_get_boot_ns();
	r->event.length = bytes;
	r->event.type = EVENT_DROP;
	r->event.reason = reason;
	return r;
}

/* Fills all of r but the type and the reason. ct is the record of p, or NULL. */
static __always_inline void describe(struct report *r, struct __sk_buff *skb,
				     const struct packet *p, const struct trace *t,
				     const struct ct_value *ct)
{
	struct event *e = &r->event;
	const union addr *client = 0;

	find_dialled(&r->dialled, skb, p, ct);
	e->time_ns = bpf_ktime_get_boot_ns();
	e->row = t->row;
	e->table = t->table;
	e->src_peer = t->src_peer;
	e->dst_peer = t->dst_peer;
	if ((skb->mark & MARK_MASK) == MARK_CLIENT)
		client = origin_in(ct);
	else if ((skb->mark & MARK_MASK) == MARK_NAMED && t->src_peer == skb->tc_index)
		client = named_lookup(skb, p);
	if (client)
		__builtin_memcpy(e->src, client->b, sizeof(e->src));
	else
		__builtin_memcpy(e->src, p->src.b, sizeof(e->src));
	__builtin_memcpy(e->dst, p->dst.b, sizeof(e->dst));
	e->src_port = p->src_port;
	e->dst_port = p->dst_port;
	e->protocol = p->protocol;
	if (is_icmp(p) || (p->flags & PKT_RELATED)) {
		e->src_port = bpf_htons(p->icmp_type);
		e->dst_port = bpf_htons(p->icmp_code);
		e->protocol = p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? PROTO_ICMP : PROTO_ICMPV6;
	}
	e->length = skb->len;
	e->endpoint = t->endpoint;
	e->ifindex = p->ifindex;
	e->direction = t->direction;
	e->ethertype = p->ethertype;
	/* The first 16 bits of the IP header have the DSCP. They are zero after an error. */
	bpf_skb_load_bytes(skb, ip_offset(p), &e->dscp, sizeof(e->dscp));
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV4))
		e->dscp = bpf_ntohs(e->dscp) >> 2 & 0x3f;
	else if (p->ethertype == bpf_htons(ETHERTYPE_IPV6))
		e->dscp = bpf_ntohs(e->dscp) >> 6 & 0x3f;
	else
		e->dscp = 0;
	if (p->flags & PKT_OPENS)
		e->dscp |= EVENT_OPENS;
	else if (p->tcp)
		e->dscp |= EVENT_CONTINUES;
	if (client && (skb->mark & MARK_MASK) == MARK_CLIENT)
		e->dscp |= EVENT_FORWARDED;
}

__noinline int emit(struct __sk_buff *skb, const struct packet *p, const struct trace *t,
		    enum event_type type, enum reason reason)
{
	struct report *r;

	if (!p || !t)
		return 0;
	r = reserve_report(HOLDER_ID(p->ifindex, (__u32)p->direction), skb->len);
	if (!r)
		return 0;
	r->event.type = type;
	r->event.reason = reason;
	describe(r, skb, p, t, ct_find_here(p));
	bpf_ringbuf_submit(r, 0);
	return 0;
}

/* Reports why p would have been dropped without audit mode. */
static __always_inline void report_audited(struct __sk_buff *skb, const struct packet *p,
					   const struct trace *t)
{
	__u32 counted = t->audited;

	if (!counted)
		return;
	if (counted == REASON_PORTLESS_POLICY)
		counted = REASON_POLICY_DEFAULT_DENY;
	count(COUNTER_AUDITED(counted, (__u32)t->direction), skb->len);
	emit(skb, p, t, EVENT_AUDITED, t->audited);
}

/*
 * Packets that every interface sends by itself, and held fragments, are counted but cause
 * no event.
 */
static __always_inline bool is_noise(enum reason reason)
{
	return reason == REASON_MULTICAST || reason == REASON_NEIGHBOUR ||
	       reason == REASON_FRAGMENT_HELD;
}

/* All dropped packets leave here. Global, so verified only once. */
__noinline enum result drop(struct __sk_buff *skb, const struct packet *p, const struct trace *t,
			    enum reason reason)
{
	if (!p || !t)
		return DROP_UNREACHABLE;
	count(COUNTER_INDEX((__u32)reason, (__u32)t->direction), skb->len);
	if (!is_noise(reason))
		emit(skb, p, t, EVENT_DROP, reason);
	return DROP_REPORTED;
}

/* Drops a packet before any policy was checked. */
static __noinline enum result drop_early(struct __sk_buff *skb, const struct packet *p,
					 __u32 endpoint, enum reason reason)
{
	struct trace t = { .direction = p->direction, .endpoint = endpoint };

	return drop(skb, p, &t, reason);
}

/* Drops p, at any hook, after a step has failed. The packet itself may be half changed. */
static __noinline enum result drop_failed(struct __sk_buff *skb, const struct packet *p,
					  enum reason reason, enum direction direction)
{
	struct trace t = { .direction = direction };

	return drop(skb, p, &t, reason);
}

/* Drops a packet that no struct packet describes, so its event has no addresses. */
__noinline enum result drop_unparsed(struct __sk_buff *skb, enum reason reason,
				     enum direction direction)
{
	struct report *r;

	count(COUNTER_INDEX((__u32)reason, (__u32)direction), skb->len);
	if (is_noise(reason))
		return DROP_REPORTED;
	r = reserve_drop(HOLDER_ID(skb->ifindex, (__u32)direction), skb->len, reason);
	if (!r)
		return DROP_REPORTED;
	r->event.ifindex = skb->ifindex;
	r->event.direction = direction;
	r->event.ethertype = skb->protocol;
	bpf_ringbuf_submit(r, 0);
	return DROP_REPORTED;
}

/* Reports that the sender of p gets a refusal. p goes on to who refuses it, so it is not counted.
 */
static __noinline void report_refusal(struct __sk_buff *skb, const struct packet *p,
				      enum reason reason)
{
	struct trace t = { .direction = p->direction };

	emit(skb, p, &t, EVENT_DROP, reason);
}

/* Reports whether a refusal of p fails a client. One that closes its connection loses nothing. */
static __always_inline bool awaits_answer(const struct packet *p)
{
	return !(p->flags & PKT_RELATED) && !(p->tcp & (CT_TCP_FIN | CT_TCP_RST));
}
