/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Fragments that come before the first one. Each is copied into a slot and dropped. When
 * the first fragment comes, it is sent to the hook again, followed by the copies, so that
 * all are judged in the right order. There are only a few slots. A slot lives for
 * FRAGMENT_SECONDS, and each holder can use only a share of them.
 *
 * Two CPUs can handle the first fragment and another one at the same time. The CPU with the
 * other fragment marks the slot full, and then looks for the first fragment. The CPU with
 * the first fragment makes that known, and then looks for full slots. So at least one of
 * them notices the other.
 */
#pragma once

#include "report/event.h"
#include "parse/fragment.h"
#include "peer/sender.h"

static __always_inline __u32 held_start(const struct fragment_key *key)
{
	const union addr *src = (const union addr *)key->src;
	const union addr *dst = (const union addr *)key->dst;

	return ((key->id ^ src->w[3] ^ dst->w[3]) * 0x9E3779B1U) >> 16;
}

static __always_inline bool held_is(const struct held_value *s, const struct fragment_key *key)
{
	const __u32 *a = (const __u32 *)&s->key, *b = (const __u32 *)key;
	__u32 differ = 0;

	for (int i = 0; i < (int)(sizeof(*key) / 4); i++)
		differ |= a[i] ^ b[i];
	return !differ;
}

/* Returns the flags for send_again() at the hook of a container. */
static __always_inline __u32 container_hook(const struct packet *p)
{
	return (p->direction == DIR_EGRESS) != slaves ? BPF_F_INGRESS : 0;
}

/* Sends a copy of skb to a hook of its interface: BPF_F_INGRESS, or 0 for the other one. */
static __always_inline void send_again(struct __sk_buff *skb, __u32 hook)
{
	keep_arrival(skb); /* the copy has no socket */
	bpf_clone_redirect(skb, skb->ifindex, hook);
}

/* Takes a slot if it is free. Global, so verified once and not for every slot. */
__noinline int held_take(__u32 slot, __u32 now)
{
	struct held_value *s = bpf_map_lookup_elem(&held, &slot);
	__u32 state;

	if (!s)
		return false;
	state = *(volatile __u32 *)&s->state;
	if (state == HELD_BUSY || (state == HELD_FULL && (__s32)(s->expires - now) > 0))
		return false;
	return __sync_val_compare_and_swap(&s->state, state, HELD_BUSY) == state;
}

/* Returns a free slot, which is now busy and belongs to the caller, or NULL. */
static __noinline struct held_value *held_claim(__u32 start, __u32 now)
{
	for (__u32 i = 0; i < HELD_SLOTS; i++) {
		__u32 slot = (start + i) % HELD_SLOTS;

		if (held_take(slot, now))
			return bpf_map_lookup_elem(&held, &slot);
	}
	return 0;
}

/*
 * Reports whether a frame of *length bytes fits into a slot. All versions of the verifier
 * must understand this check. So it comes directly before the call that reads or writes the
 * frame, because before Linux 6.8 the verifier forgets the limits of values on the stack.
 * And it compares one register twice, but never with 0.
 */
static __always_inline bool held_fits(__u32 *length)
{
	__u32 n = *length;

	asm volatile("" : "+r"(n));
	if (n < sizeof(struct ethernet))
		return false;
	asm volatile("" : "+r"(n));
	*length = n;
	return n <= HELD_BYTES;
}

/*
 * Holds the fragment p until the first one comes. It returns false if there is no room or
 * if the fragment is too long. Global, so verified only once.
 */
__noinline int held_store(struct __sk_buff *skb, const struct packet *p, __u32 hook)
{
	struct fragment_value waiting = {};
	struct fragment_key key;
	struct held_value *s;
	__u32 length = skb->len;
	__u32 now = now_seconds();
	bool sent = false;

	if (!p || !length || length > HELD_BYTES)
		return false;
	if (!share_held(p, now))
		return false;
	fragment_key_of(&key, p, p->fragment_id, p->protocol);
	s = held_claim(held_start(&key), now);
	if (!s)
		goto not_held;
	__builtin_memcpy(&s->key, &key, sizeof(key));
	s->length = length;
	s->expires = waiting.expires = now + FRAGMENT_SECONDS;
	if (!held_fits(&length) || bpf_skb_load_bytes(skb, 0, s->frame, length)) {
		*(volatile __u32 *)&s->state = HELD_FREE;
		goto not_held;
	}
	if (!fragment_find(&key))
		bpf_map_update_elem(&fragments, &key, &waiting, BPF_NOEXIST);
	__sync_lock_test_and_set(&s->state, HELD_FULL);

	if (!fragment_find(&key) ||
	    __sync_val_compare_and_swap(&s->state, HELD_FULL, HELD_FREE) != HELD_FULL)
		return true;
	send_again(skb, hook);
	sent = true;
not_held:
	share_held_free(p->ifindex, p->direction, now + FRAGMENT_SECONDS);
	return sent;
}

/* Does the same at the hook of a container. */
static __always_inline int held_put(struct __sk_buff *skb, const struct packet *p)
{
	return held_store(skb, p, container_hook(p));
}

/* Replaces the content of skb with that of a slot. It reports whether that worked. */
static __always_inline bool held_load(struct __sk_buff *skb, const struct held_value *s)
{
	__u32 length = s->length;

	return length > 0 && length <= HELD_BYTES && !bpf_skb_change_tail(skb, length, 0) &&
	       held_fits(&length) &&
	       !bpf_skb_store_bytes(skb, 0, s->frame, length, BPF_F_RECOMPUTE_CSUM);
}

/*
 * Sends the content of a slot if it belongs to the datagram. Global, so verified once and
 * not for every slot.
 */
__noinline int held_release_slot(struct __sk_buff *skb, const struct fragment_key *key, __u32 slot,
				 __u32 hook)
{
	struct held_value *s = bpf_map_lookup_elem(&held, &slot);

	if (!s || !key)
		return 0;
	/* Atomic, so that the slot is not read before the first fragment was made known. */
	if (__sync_fetch_and_add(&s->state, 0) != HELD_FULL || !held_is(s, key) ||
	    __sync_val_compare_and_swap(&s->state, HELD_FULL, HELD_BUSY) != HELD_FULL)
		return 0;
	if (!held_is(s, key)) { /* it belongs to another datagram now */
		__sync_lock_test_and_set(&s->state, HELD_FULL);
		return 0;
	}
	if ((__s32)(s->expires - now_seconds()) > 0 && held_load(skb, s))
		send_again(skb, hook);
	share_held_free(key->ifindex, key->direction, s->expires);
	__sync_lock_test_and_set(&s->state, HELD_FREE);
	return 0;
}

/* Sends all fragments that were held for the first fragment p. It overwrites skb. */
static __always_inline void held_send(struct __sk_buff *skb, const struct packet *p, __u32 hook)
{
	struct fragment_key key;
	__u32 start;

	/* The parser has set the protocol, but the key for IPv6 does not contain it. */
	fragment_key_of(&key, p, p->fragment_id,
			p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? p->protocol : 0);
	start = held_start(&key);
	for (__u32 i = 0; i < HELD_SLOTS; i++)
		held_release_slot(skb, &key, (start + i) % HELD_SLOTS, hook);
}

/*
 * Sends the first fragment p to its hook again, followed by all fragments that were held
 * for it. After that, skb does not contain p any more. Global, so verified only once.
 */
__noinline int held_release(struct __sk_buff *skb, const struct packet *p)
{
	if (!p)
		return 0;
	send_again(skb, container_hook(p));
	held_send(skb, p, container_hook(p));
	return 0;
}

/* Copies skb into a busy slot, and returns its number or -1. Global, so verified only once. */
__noinline int held_borrow(struct __sk_buff *skb)
{
	__u32 now = now_seconds(), length, slot;
	struct held_value *s;

	for (__u32 i = 0; i < HELD_SLOTS; i++) {
		if (!held_take(i, now))
			continue;
		slot = i;
		s = bpf_map_lookup_elem(&held, &slot);
		if (!s)
			break;
		s->length = length = skb->len;
		if (held_fits(&length) && !bpf_skb_load_bytes(skb, 0, s->frame, length))
			return slot;
		__sync_lock_test_and_set(&s->state, HELD_FREE);
		break;
	}
	return -1;
}

/*
 * Queues the fragments that were held for p at the ingress hook. p itself goes on at once, so that
 * no fragment overtakes it on the way to an egress hook, where none is held. Meanwhile it waits in
 * one of the slots that the shares leave free. If it fits none, it is queued first. It returns 0,
 * or -1 if skb does not contain p any more. Global, so verified only once.
 */
__noinline int held_follow(struct __sk_buff *skb, const struct packet *p)
{
	struct held_value *s;
	bool restored;
	__u32 slot;

	if (!p)
		return 0;
	slot = held_borrow(skb);
	s = bpf_map_lookup_elem(&held, &slot);
	if (!s)
		send_again(skb, BPF_F_INGRESS);
	held_send(skb, p, BPF_F_INGRESS);
	if (!s)
		return -1;
	restored = held_load(skb, s);
	__sync_lock_test_and_set(&s->state, HELD_FREE);
	return restored ? 0 : -1;
}
