/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Fragments that enter the node before the first one of their datagram. Without its ports they
 * cannot be translated, so those that may belong to a service are held. That delays no datagram of
 * the host, which needs the first fragment too. If there is no room, they go on as they are.
 */
#pragma once

#include "parse/held.h"

/* Reports whether the later fragment p has a protocol that services have. */
static __always_inline bool may_have_ports(struct __sk_buff *skb, const struct packet *p)
{
	__u8 protocol = p->protocol;

	/* Packets with another extension header than this one cannot be translated. */
	if (p->ethertype == bpf_htons(ETHERTYPE_IPV6) &&
	    (bpf_skb_load_bytes(skb, ip_offset(p) + 6, &protocol, 1) ||
	     protocol != PROTO_FRAGMENT ||
	     bpf_skb_load_bytes(skb, ip_offset(p) + IPV6_LEN, &protocol, 1)))
		return false;
	return protocol == PROTO_UDP || protocol == PROTO_TCP || protocol == PROTO_SCTP;
}

/*
 * Holds p after PARSED_HOLD, or sends those that were held for it after PARSED_RELEASE. It returns
 * RESULT_CONTINUE if p goes on.
 */
static __always_inline enum result order_fragments(struct __sk_buff *skb, const struct packet *p,
						   enum parsed parsed)
{
	if (parsed == PARSED_RELEASE && held_follow(skb, p))
		return drop_unparsed(skb, REASON_FRAGMENT_HELD, DIR_INGRESS);
	if (parsed == PARSED_HOLD && may_have_ports(skb, p) && held_store(skb, p, BPF_F_INGRESS))
		return drop_early(skb, p, 0, REASON_FRAGMENT_HELD);
	return RESULT_CONTINUE;
}
