/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * This file computes the verdict of an endpoint's policy in one direction. (scope, peer)
 * gives the class of the peer. (table, class, protocol, port prefix) gives a row. It
 * searches three classes: the one of the peer in the class map, if there is one, its base
 * class, and CLASS_ANY. If one of the rows denies, the packet is denied. Otherwise it is
 * allowed if one allows. If there is no row, the default of the direction applies.
 */
#pragma once

#include "track/conntrack.h"
#include "report/event.h"
#include "track/ipcache.h"
#include "policy/portless.h"
#include "peer/sender.h"

/* Returns the class of a peer without a row in the class map. */
static __always_inline __u64 base_class(__u64 peer, __be16 ethertype)
{
	__u32 identity = (__u32)peer;

	if ((peer & PEER_CIDR) || identity == ID_WORLD || identity == ID_WORLD_IPV4 ||
	    identity == ID_WORLD_IPV6)
		return ethertype == bpf_htons(ETHERTYPE_IPV4) ? ID_WORLD_IPV4 : ID_WORLD_IPV6;
	if (identity >= ID_FIRST_REMOTE)
		return ID_OTHER_CLUSTER;
	if (identity >= ID_FIRST_DYNAMIC)
		return CLASS_POD;
	/* An unknown reserved number matches only the rows for everyone. */
	return identity < CLASS_POD ? identity : CLASS_ANY;
}

/*
 * Returns the base class of a class. A class that does not come from the class map is its
 * own base class.
 */
static __always_inline __u64 base_of(__u64 class)
{
	return class & CLASS_OWN ? class >> CLASS_BASE_SHIFT & CLASS_BASE_MASK : class;
}

static __always_inline __u64 class_of(__u64 scope, __u64 peer, __be16 ethertype)
{
	struct class_key key = { .scope = scope, .peer = peer };
	struct class_value *v = bpf_map_lookup_elem(&classes, &key);

	return v ? v->class : base_class(peer, ethertype);
}

/* Adds a row to the ones that t has seen. */
static __always_inline int note(const struct policy_value *v, struct trace *t)
{
	if (v->flags & POLICY_OVERRIDES) {
		__u32 audited = v->flags & POLICY_AUDITED;

		if (audited && (t->flags & (TRACE_NAMED | TRACE_AUDITED)) == TRACE_NAMED)
			return 0; /* another name allows it without audit mode */
		if (!(t->flags & TRACE_NAMED) || (!audited && (t->flags & TRACE_AUDITED))) {
			t->verdict = VERDICT_NONE;
			t->flags &= ~(TRACE_AUDITED | TRACE_DNS | TRACE_L7 | TRACE_PLAIN);
			t->flags |= TRACE_NAMED;
		}
	}
	if (v->verdict == VERDICT_DENY) {
		t->row = v->row;
		t->verdict = VERDICT_DENY;
		return 0;
	}
	if ((v->flags & POLICY_AUDITED) && !(t->flags & TRACE_AUDITED)) {
		t->row = v->row;
		t->flags |= TRACE_AUDITED;
	}
	if (v->verdict != VERDICT_ALLOW)
		return 0;
	if (v->flags & POLICY_DNS)
		t->flags |= TRACE_DNS;
	if (v->flags & POLICY_L7)
		t->flags |= TRACE_L7;
	if (v->flags & POLICY_PLAIN)
		t->flags |= TRACE_PLAIN;
	if (t->verdict == VERDICT_NONE && !(t->flags & TRACE_AUDITED))
		t->row = v->row;
	t->verdict = VERDICT_ALLOW;
	return 0;
}

/*
 * Finds the row with the longest port prefix, or else the one for protocol 0, and adds it
 * to t. table_class contains table and class. lens says which lengths exist. Global,
 * so verified only once. It uses a copy of the key: before Linux 6.2, the memory of a
 * global function's argument cannot be a key.
 */
__noinline int probe(const struct policy_key *table_class, __u32 lens, const struct packet *p,
		     __be16 port, struct trace *t)
{
	struct policy_key key = {};
	struct policy_value *v;

	if (!table_class || !p || !t || !lens)
		return 0;
	key.table = table_class->table;
	key.class = table_class->class;
	key.protocol = p->protocol;
	for (int bits = 16; bits >= 0; bits--) {
		if (!(lens & (1U << bits)))
			continue;
		key.port = port & bpf_htons((__u16)(0xffff0000U >> bits));
		key.port_bits = bits;
		v = bpf_map_lookup_elem(&policy, &key);
		if (v)
			return note(v, t);
	}
	if (!(lens & LENS_ALL_PROTOCOLS))
		return 0;
	key.port = 0;
	key.port_bits = 0;
	key.protocol = 0;
	v = bpf_map_lookup_elem(&policy, &key);
	return v ? note(v, t) : 0;
}

/*
 * Returns 0 or the reason to drop, without the endpoint's audit mode. It sets row, table,
 * verdict, TRACE_AUDITED and TRACE_DNS in t, and may add TRACE_L7. Global, so verified only
 * once.
 */
__noinline enum reason decide(const struct policy_ref *ref, __u64 peer, const struct packet *p,
			      __be16 port, struct trace *t)
{
	struct policy_key key = {};

	if (!ref || !p || !t)
		return REASON_POLICY_DEFAULT_DENY;
	key.table = ref->table;
	t->table = ref->table;
	t->row = 0;
	t->audited = 0;
	t->verdict = VERDICT_NONE;
	t->flags &= ~(TRACE_DNS | TRACE_AUDITED);
	if (ref->class_lens | ref->base_lens) {
		key.class = class_of(ref->scope, peer, p->ethertype);
		if (key.class & CLASS_OWN)
			probe(&key, ref->class_lens, p, port, t);
		key.class = base_of(key.class);
		if (t->verdict != VERDICT_DENY && key.class != CLASS_ANY)
			probe(&key, ref->base_lens, p, port, t);
	}
	if (t->verdict != VERDICT_DENY) {
		key.class = CLASS_ANY;
		probe(&key, ref->any_lens, p, port, t);
	}
	if (t->flags & TRACE_PLAIN)
		t->flags &= ~(TRACE_L7 | TRACE_PLAIN);
	if (t->verdict == VERDICT_DENY)
		return REASON_POLICY_DENIED;
	if (t->verdict == VERDICT_ALLOW)
		return 0;
	return ref->flags & POLICY_ENFORCED ? REASON_POLICY_DEFAULT_DENY : 0;
}

/*
 * Continues decide(): it searches the rows for the DNS names with which endpoint t->endpoint
 * knows the address in the world. If one allows, it returns 0 and sets the same as decide().
 * If what is known was replaced meanwhile (see endpoint_is()), it returns REASON_STALE.
 * by_class is 0, or the peer's class under POLICY_NAMES_BY_CLASS. Global, so verified only
 * once.
 */
__noinline enum reason decide_by_name(const struct policy_ref *ref, __u64 by_class,
				      const struct packet *p, __be16 port, struct trace *t)
{
	struct fqdn_key name = {};
	struct policy_key key = {};
	struct fqdn_value *v;

	if (!ref || !p || !t)
		return REASON_POLICY_DEFAULT_DENY;
	name.endpoint = t->endpoint;
	__builtin_memcpy(name.addr, t->flags & TRACE_BACKWARD ? p->src.b : p->dst.b, 16);
	v = bpf_map_lookup_elem(&fqdn, &name);
	if (!v)
		return REASON_POLICY_DEFAULT_DENY;
	key.table = ref->table;
	for (int i = 0; i < FQDN_PAIRS; i++) {
		key.class = v->class[i];
		if (!key.class)
			continue;
		if (!(t->flags & TRACE_AGAIN) && (__s32)(v->expires[i] - now_seconds()) <= 0)
			continue;
		key.class ^= by_class;
		probe(&key, ref->class_lens, p, port, t);
	}
	if (bpf_map_lookup_elem(&fqdn, &name) != v)
		return REASON_STALE;
	if (t->flags & TRACE_PLAIN)
		t->flags &= ~(TRACE_L7 | TRACE_PLAIN);
	if (by_class)
		return t->flags & TRACE_NAMED ? 0 : REASON_POLICY_DEFAULT_DENY;
	return t->verdict == VERDICT_ALLOW ? 0 : REASON_POLICY_DEFAULT_DENY;
}

/*
 * Applies audit mode to the verdict. It returns 0 if the packet passes because of audit
 * mode. Then t contains the reason and the row for which it would be dropped.
 */
static __always_inline enum reason audit(const struct policy_ref *ref, struct trace *t,
					 enum reason reason)
{
	if (reason == REASON_POLICY_DEFAULT_DENY)
		t->row = 0;
	if (reason && (reason == REASON_STALE || !(ref->flags & POLICY_AUDIT)))
		return reason;
	if (reason) {
		t->audited = reason;
	} else if (t->flags & TRACE_AUDITED) {
		t->audited = REASON_POLICY_DENIED;
	} else if (t->verdict == VERDICT_NONE && (ref->flags & POLICY_AUDIT_DEFAULT)) {
		t->audited = REASON_POLICY_DEFAULT_DENY;
	}
	return 0;
}

/* Reports whether a row for DNS names could change what decide() has found. */
static __always_inline bool names_matter(const struct policy_ref *ref, const struct trace *t)
{
	if (t->verdict == VERDICT_NONE && (ref->flags & (POLICY_ENFORCED | POLICY_AUDIT_DEFAULT)))
		return true;
	return (ref->flags & POLICY_NAMES_BY_CLASS) &&
	       (t->verdict == VERDICT_DENY || (t->flags & (TRACE_AUDITED | TRACE_L7)));
}

/*
 * Returns the verdict of an endpoint's egress policy, with the results of decide() and
 * audit().
 */
static __always_inline enum reason decide_egress(const struct policy_ref *ref, __u64 peer,
						 const struct packet *p, __be16 port,
						 struct trace *t)
{
	enum reason reason = decide(ref, peer, p, port, t);
	enum reason named;
	__u64 base = base_class(peer, p->ethertype);

	if ((ref->flags & POLICY_FQDN) && (base == ID_WORLD_IPV4 || base == ID_WORLD_IPV6) &&
	    names_matter(ref, t)) {
		__u64 by_class = 0;

		if (ref->flags & POLICY_NAMES_BY_CLASS)
			by_class = class_of(ref->scope, peer, p->ethertype);
		named = decide_by_name(ref, by_class, p, port, t);
		if (!named)
			t->flags |= TRACE_NAMED;
		if (!named || named == REASON_STALE)
			reason = named;
	}
	return audit(ref, t, reason);
}

/*
 * Does the same for ingress policy, after the egress policy of from, which can be NULL. If
 * audit mode let the packet pass there, t keeps that result, unless the packet is dropped
 * here.
 */
static __always_inline enum reason decide_ingress(const struct endpoint_value *to,
						  const struct endpoint_value *from, __u64 peer,
						  const struct packet *p, __be16 port,
						  struct trace *t)
{
	__u64 row = t->row;
	__u8 audited = t->audited;
	enum reason reason;

	t->direction = DIR_INGRESS;
	t->endpoint = to->id;
	reason = audit(&to->ingress, t, decide(&to->ingress, peer, p, port, t));
	if (reason || !audited || !from)
		return reason;
	t->row = row;
	t->table = from->egress.table;
	t->endpoint = from->id;
	t->direction = DIR_EGRESS;
	t->audited = audited;
	return 0;
}

/* Returns the verdict for a peer that the rules allow, but that might be one that they deny. */
static __always_inline enum reason refuse_unknown(const struct policy_ref *ref, struct trace *t)
{
	if (t->audited && (ref->flags & POLICY_AUDIT))
		return 0;
	t->row = t->audited = 0; /* a single policy in audit mode opens nothing */
	return audit(ref, t,
		     t->direction == DIR_EGRESS ? REASON_DESTINATION_UNKNOWN :
						  REASON_CLIENT_UNKNOWN);
}

/* Reports whether the rules keep out a range of p's family. */
static __always_inline bool excludes_range(const struct policy_ref *ref, const struct packet *p)
{
	bool ipv4 = p->ethertype == bpf_htons(ETHERTYPE_IPV4);

	return ref->flags & (ipv4 ? POLICY_EXCLUDES_IPV4 : POLICY_EXCLUDES_IPV6);
}

/*
 * Returns the verdict for a client outside whose address was lost, and which the rules allow as
 * part of the world. It might be in a range that they keep out.
 */
static __always_inline enum reason decide_unknown(const struct policy_ref *ref,
						  const struct packet *p, struct trace *t)
{
	return excludes_range(ref, p) ? refuse_unknown(ref, t) : 0;
}

/*
 * Reports whether a peer is a container that this node does not know, or not yet, and the rules
 * keep out some containers.
 */
static __always_inline bool may_be_excluded(const struct policy_ref *ref, __u64 peer)
{
	return (ref->flags & POLICY_EXCLUDES_PODS) && is_reserved(peer, ID_UNMANAGED);
}

/* A container of this cluster that no selector matches: no ingress row has this number. */
#define PEER_SOME_POD (1ULL << 32 | ID_FIRST_DYNAMIC)

/*
 * Reports whether the rules might deny p, or some of its requests, if a container had sent it
 * (CT_UNSURE in doubt), or a client outside (CT_RELAYED). It overwrites the results of decide()
 * in t.
 */
static __always_inline bool may_deny(const struct policy_ref *ref, const struct packet *p,
				     __be16 port, struct trace *t, __u32 doubt)
{
	__u8 flags = t->flags;
	bool may = false;

	if (doubt & CT_UNSURE)
		may = (ref->flags & POLICY_EXCLUDES_PODS) ||
		      decide(ref, PEER_SOME_POD, p, port, t) || (t->flags & TRACE_L7);
	if (!may && (doubt & CT_RELAYED))
		may = excludes_range(ref, p) || decide(ref, world_peer(p->ethertype), p, port, t) ||
		      (t->flags & TRACE_L7);
	t->flags = flags;
	return may;
}

/* Ingress rules ignore the named ports of the peer. But they tell other nodes apart. */
static __always_inline __u64 ingress_peer(__u64 peer)
{
	return (peer & PEER_CIDR) || is_remote_node(peer) ? peer : (__u32)peer;
}

/* What is known about a packet that must be judged. */
struct admission {
	struct trace t;
	struct ct_side other; /* the other side; ifindex 0: not local */
	struct judged judged; /* generation of the rows; flags of the flow's entry */
	__u32 sender;	      /* who opened the flow: the result of find_sender() */
};

/*
 * Finds the peer on the other side of p's flow. forward has the same meaning as for
 * judge(). It sets the peer in a->t, CT_HOME and CT_HIDDEN, and for a local endpoint
 * a->other.ifindex, which find_sender() has set if the address hides it. It returns 0 or the reason
 * to drop. It is not inline, because judge() needs the stack.
 */
static __noinline enum reason find_far(const struct packet *p, bool forward, struct admission *a)
{
	bool egress = p->direction == DIR_EGRESS;
	__u32 ifindex;
	__u64 peer = ipcache_peer(egress ? &p->dst : &p->src, p->ethertype, &ifindex);

	a->judged.flags &= ~(CT_HOME | CT_HIDDEN);
	if ((a->judged.flags & CT_UNLISTED) && is_foreign(peer))
		peer = ID_HOST;
	if (!is_remote_node(peer))
		a->judged.flags &= ~(CT_UNSURE | CT_RELAYED);
	/*
	 * No network forwards such an address, but with route_localnet, which kube-proxy sets,
	 * the host would accept it.
	 */
	if (egress && forward && p->ethertype == bpf_htons(ETHERTYPE_IPV4) && p->dst.b[12] == 127)
		return REASON_MALFORMED;
	if ((a->sender == ID_WORLD || a->sender == SENDER_NODE || a->sender == SENDER_CLIENT) &&
	    ifindex)
		return REASON_SPOOFED_ADDRESS;
	if (a->sender == SENDER_CLIENT) {
		peer = origin_peer(p, &ifindex);
		a->judged.flags |= CT_HIDDEN;
	} else if (a->sender == ID_WORLD && is_host(peer)) {
		peer = world_peer(p->ethertype);
		a->judged.flags |= CT_HIDDEN;
	} else if (a->sender == SENDER_NODE) {
		/* The host has translated its address, so the sender is in the cluster. */
		if (is_host(peer)) {
			peer = ID_UNMANAGED;
			a->judged.flags |= CT_HIDDEN;
		}
	} else if (a->sender && a->sender != ID_WORLD) {
		peer = a->sender;
		ifindex = endpoint_find(a->other.ifindex) ? a->other.ifindex : 0;
		a->other.by_host = !!ifindex; /* the host must translate the replies */
		a->judged.flags |= CT_HIDDEN;
	}
	/*
	 * A reply from the host may come from outside, because the host translates addresses.
	 */
	if (ifindex || (is_host(peer) && forward != egress))
		a->judged.flags |= CT_HOME;
	a->other.ifindex = ifindex;
	if (egress)
		a->t.dst_peer = peer;
	else
		a->t.src_peer = peer;
	return 0;
}

/* Reports whether the opener of p's flow is outside, and its address was lost. */
static __always_inline bool is_unknown(const struct packet *p, const struct admission *a)
{
	if (a->sender == SENDER_CLIENT)
		return !origin_find(p);
	return a->sender == ID_WORLD && (a->judged.flags & CT_HIDDEN);
}

/*
 * Continues judge_rows() for a protocol without ports. far may be NULL. Global, so verified only
 * once.
 */
__noinline enum reason judge_portless(const struct packet *p, const struct endpoint_value *own,
				      const struct endpoint_value *far, bool own_opened,
				      struct admission *a)
{
	enum reason reason;
	bool by_host;

	if (!p || !own || !a)
		return REASON_UNKNOWN_PROTOCOL;
	reason = decide_portless(own, own_opened ? DIR_EGRESS : DIR_INGRESS, &a->t);
	if (reason)
		return reason;
	if (far)
		return decide_portless(far, own_opened ? DIR_INGRESS : DIR_EGRESS, &a->t);
	by_host =
		!own_opened && is_host(p->direction == DIR_EGRESS ? a->t.dst_peer : a->t.src_peer);
	return endangers_node(p, a->judged.flags & CT_UNLISTED, by_host) ? REASON_PORTLESS_NODE : 0;
}

/*
 * judge() without its last check. far is the endpoint row of the other side; NULL: not
 * local.
 */
static __always_inline enum reason judge_rows(const struct packet *p,
					      const struct endpoint_value *own, bool forward,
					      struct admission *a,
					      const struct endpoint_value **far)
{
	struct trace *t = &a->t;
	struct ct_side *other = &a->other;
	bool egress = p->direction == DIR_EGRESS;
	__u64 own_peer, far_peer;
	__u32 ifindex;
	__be16 port;
	enum reason reason;
	bool unsure;

	if (!forward)
		t->flags |= TRACE_BACKWARD;
	if (egress)
		t->src_peer = own->identity;
	else
		t->dst_peer = own->identity;
	reason = find_far(p, forward, a);
	if (reason)
		return reason;
	if (addr_equal(&p->src, &p->dst)) {
		other->ifindex = p->ifindex;
		__builtin_memcpy(other->mac, own->mac, sizeof(other->mac));
		return 0;
	}
	far_peer = egress ? t->dst_peer : t->src_peer;
	other->by_host |= own->flags & ENDPOINT_ADOPTED;
	if (other->ifindex) {
		*far = endpoint_find(other->ifindex);
		if (!*far)
			return REASON_NO_ENDPOINT;
		__builtin_memcpy(other->mac, (*far)->mac, sizeof(other->mac));
		other->by_host |= (*far)->flags & ENDPOINT_ADOPTED;
	}
	/*
	 * An adopted endpoint may be released while its flows continue. Then its interface is
	 * unknown.
	 */
	if (other->by_host)
		a->judged.flags &= ~CT_HOME;
	if (is_portless(p->protocol))
		return judge_portless(p, own, *far, forward == egress, a);
	port = forward ? p->policy_port : is_icmp(p) ? echo_request(p) : p->src_port;

	if (forward == egress) { /* own has opened the flow */
		t->direction = DIR_EGRESS;
		t->endpoint = own->id;
		reason = decide_egress(&own->egress, far_peer, p, port, t);
		if (!reason && may_be_excluded(&own->egress, far_peer))
			return refuse_unknown(&own->egress, t);
		if (reason || !*far || (t->flags & TRACE_DNS))
			return reason;
		return decide_ingress(*far, own, own->identity, p, port, t);
	}
	if (*far) {
		t->direction = DIR_EGRESS;
		t->endpoint = (*far)->id;
		own_peer = ipcache_peer(egress ? &p->src : &p->dst, p->ethertype, &ifindex);
		reason = decide_egress(&(*far)->egress, own_peer, p, port, t);
		if (reason)
			return reason;
		/* A proxy finds a client's egress rules by its address. */
		if (t->flags & (a->judged.flags & CT_HIDDEN ? TRACE_DNS | TRACE_L7 : TRACE_DNS))
			t->flags |= TRACE_AROUND;
	}
	if (a->judged.flags & (CT_UNSURE | CT_RELAYED))
		unsure = may_deny(&own->ingress, p, port, t, a->judged.flags);
	else
		unsure = may_be_excluded(&own->ingress, far_peer);
	reason = decide_ingress(own, *far, ingress_peer(far_peer), p, port, t);
	if (!reason && unsure)
		return refuse_unknown(&own->ingress, t);
	return !reason && is_unknown(p, a) ? decide_unknown(&own->ingress, p, t) : reason;
}

/*
 * Judges the flow of p in the direction in which it was opened. forward says that p goes in
 * this direction. First the egress policy of the opener applies, if that is local, and then
 * the ingress policy of the other side, if that is local. own is the endpoint of this
 * hook's interface. It must be read after a->judged.generation. judge() sets a->t, and
 * a->other to the other side, or to zero if that is not local. It returns 0, the reason to
 * drop, or REASON_STALE. The last one means that a row of the two endpoints was replaced
 * meanwhile. Then the caller must start again and read own again. It is not enough that the
 * right row is there again, because another one could have been there in between. But no
 * row is written twice without a new generation.
 *
 * If the opener's egress policy allows the flow only through the DNS proxy, it sets
 * TRACE_DNS if own is the opener (then the proxy is the other side), or else TRACE_AROUND.
 * If the policy of one side allows it only through the proxy for requests, it sets
 * TRACE_L7. Global, so verified only once.
 */
__noinline enum reason judge(const struct packet *p, const struct endpoint_value *own, bool forward,
			     struct admission *a)
{
	const struct endpoint_value *far = 0;
	enum reason reason;

	if (!p || !own || !a)
		return REASON_POLICY_DEFAULT_DENY;
	reason = judge_rows(p, own, forward, a, &far);
	if (generation_sum_acquire(p) != a->judged.generation || !endpoint_is(own, p->ifindex) ||
	    (far && !endpoint_is(far, a->other.ifindex)))
		return REASON_STALE;
	/* The sum lacks the address of a hidden client here, so each of its packets is judged. */
	if (far && (a->judged.flags & CT_HIDDEN))
		a->judged.generation--;
	if (a->t.flags & (TRACE_DNS | TRACE_L7))
		a->other = (struct ct_side){};
	return reason;
}
