/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Lets a program recognize a packet that it has sent to its own hook again. */
#pragma once

#include "packet/packet.h"

/* The word of cb with a packet's priority, which a redirect does not keep. */
#define AGAIN_PRIORITY 4

static __always_inline void mark_again(struct __sk_buff *skb)
{
	skb->cb[0] = skb->mark & MARK_MASK;
	skb->cb[AGAIN_PRIORITY] = 0;
	set_mark(skb, MARK_AGAIN);
}

/* Reports whether skb comes from mark_again(), and restores its mark. */
static __always_inline bool comes_again(struct __sk_buff *skb)
{
	if ((skb->mark & MARK_MASK) != MARK_AGAIN)
		return false;
	set_mark(skb, skb->cb[0] & MARK_MASK);
	return true;
}
