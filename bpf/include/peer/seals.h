/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The map `seals` says which packets between nodes may not use the network in clear text. */
#pragma once

#include "peer/overlay.h"

#define SEAL_PORTS 16

/* The key is an address of a node, or a range of containers. */
struct seal {
	union addr end; /* the node's address for the tunnel */
	struct {
		__be16 port;
		__u8 protocol;
		__u8 pad;
	} exempt[SEAL_PORTS]; /* the node's ports that stay in clear text; 0 ends the list */
	__u32 flags;	      /* SEAL_* */
	__u32 until;	      /* only for the agent */
};

#define SEAL_HERE (1U << 0)	  /* it belongs to this node */
#define SEAL_SEND (1U << 1)	  /* packets to it take the tunnel */
#define SEAL_DROP (1U << 2)	  /* packets to it may not leave */
#define SEAL_REQUIRE (1U << 3)	  /* packets from it must come through the tunnel */
#define SEAL_SOLE (1U << 4)	  /* no other node has it */
#define SEAL_CONTAINERS (1U << 5) /* SEAL_SEND holds only for the flows of containers */
/* These two hold if somebody removes the policies of IPsec. */
#define SEAL_FRAMES_OUT (1U << 6) /* frames of the tunnel to it must be encrypted */
#define SEAL_FRAMES_IN (1U << 7)  /* and those from it */

struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 1 << 20);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ipcache_lpm_key);
	__type(value, struct seal);
} seals SEC(".maps");

#define VNI_SEALED ID_REMOTE_NODE /* older nodes take it for a packet of the node */

static __noinline const struct seal *seal_find(const union addr *a)
{
	struct ipcache_lpm_key key = { .prefixlen = 128 };

	__builtin_memcpy(key.addr, a->b, sizeof(key.addr));
	return bpf_map_lookup_elem(&seals, &key);
}

/* Tells admit_sealed() that a packet has not come in clear text. */
static __always_inline void mark_sealed(struct __sk_buff *skb)
{
	set_mark(skb, framing_get().encrypted ? MARK_SEALED : 0);
}
