/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * A packet that leaves through a macvlan or a VLAN also passes the egress hook of the interface
 * below. Only the first hook handles it, and leaves a note in the packet's control block.
 *
 * Linux clears that word whenever it receives or encapsulates an IP packet, so the packets of a
 * tunnel are judged as packets of their own. Its own fields there never have this value. A note
 * from another namespace can cross a veth pair, so each ingress hook removes it.
 */
#pragma once

#include "packet/result.h"

#define STACKED_WORD 2
#define STACKED_NOTE 0xd7a5c3e9U

static __always_inline bool has_left_above(const struct __sk_buff *skb)
{
	return skb->cb[STACKED_WORD] == STACKED_NOTE;
}

/* Returns result. If the packet goes on, it gets the note. */
static __always_inline enum result note_leaving(struct __sk_buff *skb, enum result result)
{
	if (result == TC_ACT_UNSPEC)
		skb->cb[STACKED_WORD] = STACKED_NOTE;
	return result;
}

static __always_inline void forget_leaving(struct __sk_buff *skb)
{
	skb->cb[STACKED_WORD] = 0;
}
