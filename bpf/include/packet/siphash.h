/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * SipHash-2-4 for messages of whole 64-bit words (Aumasson and Bernstein, "SipHash: a fast
 * short-input PRF", 2012).
 */
#pragma once

#include "kernel/kernel.h"

struct siphash {
	__u64 v0, v1, v2, v3;
	__u64 length; /* in bytes */
};

static __always_inline __u64 rotate_left(__u64 x, int bits)
{
	return x << bits | x >> (64 - bits);
}

/* Runs two rounds. Global, so verified only once. */
__noinline int siphash_rounds(struct siphash *h)
{
	if (!h)
		return 0;
	for (int i = 0; i < 2; i++) {
		h->v0 += h->v1;
		h->v2 += h->v3;
		h->v1 = rotate_left(h->v1, 13) ^ h->v0;
		h->v3 = rotate_left(h->v3, 16) ^ h->v2;
		h->v0 = rotate_left(h->v0, 32) + h->v3;
		h->v2 += h->v1;
		h->v1 = rotate_left(h->v1, 17) ^ h->v2;
		h->v3 = rotate_left(h->v3, 21) ^ h->v0;
		h->v2 = rotate_left(h->v2, 32);
	}
	return 0;
}

static __always_inline struct siphash siphash_begin(__u64 k0, __u64 k1)
{
	return (struct siphash){ k0 ^ 0x736f6d6570736575, k1 ^ 0x646f72616e646f6d,
				 k0 ^ 0x6c7967656e657261, k1 ^ 0x7465646279746573, 0 };
}

static __always_inline void siphash_add(struct siphash *h, const void *words, int count)
{
	for (int i = 0; i < count; i++) {
		__u64 word = ((const __u64 *)words)[i];

		h->v3 ^= word;
		siphash_rounds(h);
		h->v0 ^= word;
		h->length += 8;
	}
}

static __always_inline __u64 siphash_end(struct siphash *h)
{
	__u64 last = h->length << 56;

	siphash_add(h, &last, 1);
	h->v2 ^= 0xff;
	siphash_rounds(h);
	siphash_rounds(h);
	return h->v0 ^ h->v1 ^ h->v2 ^ h->v3;
}
