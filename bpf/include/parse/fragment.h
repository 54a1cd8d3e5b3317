/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Only the first fragment of a datagram contains the transport header. It is parsed like
 * any packet, and the result is remembered for the other fragments. They belong to the same
 * flow and get the same verdict. A fragment that comes before the first one is held, and is
 * sent to the hook again after it.
 *
 * The key contains the interface and the hook, so a container can only affect its own
 * fragments. It also says whether they came from outside, so nobody outside can add a
 * fragment to a datagram of this node.
 */
#pragma once

#include "track/conntrack.h"
#include "maps/maps.h"
#include "packet/packet.h"
#include "track/share.h"

#define DATAGRAM_MAX 65535

/* A fragment, as its header describes it. */
struct fragment {
	__u32 id;
	__u32 offset; /* bytes */
	__u32 at;     /* offset in the packet of the first byte after the fragment's header */
	__u32 length; /* number of bytes from there */
	bool more;
	__u8 protocol; /* IPv4: of all fragments; IPv6: 0, only that of the first one counts */
};

static __always_inline void fragment_key_of(struct fragment_key *key, const struct packet *p,
					    __u32 id, __u8 protocol)
{
	__builtin_memset(key, 0, sizeof(*key));
	__builtin_memcpy(key->src, p->src.b, 16);
	__builtin_memcpy(key->dst, p->dst.b, 16);
	key->id = id;
	key->ifindex = p->ifindex;
	key->protocol = protocol;
	key->direction = p->direction;
	key->outside = p->outside;
}

/* Returns how many bytes of the transport header a first fragment must contain. */
static __always_inline __u32 l4_header(__u8 protocol)
{
	switch (protocol) {
	case PROTO_TCP:
		return TCP_LEN;
	case PROTO_SCTP:
		return SCTP_LEN;
	}
	return L4_MIN;
}

static __always_inline bool fragment_lives(const struct fragment_value *v)
{
	return v && (__s32)(v->expires - now_seconds()) > 0;
}

static __always_inline bool fragment_known(const struct fragment_value *v)
{
	return fragment_lives(v) && v->known;
}

/* Returns what the first fragment of a datagram has shown, or NULL. */
static __always_inline struct fragment_value *fragment_find(const struct fragment_key *key)
{
	struct fragment_value *v = bpf_map_lookup_elem(&fragments, key);

	if (fragment_known(v))
		return v;
	v = bpf_map_lookup_elem(&frag_overflow, key);
	return fragment_known(v) ? v : 0;
}

/* Reports whether no valid sender makes such a fragment: RFC 791, RFC 8200. */
static __always_inline bool fragment_malformed(const struct fragment *f)
{
	return !f->length || f->offset + f->length > DATAGRAM_MAX || (f->more && (f->length & 7));
}

/*
 * Charges the holder of p, a fragment from a container, until its datagram is complete. It
 * returns false if the share is used up. Only if all fragments came in order and once, the
 * datagram is certainly complete. All senders send them in this way.
 */
static __noinline bool share_partial(const struct packet *p, const struct fragment_key *key,
				     const struct fragment *f)
{
	__u32 now = now_seconds() * PARTIAL_A_SECOND, charge = 1 + f->length / 2048;
	struct partial_value *v, first = { .next = f->length, .charge = charge };
	struct shares *all = shares_get();
	struct holder *s;
	__u32 next;

	if (!all)
		return true;
	s = holder_of(all, p);
	if (partial_charge(&s->partial, now) + partial_charge(&all->partial, now) >= PARTIAL_ROOM) {
		s->refused[SHARE_FRAGMENTS]++;
		return false;
	}
	partial_add(&s->partial, now, charge);
	partial_add(&all->partial, now, charge);
	if (!f->offset) {
		bpf_map_update_elem(&partial, key, &first, BPF_ANY);
		return true;
	}
	v = bpf_map_lookup_elem(&partial, key);
	if (!v)
		return true;
	__sync_fetch_and_add(&v->charge, charge); /* first: the next one may be on another CPU */
	/* Exchanged atomically, so that the charge is returned only once. */
	next = f->more ? f->offset + f->length : PARTIAL_GAP;
	if (__sync_val_compare_and_swap(&v->next, f->offset, next) != f->offset) {
		v->next = PARTIAL_GAP;
		return true;
	}
	if (!f->more) {
		charge = READ_ONCE(v->charge);
		__sync_fetch_and_add(&s->partial, -charge);
		__sync_fetch_and_add(&all->partial, -charge);
		bpf_map_delete_elem(&partial, key);
	}
	return true;
}

/* Fills p for a fragment that is not the first one. The addresses of p must be set. */
static __noinline enum parsed fragment_later(struct packet *p, const struct fragment *f)
{
	struct fragment_key key;
	struct fragment_value *v;

	if (fragment_malformed(f))
		return refused(REASON_MALFORMED);
	/* It would overwrite the transport header: RFC 1858, RFC 3128. */
	if (f->protocol && f->offset < l4_header(f->protocol))
		return refused(REASON_FRAGMENT_TINY);
	p->fragment_id = f->id;
	p->protocol = f->protocol;
	fragment_key_of(&key, p, f->id, f->protocol);
	v = fragment_find(&key);
	if (!v)
		return PARSED_HOLD;
	if (f->offset < l4_header(v->protocol))
		return refused(REASON_FRAGMENT_TINY);
	p->protocol = v->protocol;
	p->src_port = v->src_port;
	p->dst_port = v->dst_port;
	p->policy_port = v->policy_port;
	p->icmp_type = v->icmp_type;
	p->icmp_code = v->icmp_code;
	p->flags = v->flags;
	if (p->direction == DIR_EGRESS && !share_partial(p, &key, f))
		return refused(REASON_FRAGMENT);
	return PARSED_FLOW;
}

/* Remembers p, a parsed first fragment. It returns PARSED_RELEASE if others may be held. */
static __noinline enum parsed fragment_first(const struct packet *p, const struct fragment *f)
{
	struct fragment_value v = {
		.expires = now_seconds() + FRAGMENT_SECONDS,
		.src_port = p->src_port,
		.dst_port = p->dst_port,
		.policy_port = p->policy_port,
		.protocol = p->protocol,
		.flags = p->flags & ~PKT_OPENS,
		.icmp_type = p->icmp_type,
		.icmp_code = p->icmp_code,
		.known = 1,
	};
	struct fragment_key key;
	struct fragment_value *was;
	bool waiting;

	/*
	 * An ICMP error is never that long, and it can be judged only by the packet that it
	 * quotes.
	 */
	if (p->flags & PKT_RELATED)
		return refused(REASON_FRAGMENT);
	fragment_key_of(&key, p, f->id, f->protocol);
	was = bpf_map_lookup_elem(&fragments, &key);
	if ((!was || fragment_known(was)) && p->direction == DIR_EGRESS &&
	    !share_partial(p, &key, f))
		return refused(REASON_FRAGMENT);
	if (!was) { /* another CPU may add the row of a held fragment meanwhile */
		if (share_first(p, now_seconds())) {
			if (!bpf_map_update_elem(&fragments, &key, &v, BPF_NOEXIST))
				return PARSED_FLOW;
		} else if (bpf_map_update_elem(&frag_overflow, &key, &v, BPF_ANY)) {
			return refused(REASON_FRAGMENT);
		} else if (!bpf_map_lookup_elem(&fragments, &key)) {
			return PARSED_FLOW;
		}
	}
	waiting = !fragment_known(was); /* held_store() leaves an expired row as it is */
	if (bpf_map_update_elem(&fragments, &key, &v, BPF_ANY))
		return refused(REASON_FRAGMENT);
	return waiting ? PARSED_RELEASE : PARSED_FLOW;
}
