/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The host's own firewall, and clients of published ports. If the host has rules that can drop
 * their packets, its network stack delivers them. A mark tells these packets from those that a
 * machine outside has sent to a container's own address.
 */
#pragma once

#include "nat/nat.h"

/*
 * Marks the translated packet p if it belongs to a published port, or replies to a container. Each
 * other mark that it can have says as much. Global, so verified only once.
 */
__noinline int admit(struct __sk_buff *skb, const struct packet *p)
{
	__u32 mark = skb->mark & MARK_MASK;
	const struct ct_value *ct;

	if (!p || (mark && mark != MARK_OUTSIDE))
		return 0;
	ct = ct_of(p);
	if (ct && (ct->set || (ct_src_side(p) != nat_client(ct) && ct_has_container(ct))))
		set_mark(skb, MARK_ADMITTED);
	return 0;
}

/*
 * Leaves a packet to the host's network stack, although its flow has begun without it. Connection
 * tracking ignores the packet, since it does not see the replies.
 */
static __always_inline enum result filter_untracked(struct __sk_buff *skb)
{
	set_mark(skb, MARK_SERVED);
	return TC_ACT_UNSPEC;
}
