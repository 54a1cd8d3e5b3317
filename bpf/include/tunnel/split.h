/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Makes a host's packet fit into the tunnel. Its sender must not get an ICMP error: the kernel
 * would lower the MTU of the route to the other node, which the tunnel's own frames take too.
 */
#pragma once

#include "peer/overlay.h"
#include "packet/packet.h"

#define ROOM_MAX 4088 /* bytes that one call of bpf_skb_adjust_room can add or remove */
#define IPV4_DF 0x4000
#define PIECES_MAX 8
#define SUM_CHUNK 64
#define SUMMED_MAX 10240

struct fragment6 {
	__u8 next, reserved;
	__be16 offset; /* in bytes; the lowest bit says that more follow */
	__u32 id;
};

#define FRAGMENT6_AT (ETH_LEN + IPV6_LEN)
#define PIECE_AT (FRAGMENT6_AT + sizeof(struct fragment6))

/*
 * Lets a long IPv4 packet be fragmented. The other node may forward it to a container, whose MTU is
 * that of the tunnel. Its sender may have given it no identifier.
 */
static __noinline void allow_fragments(struct __sk_buff *skb, __u32 ip)
{
	__be16 old[2] __attribute__((aligned(4)));
	__be16 new[2] __attribute__((aligned(4))) = { bpf_get_prandom_u32(),
						      0 }; /* identifier; flags and offset */

	if (bpf_skb_load_bytes(skb, ip + 4, old, sizeof(old)) || old[1] != bpf_htons(IPV4_DF))
		return;
	if (!bpf_l3_csum_replace(skb, ip + 10, 0, (__u32)bpf_csum_diff(old, 4, new, 4, 0), 0))
		bpf_skb_store_bytes(skb, ip + 4, new, sizeof(new), 0);
}

/* Makes the segments of a long TCP packet shorter. The kernel does that when a header is added. */
static __noinline long shorten_segments(struct __sk_buff *skb, __u32 by)
{
	for (int i = 0; i < 3 && by; i++) {
		__s32 step = by < ROOM_MAX ? by : ROOM_MAX;

		if (bpf_skb_adjust_room(skb, step, BPF_ADJ_ROOM_MAC,
					BPF_F_ADJ_ROOM_NO_CSUM_RESET) ||
		    bpf_skb_adjust_room(skb, -step, BPF_ADJ_ROOM_MAC,
					BPF_F_ADJ_ROOM_NO_CSUM_RESET | BPF_F_ADJ_ROOM_FIXED_GSO))
			return -1;
		by -= step;
	}
	return by;
}

/* Adds up to SUM_CHUNK bytes from at on to a checksum. Global, so verified only once. */
__noinline __u32 sum_chunk(struct __sk_buff *skb, __u32 at, __u32 sum)
{
	__be32 chunk[SUM_CHUNK / 4] = {};
	__u64 last = skb->len - at - 1;

	if (last >= SUM_CHUNK)
		last = SUM_CHUNK - 1;
	asm volatile("" : "+r"(last));
	bpf_skb_load_bytes(skb, at, chunk, (last & (SUM_CHUNK - 1)) + 1);
	return bpf_csum_diff(0, 0, chunk, sizeof(chunk), sum);
}

/*
 * Gives an IPv6 packet the header of a fragment. The sender may have left the checksum to the
 * device, which will see only the first piece. So the sum of the rest goes into its start value.
 */
static __always_inline long begin_fragments(struct __sk_buff *skb, struct fragment6 *f, __u32 piece)
{
	__u32 check = FRAGMENT6_AT + (f->next == PROTO_TCP ? 16 : 6), sum = 0;
	__u64 flags = f->next == PROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0;
	__u8 next = PROTO_FRAGMENT;

	for (__u32 at = 0; at < SUMMED_MAX && FRAGMENT6_AT + piece + at < skb->len; at += SUM_CHUNK)
		sum = sum_chunk(skb, FRAGMENT6_AT + piece + at, sum);
	/* For a checksum that is complete, the second call undoes the first. Otherwise it does
	 * nothing. */
	if ((f->next == PROTO_TCP || f->next == PROTO_UDP) &&
	    (bpf_l4_csum_replace(skb, check, 0, sum, flags | BPF_F_PSEUDO_HDR) ||
	     bpf_l4_csum_replace(skb, check, 0, ~sum, flags)))
		return -1;
	f->id = bpf_get_prandom_u32();
	return bpf_skb_adjust_room(skb, sizeof(*f), BPF_ADJ_ROOM_NET, 0) ?:
		       bpf_skb_store_bytes(skb, ETH_LEN + 6, &next, 1, 0);
}

/* Writes the header of a fragment, and the packet's length. */
static __noinline long write_fragment(struct __sk_buff *skb, const struct fragment6 *f)
{
	__be16 length = bpf_htons(skb->len - FRAGMENT6_AT);

	return bpf_skb_store_bytes(skb, ETH_LEN + 4, &length, sizeof(length), 0) ?:
		       bpf_skb_store_bytes(skb, FRAGMENT6_AT, f, sizeof(*f), 0);
}

/*
 * Sends all but the last fragment of an IPv6 packet, which has an Ethernet header and the key of
 * the tunnel. Each is a copy that cut_piece() shortens at the device. skb becomes the last one. It
 * returns 0 or an error. Global, so verified only once.
 */
__noinline int split_packet(struct __sk_buff *skb, __u32 device, __u32 mtu)
{
	__u32 piece = (mtu + ETH_LEN - PIECE_AT) & ~7U;
	struct fragment6 f = {};

	if (piece > ROOM_MAX)
		piece = ROOM_MAX;
	if (bpf_skb_load_bytes(skb, ETH_LEN + 6, &f.next, 1) ||
	    (f.next == PROTO_FRAGMENT ? bpf_skb_load_bytes(skb, FRAGMENT6_AT, &f, sizeof(f)) :
					begin_fragments(skb, &f, piece)))
		return -1;
	for (int i = 0; i < PIECES_MAX && skb->len > ETH_LEN + mtu; i++) {
		skb->mark = MARK_SEALED;
		skb->cb[0] = piece;
		if (write_fragment(skb, &f) || bpf_clone_redirect(skb, device, 0) < 0 ||
		    bpf_skb_adjust_room(skb, -(__s32)piece, BPF_ADJ_ROOM_NET, 0))
			return -1;
		f.offset = bpf_htons(bpf_ntohs(f.offset) + piece);
	}
	return skb->len > ETH_LEN + mtu ? -1 : write_fragment(skb, &f);
}

/* Makes a copy of split_packet() a fragment. It returns 0 or an error. Global, so verified only
 * once. */
__noinline int cut_piece(struct __sk_buff *skb)
{
	struct fragment6 f;

	skb->mark = MARK_STRAIGHT;
	if (bpf_skb_load_bytes(skb, FRAGMENT6_AT, &f, sizeof(f)) ||
	    bpf_skb_change_tail(skb, PIECE_AT + skb->cb[0], 0))
		return -1;
	f.offset |= bpf_htons(1);
	return write_fragment(skb, &f);
}
