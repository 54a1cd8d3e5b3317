/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Headers in network byte order, and what the parsers read from them. */
#pragma once

#include "maps/abi.h"
#include "packet/result.h"

#define ETH_LEN 14
#define IPV4_LEN 20
#define IPV6_LEN 40
#define L4_MIN 8 /* size of a UDP or ICMP header; an ICMP error quotes at least as much */
#define TCP_LEN 20
#define SCTP_LEN 16 /* the SCTP header and that of the first chunk */

#define ETHERTYPE_IPV4 0x0800
#define ETHERTYPE_ARP 0x0806
#define ETHERTYPE_IPV6 0x86dd

enum {
	PROTO_HOPOPTS = 0,
	PROTO_ICMP = 1,
	PROTO_IGMP = 2,
	PROTO_IPIP = 4,
	PROTO_TCP = 6,
	PROTO_UDP = 17,
	PROTO_IPV6 = 41,
	PROTO_GRE = 47,
	PROTO_ESP = 50,
	PROTO_ROUTING = 43,
	PROTO_FRAGMENT = 44,
	PROTO_AH = 51,
	PROTO_ICMPV6 = 58,
	PROTO_DSTOPTS = 60,
	PROTO_IPCOMP = 108,
	PROTO_L2TP = 115,
	PROTO_SCTP = 132,
	PROTO_MOBILITY = 135,
	PROTO_MPLS = 137,
	PROTO_HIP = 139,
	PROTO_SHIM6 = 140,
	PROTO_ETHERNET = 143,
};

enum {
	ICMP_ECHO_REPLY = 0,
	ICMP_UNREACHABLE = 3,
	ICMP_SOURCE_QUENCH = 4,
	ICMP_REDIRECT = 5,
	ICMP_ECHO_REQUEST = 8,
	ICMP_TIME_EXCEEDED = 11,
	ICMP_PARAMETER = 12,

	ICMPV6_UNREACHABLE = 1,
	ICMPV6_PARAMETER = 4, /* 2: packet too big, 3: time exceeded */
	ICMPV6_ECHO_REQUEST = 128,
	ICMPV6_ECHO_REPLY = 129,
	ICMPV6_MLD_QUERY = 130, /* 131: report */
	ICMPV6_MLD_DONE = 132,
	ICMPV6_ROUTER_SOLICIT = 133,
	ICMPV6_NEIGHBOUR_SOLICIT = 135,
	ICMPV6_NEIGHBOUR_ADVERT = 136,
	ICMPV6_REDIRECT = 137,
	ICMPV6_MLD2_REPORT = 143,
};

#define ICMP_FRAGMENTATION_NEEDED 4 /* a code of ICMP_UNREACHABLE */

/* Azure keeps this UDP source port for its hosts, and drops the packets of others. */
#define PORT_OF_AZURE 65330

#define PACKET_OTHERHOST 3 /* packet type: not addressed to this interface */
#define VLAN_ID 0xfff	   /* the VLAN in a tag; 0: the tag has only a priority */

struct ethernet {
	__u8 dst[6];
	__u8 src[6];
	__be16 type;
};

struct ipv4 {
	__u8 version_ihl;
	__u8 tos;
	__be16 length;
	__be16 id;
	__be16 fragment;
	__u8 ttl;
	__u8 protocol;
	__sum16 checksum;
	__be32 src;
	__be32 dst;
};

struct ipv6 {
	__be32 version_class_flow;
	__be16 length;
	__u8 next;
	__u8 hops;
	__u8 src[16];
	__u8 dst[16];
};

struct ports {
	__be16 src;
	__be16 dst;
};

struct tcp {
	struct ports ports;
	__be32 sequence;
	__be32 acknowledged;
	__u8 words; /* the length of the header, in the upper four bits */
	__u8 flags;
};

struct icmp {
	__u8 type;
	__u8 code;
	__sum16 checksum;
	__be16 id; /* identifier of an echo */
	__be16 sequence;
};

/* An SCTP packet up to the header of its first chunk: RFC 9260. */
struct sctp {
	struct ports ports;
	__be32 tag;
	__be32 checksum;
	__u8 chunk;
	__u8 chunk_flags;
	__be16 chunk_length;
};

enum {
	SCTP_INIT = 1,
	SCTP_ABORT = 6,
	SCTP_SHUTDOWN = 7,
	SCTP_SHUTDOWN_ACK = 8,
	SCTP_SHUTDOWN_COMPLETE = 14,
};

union addr {
	__u8 b[16];
	__u32 w[4];
	__u64 d[2];
};

#define V4_MAPPED bpf_htonl(0xffff) /* w[2] of an IPv4 address */

static __always_inline bool is_mapped(const union addr *a)
{
	return !a->d[0] && a->w[2] == V4_MAPPED;
}

#define PKT_OPENS (1U << 0)    /* can only be the first packet of a flow: SYN, INIT, echo request */
#define PKT_RELATED (1U << 1)  /* an ICMP error; its flow is that of the packet that it quotes */
#define PKT_NO_NEW (1U << 2)   /* judged if it belongs to no flow, but opens none: echo reply */
#define PKT_NO_FLOW (1U << 3)  /* has no flow, so it is always judged: other ICMP messages */
#define PKT_SERVICE (1U << 4)  /* its original destination was a service */
#define PKT_NUMBERED (1U << 5) /* TCP, and no fragment: it has the fields acked, span and last */
#define PKT_OF_PROXY (1U << 6) /* its record has the zone of the proxies */
#define PKT_UNANSWERED (1U << 7) /* from outside, and neither served nor refused: to be dropped */

/*
 * The result of parsing. For an ICMP error, it is the flow of the packet that it quotes, in
 * the direction of the error: src is the receiver of the quoted packet.
 */
struct packet {
	union addr src; /* IPv4 as ::ffff:a.b.c.d */
	union addr dst;
	__be16 src_port; /* for an echo, both ports are the identifier */
	__be16 dst_port;
	__be16 policy_port; /* the port for policy rows; for ICMP the type */
	__be16 ethertype;
	__u32 ifindex;
	__u8 protocol;
	__u8 tcp;	/* CT_TCP_* */
	__u8 flags;	/* PKT_* */
	__u8 direction; /* enum direction: at which hook */
	union {
		__u16 acked; /* for TCP: tcp_digest() of the last acknowledged number; 0: no ACK */
		struct {
			__u8 icmp_type;
			__u8 icmp_code;
		};
	};
	union {
		__u8 outside; /* for a fragment: the result of from_outside() */
		__u8 span;    /* for TCP: how many numbers it takes, see tcp_span_bytes() */
	};
	__u8 link; /* from parse_any(): 1 + the offset of the IP header; else 0 */
	union {
		__u32 fragment_id; /* for a fragment */
		__u32 cited;	   /* for an ICMP error: offset of the quoted packet */
		__u32 last; /* for TCP: the sequence number before that of the next segment */
	};
};

/* Reports whether p is a fragment that came from outside the node. */
static __always_inline bool is_outside_fragment(const struct packet *p)
{
	return !(p->flags & PKT_NUMBERED) && p->outside;
}

/* Returns the offset of the IP header. */
static __always_inline __u32 ip_offset(const struct packet *p)
{
	return p->link ? p->link - 1 : ETH_LEN;
}

/*
 * volatile makes the compiler read the pointer again after a check, as the verifier
 * requires.
 */
static __always_inline void *packet_start(const struct __sk_buff *skb)
{
	return (void *)(long)*(const volatile __u32 *)&skb->data;
}

static __always_inline void *packet_end(const struct __sk_buff *skb)
{
	return (void *)(long)*(const volatile __u32 *)&skb->data_end;
}

/*
 * Returns the first len bytes of the packet, or NULL if it is shorter. It may move data in
 * memory, so all earlier pointers into the packet become invalid.
 */
static __always_inline void *header(struct __sk_buff *skb, __u32 len)
{
	void *data = packet_start(skb);

	if (data + len <= packet_end(skb))
		return data;
	if (bpf_skb_pull_data(skb, len))
		return 0;
	data = packet_start(skb);
	if (data + len > packet_end(skb))
		return 0;
	return data;
}

static __always_inline void set_mark(struct __sk_buff *skb, __u32 mark)
{
	skb->mark = (skb->mark & ~MARK_MASK) | mark;
}

/* Returns the Internet checksum for the sum of 16-bit words. */
static __always_inline __sum16 fold(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return ~sum;
}

static __always_inline bool is_icmp(const struct packet *p)
{
	return p->protocol == PROTO_ICMP || p->protocol == PROTO_ICMPV6;
}

static __always_inline struct ports ports_of(const struct packet *p)
{
	return (struct ports){ p->src_port, p->dst_port };
}

/*
 * Reports whether the parser reads nothing but the addresses of a protocol, such as GRE or VRRP.
 * Both ports of its flows are 0.
 */
static __always_inline bool is_portless(__u8 protocol)
{
	switch (protocol) {
	case PROTO_TCP:
	case PROTO_UDP:
	case PROTO_SCTP:
	case PROTO_ICMP:
	case PROTO_ICMPV6:
	case PROTO_HOPOPTS: /* these four are headers of IPv6, and no protocols */
	case PROTO_ROUTING:
	case PROTO_FRAGMENT:
	case PROTO_DSTOPTS:
		return false;
	}
	return true;
}

static __always_inline __be16 echo_request(const struct packet *p)
{
	return p->ethertype == bpf_htons(ETHERTYPE_IPV4) ? bpf_htons(ICMP_ECHO_REQUEST) :
							   bpf_htons(ICMPV6_ECHO_REQUEST);
}

static __always_inline bool mac_equal(const __u8 *a, const __u8 *b)
{
	return *(const __u32 *)a == *(const __u32 *)b &&
	       *(const __u16 *)(a + 4) == *(const __u16 *)(b + 4);
}

static __always_inline bool addr_equal(const union addr *a, const union addr *b)
{
	return a->d[0] == b->d[0] && a->d[1] == b->d[1];
}

/* Copies an address in two steps. Both places must be aligned to 8 bytes. */
static __always_inline void addr_copy(void *to, const void *from)
{
	((__u64 *)to)[0] = ((const __u64 *)from)[0];
	((__u64 *)to)[1] = ((const __u64 *)from)[1];
}

/*
 * Converts the flags of a TCP header (1 FIN, 2 SYN, 4 RST, 16 ACK) to bits of struct
 * ct_side.tcp.
 */
static __always_inline __u8 tcp_state(__u8 f)
{
	return (f & 2 ? CT_TCP_SYN : CT_TCP_DATA) | (f & 1 ? CT_TCP_FIN : 0) |
	       (f & 4 ? CT_TCP_RST : 0);
}

static __always_inline bool tcp_opens(__u8 f)
{
	return (f & 18) == 2;
}

/* Reports whether a connection has ended, from the CT_TCP_* of its two sides. */
static __always_inline bool tcp_ended(__u8 a, __u8 b)
{
	return ((a | b) & CT_TCP_RST) || (a & b & CT_TCP_FIN);
}

/* Returns 16 bits that stand for a sequence number, and are not 0. */
static __always_inline __u16 tcp_digest(__u32 number)
{
	return number * 0x9E3779B1U >> 16 ?: 1;
}

#define TCP_SPAN_EXACT 128 /* a longer segment is rounded up to units */
#define TCP_SPAN_UNIT 2048

static __always_inline __u32 tcp_span_bytes(__u8 span)
{
	return span < TCP_SPAN_EXACT ? span : (span - TCP_SPAN_EXACT + 1) * TCP_SPAN_UNIT;
}

/* Sets the numbers of p from its header h. length is that of header and data. */
static __always_inline void tcp_number(struct packet *p, const struct tcp *h, __u32 length)
{
	__u32 f = h->flags, n = length - (h->words >> 4) * 4 + (f & 1) + (f >> 1 & 1);
	__u32 span;

	if ((f & 4) || (__s32)n < 0)
		n = 0;
	span = n < TCP_SPAN_EXACT ? n : TCP_SPAN_EXACT + n / TCP_SPAN_UNIT;
	p->span = span < 255 ? span : 255;
	p->last = bpf_ntohl(h->sequence) + n - 1;
	p->acked = f & 16 ? tcp_digest(bpf_ntohl(h->acknowledged) - 1) : 0;
	p->flags |= PKT_NUMBERED;
}
