/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Counts the packets and bytes of the connections of containers (ADR 169). A record has no room for
 * that, so it has the index of a meter. The meter also describes the connection, so the agent needs
 * nothing else to record it. The agent frees the meters of ended connections, and those of idle
 * ones if few are left. Such a connection takes another meter with its next packet.
 *
 * The counters are not atomic, because a locked instruction costs more than all the rest. If two
 * CPUs count for the same side at the same moment, one packet may be missing.
 */
#pragma once

#include "maps/abi_meter.h"
#include "report/event.h"
#include "report/stall.h"

#define METER_TRIES 8

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct meter);
} meters SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct meter_use);
} meter_use SEC(".maps");

/* Any record wakes the agent. It has the size of the largest page. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} meter_wake SEC(".maps");

static __always_inline struct meter_use *meter_use_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&meter_use, &zero);
}

/*
 * Returns the owner for the connection of p, in both directions. A record may have the index of a
 * meter that another connection has got since.
 */
static __always_inline __u64 meter_owner(const struct packet *p)
{
	return (__u64)(p->src.w[3] + p->dst.w[3]) << 32 | (p->src_port + p->dst_port) << 8 |
	       METER_OWNED;
}

/* Returns the meter whose index a record has, whoever owns it, or NULL. */
static __always_inline struct meter *meter_of(const struct ct_value *ct)
{
	__u32 index = ct->meter;

	return bpf_map_lookup_elem(&meters, &index);
}

static __always_inline void meter_add(struct meter *m, const struct __sk_buff *skb, __u32 src)
{
	struct amount *sent = &m->sent[src & 1];

	sent->packets++;
	sent->bytes += skb->len - ETH_LEN;
}

/* Wakes the agent if it has asked for that. Call it after an atomic change of a meter's owner. */
static __always_inline void meter_wake_agent(struct meter_use *use)
{
	void *record;

	if (READ_ONCE(use->used) < READ_ONCE(use->wake_at) ||
	    __sync_lock_test_and_set(&use->wake_at, METER_NEVER_WAKE) == METER_NEVER_WAKE)
		return;
	record = bpf_ringbuf_reserve(&meter_wake, sizeof(__u64), 0);
	if (record)
		bpf_ringbuf_submit(record, 0);
}

/*
 * Gives a record an empty meter, which is METER_TAKEN. It returns NULL if its holder has as many as
 * are free, as in share.h. Meters are freed in any order, so it tries random ones.
 */
static __always_inline struct meter *meter_take(struct meter_use *use, struct ct_value *ct)
{
	__u32 holder = ct_holder(ct), index;
	__s32 *held = &use->held[holder % HOLDER_SLOTS];

	for (int i = 0; i < METER_TRIES && *held < (__s32)use->length - 1 - use->used; i++) {
		struct meter *m;

		index = 1 + ((__u64)bpf_get_prandom_u32() * (use->length - 1) >> 32);
		m = bpf_map_lookup_elem(&meters, &index);
		if (!m || __sync_val_compare_and_swap(&m->owner, METER_FREE, METER_TAKEN))
			continue;
		__sync_fetch_and_add(held, 1);
		__sync_fetch_and_add(&use->used, 1);
		m->holder = holder;
		m->client = ct->flags & CT_ORIGIN;
		ct->meter = index;
		return m;
	}
	use->missed++;
	return 0;
}

/* Lets the packets of p's connection and the agent use a meter that meter_take() has returned. */
static __always_inline void meter_start(struct meter_use *use, struct meter *m,
					const struct packet *p)
{
	__sync_lock_test_and_set(&m->owner, meter_owner(p));
	meter_wake_agent(use);
}

/*
 * Counts p, which has just opened a flow with the verdict in t. Global, so verified only once.
 */
__noinline int meter_opening(struct __sk_buff *skb, const struct packet *p, const struct trace *t)
{
	struct meter_use *use = meter_use_get();
	struct ct_value *ct;
	struct meter *m;

	if (!p || !t || !use)
		return 0;
	ct = ct_find_here(p);
	m = ct ? meter_take(use, ct) : 0;
	if (!m)
		return 0;
	m->opening.event.type = t->audited ? EVENT_AUDITED : EVENT_NEW_FLOW;
	m->opening.event.reason = t->audited;
	describe(&m->opening, skb, p, t, ct);
	meter_add(m, skb, ct_src_side(p));
	meter_start(use, m, p);
	return 0;
}

/* Describes an open connection in an empty r, by its record and a packet. It leaves out the peers.
 */
static __always_inline void describe_open(struct report *r, struct __sk_buff *skb,
					  const struct packet *p, const struct ct_value *ct,
					  __u32 src)
{
	__u32 client = ct->flags & CT_ORIGIN;
	struct event *e = &r->event;

	addr_copy(e->src, src == client ? &p->src : &p->dst);
	addr_copy(e->dst, src == client ? &p->dst : &p->src);
	if (ct->flags & CT_FORWARDED)
		addr_copy(e->src, ct->service);
	e->src_port = src == client ? p->src_port : p->dst_port;
	e->dst_port = src == client ? p->dst_port : p->src_port;
	if (is_icmp(p)) {
		e->src_port = echo_request(p);
		e->dst_port = 0;
	}
	e->time_ns = bpf_ktime_get_boot_ns();
	e->row = ct->row;
	e->ifindex = ct_holder(ct) >> 1;
	e->type = EVENT_NEW_FLOW;
	e->direction = ct->side[client ^ 1].ifindex ? DIR_INGRESS : DIR_EGRESS;
	e->protocol = p->protocol;
	e->ethertype = p->ethertype;
	if (ct_has_dialled(ct))
		dialled_by_record(&r->dialled, ct);
	else if (src == client)
		dialled_by_socket(&r->dialled, skb, p);
}

/* Gives the open connection of p a meter, and returns it, or NULL. */
static __always_inline struct meter *meter_resume(struct __sk_buff *skb, const struct packet *p,
						  struct ct_value *ct, __u32 src)
{
	struct meter_use *use = meter_use_get();
	struct meter *m = meter_of(ct);
	__u64 owner = meter_owner(p), was;

	if (!use)
		return 0;
	was = m ? READ_ONCE(m->owner) : METER_FREE;
	if (m && was == (owner | METER_ASLEEP)) {
		was = __sync_val_compare_and_swap(&m->owner, was, owner);
		meter_wake_agent(use);
	}
	if ((was & ~METER_ASLEEP) == owner)
		return m;
	m = meter_take(use, ct);
	if (!m)
		return 0;
	describe_open(&m->opening, skb, p, ct, src);
	m->closed[0] = m->closed[1] = ct_ended(ct);
	meter_start(use, m, p);
	return m;
}

/* Does the work of meter_packet() in all but the usual case. Global, so verified only once. */
__noinline int meter_slowly(struct __sk_buff *skb, const struct packet *p, struct ct_value *ct,
			    __u32 src)
{
	struct meter *m;

	if (!p || !ct || (p->flags & PKT_RELATED)) /* an ICMP error is no reply */
		return 0;
	src &= 1;
	m = meter_resume(skb, p, ct, src);
	if (!m)
		return 0;
	meter_add(m, skb, src);
	if (p->tcp & (CT_TCP_FIN | CT_TCP_RST))
		m->closed[src] = true;
	if (p->tcp & CT_TCP_RST)
		m->closed[src ^ 1] = true;
	if (p->flags & PKT_NUMBERED)
		watch_stall(m, p, ct, src);
	return 0;
}

/*
 * Counts an allowed packet from a side of ct. p must have the addresses of the record's key, and ct
 * must not have seen p yet.
 */
static __always_inline void meter_packet(struct __sk_buff *skb, const struct packet *p,
					 struct ct_value *ct, __u32 src)
{
	struct meter *m = meter_of(ct);

	if (m && m->owner == meter_owner(p) &&
	    (p->tcp ? is_plain_segment(m, p, ct, src) : !(p->flags & PKT_RELATED)))
		meter_add(m, skb, src);
	else
		meter_slowly(skb, p, ct, src);
}

/*
 * Reports whether the hook of a container counts p, from a side of ct. A packet between two
 * containers may pass the hooks of both, and counts at the first one.
 */
static __always_inline bool counts_here(const struct packet *p, const struct ct_value *ct,
					__u32 src)
{
	return p->direction == DIR_EGRESS || !ct->side[src & 1].ifindex ||
	       (ct->flags & (CT_HIDDEN | CT_PROXY));
}
