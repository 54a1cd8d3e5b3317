/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Adds records to conntrack, and makes room for them (ADR 135). The first program that needs a
 * record adds it, with or without a verdict. An old record with the same key is used again in its
 * place, so a pointer to a record stays valid.
 *
 * The maps evict nothing. Within its holder's share, a record stays until the agent removes it.
 * Beyond the share, it takes a place in the ring `overflow`. When its turn comes again, it is
 * removed unless its connection is established.
 */
#pragma once

#include "track/conntrack.h"
#include "maps/maps_service.h"
#include "track/share.h"

#define OVERFLOW_TRIES 8

/* Room for what does not fit on the stack. No program runs inside another one while it uses this.
 */
struct scratch {
	struct ct_value record;
	struct nat_key outer;
	struct nat_link link;
	struct flow_key flow;
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct scratch);
} scratch SEC(".maps");

static __always_inline struct scratch *scratch_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&scratch, &zero);
}

static __always_inline struct overflow_use *overflow_use_get(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&overflow_use, &zero);
}

static __always_inline void flow_key_of(struct flow_key *key, const struct packet *p)
{
	__u32 side = ct_src_side(p);

	key->ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);
	if (key->ipv4)
		key->v4 = ct4_key_of(p, side);
	else
		ct6_key_of(&key->v6, p, side);
}

static __always_inline struct ct_value *ct_at(const struct flow_key *key)
{
	return key->ipv4 ? bpf_map_lookup_elem(&ct4, key) : bpf_map_lookup_elem(&ct6, key);
}

static __always_inline __u8 flow_protocol(const struct flow_key *key)
{
	return key->ipv4 ? key->v4.protocol : key->v6.protocol;
}

static __always_inline void link_key(struct nat_key *key, const __u8 *src, const __u8 *dst,
				     struct ports ports, __u8 protocol, bool from_client)
{
	addr_copy(key->src, src);
	addr_copy(key->dst, dst);
	key->src_port = ports.src;
	key->dst_port = ports.dst;
	key->protocol = protocol;
	key->hook = from_client ? NAT_FROM_CLIENT : NAT_IN;
}

/* Writes the key of the link for a client's packets to its service. */
static __always_inline void request_key_of(struct nat_key *key, const struct ct_value *ct,
					   __u8 protocol)
{
	link_key(key, ct->client, ct->service, (struct ports){ ct->first_port, ct->service_port },
		 protocol, ct->flags & CT_SERVICE);
}

/* Writes the key of the link for the replies to a translated source. */
static __always_inline void return_key_of(struct nat_key *key, const struct ct_value *ct,
					  __u8 protocol)
{
	bool echo = protocol == PROTO_ICMP || protocol == PROTO_ICMPV6;
	bool itself = addr_equal((const union addr *)ct->client, (const union addr *)ct->backend);

	link_key(key, ct->backend, ct->node,
		 (struct ports){ echo ? ct->node_port : ct->backend_port, ct->node_port }, protocol,
		 itself && (ct->flags & CT_SERVICE));
}

/* Removes a link, unless it leads to another record by now. */
static __always_inline void link_remove(const struct nat_key *key, const struct ct_value *ct)
{
	const struct nat_link *link = bpf_map_lookup_elem(&nat, key);
	struct overflow_use *use = overflow_use_get();

	if (use && link && ct_at(&link->flow) == ct && !bpf_map_delete_elem(&nat, key))
		__sync_fetch_and_add(&use->links, -1);
}

/* Removes the links to a record. Global, so verified only once. */
__noinline int ct_unlink(const struct ct_value *ct, __u8 protocol)
{
	struct scratch *s = scratch_get();

	if (!ct || !s)
		return 0;
	if (ct->flags & CT_REQUESTED) {
		request_key_of(&s->outer, ct, protocol);
		link_remove(&s->outer, ct);
	}
	if (ct->flags & CT_SNAT) {
		return_key_of(&s->outer, ct, protocol);
		link_remove(&s->outer, ct);
	}
	return 0;
}

/*
 * Charges the holder of a record. An established connection has a larger share. It returns false if
 * the share is used up. Global, so verified only once.
 */
__noinline bool ct_charge(const struct ct_value *ct, __u32 ipv4, bool established)
{
	const struct overflow_use *use = overflow_use_get();
	__s32 quarter;

	if (!ct || !use)
		return false;
	quarter = use->link_room >> 2;
	if (established ? (ct->flags & (CT_REQUESTED | CT_SNAT)) && use->links >= 3 * quarter :
			  use->links >= 2 * quarter)
		return false;
	return share_flow(ct_holder(ct), !ipv4, established);
}

/*
 * Gives the next place in the ring to the flow in scratch. It returns false if a live connection
 * keeps that place. Otherwise the key of the flow that had it is in scratch->link. Global, so
 * verified only once.
 */
__noinline bool overflow_take(void)
{
	struct overflow_use *use = overflow_use_get();
	struct scratch *s = scratch_get();
	struct flow_key *place;
	struct ct_value *ct;
	__u32 at;

	if (!use || !s)
		return false;
	at = __sync_fetch_and_add(&use->next, 1) % (use->length ?: 1);
	place = bpf_map_lookup_elem(&overflow, &at);
	if (!place)
		return false;
	ct = ct_at(place);
	if (ct && (ct->flags & CT_OVERFLOW) && ct_is_live(ct, flow_protocol(place))) {
		if (!ct_charge(ct, place->ipv4, true))
			return false;
		__sync_fetch_and_and(&ct->flags, ~CT_OVERFLOW);
	}
	s->link.flow = *place;
	*place = s->flow;
	return true;
}

/* Removes a record that has lost its place in the ring, unless it is within its share by now. */
static __always_inline void overflow_evict(const struct flow_key *key)
{
	const struct ct_value *ct = ct_at(key);

	if (!ct || !(ct->flags & CT_OVERFLOW))
		return;
	ct_unlink(ct, flow_protocol(key));
	if (key->ipv4)
		bpf_map_delete_elem(&ct4, key);
	else
		bpf_map_delete_elem(&ct6, key);
}

/* Returns an empty record in scratch, for a flow that p opens. */
static __always_inline struct ct_value *ct_blank(struct scratch *s, const struct packet *p,
						 __u32 flags)
{
	const struct config *cfg = config_get();
	struct ct_value *ct = &s->record;

	__builtin_memset(ct, 0, sizeof(*ct));
	ct->flags = ct_src_side(p) | CT_UNJUDGED | flags;
	if (cfg)
		ct->expires = now_seconds() + ct_lifetime(cfg, ct, p->protocol);
	return ct;
}

/*
 * Makes the record in scratch that of p's flow. old is the existing one, if any. It returns 0,
 * -EEXIST if another CPU was faster, or another error if there is no room. Global, so verified only
 * once.
 */
__noinline int ct_store(const struct packet *p, struct ct_value *old)
{
	struct scratch *s = scratch_get();
	struct judged judged;
	int tries;

	if (!p || !s)
		return -ENOSPC;
	if (old) { /* its last holder is still charged for it, until the agent counts again */
		if (old->flags & (CT_REQUESTED | CT_SNAT))
			ct_unlink(old, p->protocol);
		judged = ct_judged(&s->record);
		s->record.flags = CT_UNJUDGED | (old->flags & CT_OVERFLOW);
		WRITE_ONCE(old->flags, s->record.flags);
		*old = s->record;
		judged.flags |= old->flags & CT_OVERFLOW;
		/* The verdict comes last, for a program that reads the record meanwhile. */
		__sync_lock_test_and_set((__u64 *)&old->generation, judged_word(judged));
		return 0;
	}
	flow_key_of(&s->flow, p);
	if (!ct_charge(&s->record, s->flow.ipv4, false)) {
		for (tries = OVERFLOW_TRIES; tries && !overflow_take(); tries--)
			;
		if (tries) {
			overflow_evict(&s->link.flow);
			s->record.flags |= CT_OVERFLOW;
		} else if (!ct_charge(&s->record, s->flow.ipv4, true)) {
			return -ENOSPC;
		}
	}
	return s->flow.ipv4 ? bpf_map_update_elem(&ct4, &s->flow, &s->record, BPF_NOEXIST) :
			      bpf_map_update_elem(&ct6, &s->flow, &s->record, BPF_NOEXIST);
}

/*
 * Returns the record of p's connection, or NULL if there is no room. If there is none, it adds one
 * with these flags and without a verdict. ct is the result of ct_find().
 */
static __always_inline struct ct_value *ct_claim(const struct packet *p, struct ct_value *ct,
						 __u32 flags)
{
	struct scratch *s;

	if (ct && ct_goes_on(ct, p))
		return ct;
	s = scratch_get();
	if (!s)
		return 0;
	ct_blank(s, p, flags);
	ct_store(p, ct);
	return ct ?: ct_of(p);
}

/* Notes a flow that passes no container's hook here. */
static __noinline void ct_remember(const struct packet *p)
{
	struct ct_value *ct = ct_claim(p, ct_of(p), 0);
	__u32 src = ct_src_side(p);

	if (!ct || ct_has_container(ct))
		return;
	ct_set_judged(ct, (struct judged){ .flags = src });
	ct_follow(ct, p, src, now_seconds());
}
