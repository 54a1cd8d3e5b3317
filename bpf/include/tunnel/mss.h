/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Clamps the MSS of connections that take the tunnel. So TCP needs no ICMP error to learn about the
 * tunnel's headers. Both nodes clamp both SYNs, since their MTUs may differ.
 */
#pragma once

#include "peer/overlay.h"
#include "packet/rewrite.h"

#define TCP_OPTIONS_MAX 40 /* bytes */
#define TCP_OPTION_END 0
#define TCP_OPTION_NOP 1
#define TCP_OPTION_MSS 2
#define TCP_FLAG_SYN 2
#define MSS_MIN 88 /* Linux does not accept less for its sockets */

/*
 * Returns the offset of the next TCP option after that at `at`, 0 if there is none, or `at` for the
 * MSS. Global, so verified only once.
 */
__noinline __u32 skip_option(struct __sk_buff *skb, __u32 at)
{
	struct {
		__u8 kind, size;
	} option;

	if (bpf_skb_load_bytes(skb, at, &option, sizeof(option)) || option.kind == TCP_OPTION_END)
		return 0;
	if (option.kind == TCP_OPTION_NOP)
		return at + 1;
	if (option.kind == TCP_OPTION_MSS && option.size == 4)
		return at;
	return option.size < sizeof(option) ? 0 : at + option.size;
}

/* Lowers the MSS option at `at` to most. The TCP header is at l4. */
static __always_inline void lower_mss(struct __sk_buff *skb, __u32 l4, __u32 at, __u16 most)
{
	__be16 old, new = bpf_htons(most);
	bool odd = (at - l4) & 1; /* then its bytes are in two words of the checksum */

	if (bpf_skb_load_bytes(skb, at + 2, &old, sizeof(old)) || bpf_ntohs(old) <= most)
		return;
	if (!bpf_l4_csum_replace(skb, l4 + checksum_offset(PROTO_TCP),
				 odd ? __builtin_bswap16(old) : old,
				 odd ? __builtin_bswap16(new) : new, sizeof(new)))
		bpf_skb_store_bytes(skb, at + 2, &new, sizeof(new), 0);
}

/*
 * Lowers the MSS of p, which is TCP, to what fits an MTU. It changes only a SYN, and nothing for an
 * MTU of 0. Global, so verified only once.
 */
__noinline int clamp_syn(struct __sk_buff *skb, const struct packet *p, __u32 mtu)
{
	struct {
		__u8 words, flags;
	} h;
	__u32 at, l4, end;
	bool whole;
	int most;

	if (!p)
		return 0;
	most = mtu - (is_mapped(&p->dst) ? IPV4_LEN : IPV6_LEN) - TCP_LEN;
	l4 = transport(skb, p, ip_offset(p), &whole);
	if (most < MSS_MIN || !l4 || bpf_skb_load_bytes(skb, l4 + 12, &h, sizeof(h)) ||
	    !(h.flags & TCP_FLAG_SYN))
		return 0;
	end = l4 + (h.words >> 4) * 4;
	at = l4 + TCP_LEN;
	for (int i = 0; i < TCP_OPTIONS_MAX && at && at + 4 <= end; i++) {
		__u32 next = skip_option(skb, at);

		if (next == at) {
			lower_mss(skb, l4, at, most);
			break;
		}
		at = next;
	}
	return 0;
}

/* Reports whether p may be a SYN or SYN-ACK. p->tcp is 0 if its parser has not read the flags. */
static __always_inline bool may_be_syn(const struct packet *p)
{
	return p->protocol == PROTO_TCP && !(p->tcp & CT_TCP_DATA) && !(p->flags & PKT_RELATED);
}

static __noinline __u32 tunnel_mtu_get(void)
{
	__u32 zero = 0;
	const __u32 *mtu = bpf_map_lookup_elem(&tunnel_mtu, &zero);

	return mtu ? *mtu : 0;
}

/* Lowers the MSS of any packet that has one to what fits the tunnel. */
static __always_inline void clamp_mss(struct __sk_buff *skb, const struct packet *p)
{
	if (may_be_syn(p))
		clamp_syn(skb, p, tunnel_mtu_get());
}
