/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Direct server return (ADR 111). The entry node sends a client's packet through the tunnel as it
 * is (direct_entry.h). The backend's node translates it as if it had come there itself, so the
 * replies leave there (direct_device.h, and enter_framed_direct()).
 *
 * The frame names the backend: its port is in the VNI, and its address in the place of the two
 * inner MAC addresses.
 */
#pragma once

#include "track/ipcache.h"
#include "nat/nat.h"
#include "peer/origin.h"

#define VNI_DIRECT 0x10000   /* plus the backend's port */
#define VNI_GUESSED 0x20000  /* the same, but a node that does not know the flow stays silent */
#define VNI_QUESTION 0x30000 /* who has this connection? See direct_search.h */
#define VNI_CLAIM 0x40000    /* the answer, with a struct slot_value at CLAIM_AT */
#define VNI_KIND 0xff0000

#define CLAIM_AT 96 /* behind the headers of plain TCP */
#define QUESTION_BYTES (CLAIM_AT + sizeof(struct slot_value))

#define INDEX_DIRECT 0xfff7 /* as skb->tc_index: from send_by_host() */

/* An IPv4 address as in union addr, or an IPv6 address whose first two words are mixed. */
struct short_addr {
	__u32 w[3];
} __attribute__((packed, aligned(2)));

/* The nodes that take no part, by the number in struct tunnel. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u8);
} snat_nodes SEC(".maps");

/* The IPv6 addresses of this node and its containers. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct short_addr);
	__type(value, union addr);
} short_ipv6 SEC(".maps");

#define MEMBERS_MOST 511
#define ENTRY_NODES 0 /* a set that no service has */

/* The backends of a set, of all tiers. Those of one node mostly follow each other. */
struct members {
	__u64 count;
	__u64 pad;
	union addr addr[MEMBERS_MOST];
};

/* An address of each node that relay.h asks. The key is ENTRY_NODES; no row: there is none. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct members);
} entry_nodes SEC(".maps");

/* The questions about a connection since its last claim. */
struct asking {
	__u32 at; /* now_ms() of the last question, or else of the claim */
	__u32 tries;
};

/* The connections that relay.h has asked for. They get a record only with a claim. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 8192);
	__type(key, struct nat_key);
	__type(value, struct asking);
} searches SEC(".maps");

static __always_inline __u32 now_ms(void)
{
	return bpf_ktime_get_coarse_ns() / (NS_PER_SECOND / 1000);
}

static __always_inline bool is_direct_vni(__u32 vni)
{
	return vni >= VNI_DIRECT && (vni & VNI_KIND) <= VNI_CLAIM;
}

static __always_inline struct short_addr shorten(const union addr *a)
{
	return (struct short_addr){ { a->w[1] + a->w[0] * 0x9E3779B1U, a->w[2], a->w[3] } };
}

/* Returns the row of `tunnels` for an address of another node that takes part, or NULL. */
static __noinline const struct tunnel *direct_node(const union addr *a)
{
	const struct tunnel *t = tunnel_find(a);

	if (!t && (a = routed_node(a)))
		t = tunnel_find(a);
	return t && !(t->flags & TUNNEL_HERE) && !bpf_map_lookup_elem(&snat_nodes, &t->node) ? t :
											       0;
}

/* Reports whether a machine may send frames with VNI_DIRECT. */
static __always_inline bool is_direct_machine(const union addr *machine)
{
	const struct tunnel *t = tunnel_find(machine);

	return t && t->flags == TUNNEL_NODE && !bpf_map_lookup_elem(&snat_nodes, &t->node);
}

/*
 * Reports whether the sender of p is outside. Other addresses would bring their rights to the
 * backend's node, and its replies might take the tunnel.
 */
static __noinline bool is_direct_client(const struct packet *p)
{
	__u32 ifindex;

	return is_foreign(ipcache_peer(&p->src, p->ethertype, &ifindex)) && !tunnel_find(&p->src);
}

/* Makes the tunnel's device send skb to the node of a backend. It returns 0 or the reason to drop.
 */
static __noinline enum reason address_backend(struct __sk_buff *skb, const struct overlay *o,
					      const struct tunnel *t, const union addr *backend,
					      __u32 vni)
{
	enum reason reason = address_tunnel(skb, o->enable_ipv4 ? t->ipv4 : 0,
					    routed_node(backend) ?: backend, vni);
	struct short_addr *told = packet_start(skb);

	if (reason || (void *)(told + 1) > packet_end(skb))
		return reason ?: REASON_MALFORMED;
	*told = shorten(backend);
	return 0;
}
