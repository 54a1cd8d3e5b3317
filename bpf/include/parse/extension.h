/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* IPv4 options and IPv6 extension headers before the transport header. */
#pragma once

#include "parse/fragment.h"
#include "packet/packet.h"

#define IPV4_OPTIONS_MAX 40
#define EXTENSIONS_MAX 8

enum {
	OPTION_END = 0,
	OPTION_NOP = 1,
	OPTION_LSRR = 131, /* loose source route */
	OPTION_SSRR = 137, /* strict source route */
};

/*
 * Checks options of length bytes at offset at. All are allowed except source routes,
 * because with them the packet goes to another destination than the one that is judged. It
 * returns 0 or the reason to drop. Global, so verified only once.
 */
__noinline enum reason check_options(struct __sk_buff *skb, __u32 at, __u32 length)
{
	__u32 i = 0;

	for (int n = 0; n < IPV4_OPTIONS_MAX && i < length; n++) {
		struct {
			__u8 type;
			__u8 length; /* if type has no length: the next option's type, or data */
		} option;

		if (bpf_skb_load_bytes(skb, at + i, &option, sizeof(option)))
			return REASON_MALFORMED;
		if (option.type == OPTION_END)
			return 0;
		if (option.type == OPTION_NOP) {
			i++;
			continue;
		}
		if (option.type == OPTION_LSRR || option.type == OPTION_SSRR)
			return REASON_IPV4_OPTIONS;
		i += option.length;
		if (option.length < 2 || i > length)
			return REASON_MALFORMED;
	}
	return 0;
}

/* The position while reading IPv6 headers. */
struct chain {
	__u32 at;	 /* offset of the header */
	__u8 next;	 /* its protocol */
	bool fragmented; /* there was a fragment header; of a later fragment, the last header */
	struct fragment fragment;
};

/*
 * Finds the transport header or, in a later fragment, the end of the headers. It accepts
 * hop-by-hop options (also in jumbograms, which BIG TCP uses between interfaces),
 * destination options, fragment headers, and routing headers without remaining segments.
 * With remaining segments, the packet goes to another destination than the one that is
 * judged, and type 0 is obsolete (RFC 5095). It does not accept authentication headers,
 * because nobody here can check them. It returns 0 or the reason to drop. Global, so
 * verified only once.
 */
__noinline enum reason walk(struct __sk_buff *skb, struct chain *c)
{
	struct {
		__u8 next;
		__u8 length;
		union {
			__be16 offset; /* in a fragment header: offset and flags */
			struct {
				__u8 type;
				__u8 segments_left;
			} routing;
		};
		__be32 id;
	} h;

	if (!c)
		return REASON_MALFORMED;
	for (int i = 0; i < EXTENSIONS_MAX; i++) {
		switch (c->next) {
		case PROTO_HOPOPTS:
			if (i)
				return REASON_EXTENSION_HEADER;
			break;
		case PROTO_ROUTING:
		case PROTO_DSTOPTS:
			break;
		case PROTO_FRAGMENT:
			if (c->fragmented)
				return REASON_EXTENSION_HEADER;
			break;
		case PROTO_AH:
		case PROTO_MOBILITY:
		case PROTO_HIP:
		case PROTO_SHIM6:
			return REASON_EXTENSION_HEADER;
		default:
			return 0;
		}
		if (bpf_skb_load_bytes(skb, c->at, &h, sizeof(h)))
			return REASON_MALFORMED;
		if (c->next == PROTO_FRAGMENT) {
			c->fragmented = true;
			c->at += 8;
			c->next = h.next;
			c->fragment.id = h.id;
			c->fragment.offset = bpf_ntohs(h.offset) & 0xfff8;
			c->fragment.more = bpf_ntohs(h.offset) & 1;
			c->fragment.at = c->at;
			if (c->fragment.offset)
				return 0;
			continue;
		}
		if (c->next == PROTO_ROUTING && (!h.routing.type || h.routing.segments_left))
			return REASON_EXTENSION_HEADER;
		c->at += (h.length + 1) * 8;
		c->next = h.next;
	}
	return REASON_EXTENSION_HEADER;
}
