/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * With br_netfilter, a packet passes the hook "prerouting" at the port of a bridge, before
 * uplink_in translates it. The host would track it with its old addresses, and take the replies for
 * invalid, or masquerade them. So a translated packet enters the bridge's interface once more. The
 * kernel then forgets what it has tracked, and runs that hook again.
 */
#pragma once

#include "packet/again.h"
#include "track/ipcache.h"

#define IPV6_MIN_MTU 1280

/* The interfaces that get their packets from a bridge. The map is removed with the programs. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, __u8);
} bridges SEC(".maps");

/* Reports whether netfilter may have reassembled p from IPv6 fragments, at a bridge's port. */
static __always_inline bool may_be_reassembled(const struct __sk_buff *skb, const struct packet *p)
{
	__u32 ifindex = skb->ifindex;

	return !is_mapped(&p->dst) && p->protocol != PROTO_TCP &&
	       skb->len > ETH_LEN + IPV6_MIN_MTU && bpf_map_lookup_elem(&bridges, &ifindex);
}

/* Passes the translated packet p to the host's network stack. */
static __noinline enum result track_anew(struct __sk_buff *skb, const struct packet *p)
{
	__u32 ifindex = skb->ifindex;

	/* If netfilter had tracked a fragment, it would have reassembled its datagram. */
	if (is_outside_fragment(p) || !bpf_map_lookup_elem(&bridges, &ifindex))
		return TC_ACT_UNSPEC;
	if (!may_be_reassembled(skb, p)) {
		mark_again(skb);
		return bpf_redirect(ifindex, BPF_F_INGRESS);
	}
	/*
	 * Netfilter may have reassembled p, and the kernel would also forget that it may fragment p
	 * again. So p stays as it is tracked, and a container's replies are not tracked.
	 */
	ipcache_peer(&p->dst, p->ethertype, &ifindex);
	if (ifindex && (!(skb->mark & MARK_MASK) || (skb->mark & MARK_MASK) == MARK_ADMITTED))
		set_mark(skb, MARK_SERVED);
	return TC_ACT_UNSPEC;
}
