/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Layout of the records of connections. Package bpf/record has it in Go. */
#pragma once

#include "kernel/kernel.h"

/*
 * Conntrack. Each flow has one record, with its addresses between the translations (nat.h).
 * Side 0 is the side whose endpoint (address, port) is
 * lower. Both are compared as unsigned bytes in network order, the address first. For ICMP
 * echo, both ports are the identifier.
 */
struct ct4_key {
	__be32 addr[2];
	__be16 port[2];
	__u8 protocol;
	__u8 zone; /* 1: a connection of a proxy, whose client may use the same ports; else 0 */
	__u8 pad[2];
};

struct ct6_key {
	__u8 addr[2][16];
	__be16 port[2];
	__u8 protocol;
	__u8 zone;
	__u8 pad[2];
};

/* The key of a record in either family. */
struct flow_key {
	union {
		struct ct4_key v4;
		struct ct6_key v6;
	};
	__u32 ipv4;
};

struct ct_side {
	__u32 ifindex; /* host side of a local endpoint; 0: not local; can change with a reboot */
	__u8 mac[6];
	__u8 tcp;     /* CT_TCP_* sent by this side (see tcp.h); SCTP: INIT, SHUTDOWN and ABORT */
	__u8 by_host; /* a bridge or the host delivers packets to this side: see ENDPOINT_ADOPTED */
};

#define CT_TCP_SYN 1
#define CT_TCP_FIN 2
#define CT_TCP_RST 4
#define CT_TCP_DATA 8

#define CT_ORIGIN 1U /* bit 0 of the flags: the side that opened the flow */
#define CT_DENIED 2U /* judged again and denied: packets are dropped in both directions */
#define CT_SEEN_REPLY 4U
#define CT_PROXY 8U	/* the flow goes to a proxy, whatever the address is */
#define CT_HOME 16U	/* both sides are on this node: no packet of the flow comes from outside */
#define CT_HIDDEN 32U	/* the address is not that of the opener: see src_identity */
#define CT_OVERFLOW 64U /* beyond its holder's share: it has a place in the ring `overflow` */
#define CT_L7 256U	/* with CT_PROXY: the proxy for requests, to which the flow always goes */
#define CT_SERVICE 128U /* a container here has opened it to a service: nat/client.h */
#define CT_UNSURE                                                                                  \
	512U /* opened from another node's address, perhaps by a container of that node            \
	      */
#define CT_RELAYED 2048U  /* the same as CT_UNSURE, but perhaps by a client outside (hint.h) */
#define CT_UNLISTED 1024U /* the other side is the host, although `ipcache` lacks its address */

#define CT_UNJUDGED (1U << 12) /* no verdict: of the flags above, only CT_SERVICE counts */
#define CT_HOST (1U << 13)     /* the verdict is that of the node's own policy */
#define CT_ONE_WAY (1U << 14)  /* only the packets of the opener pass the programs */
#define CT_ASSURED (1U << 15)  /* without a handshake: the opener has gone on after a reply */
#define CT_REFUSED (1U << 16)  /* the first answer was a RST, an ABORT or an ICMP error */
#define CT_CLIENT (1U << 17)   /* the client of the translations is side 1 */
#define CT_SERVED (1U << 18)   /* a client outside has opened it to a service: uplink/balancer.h */
#define CT_SNAT (1U << 19)     /* the client's packets leave with the address `node` */
#define CT_DIRECT                                                                                  \
	(1U << 20)	    /* the entry node's record of direct server return: tunnel/direct.h    \
			     */
#define CT_MOVED (1U << 21) /* the same for tunnel/relay.h; `set` is a struct asking */
#define CT_DETOUR                                                                                  \
	(1U << 22) /* with CT_SERVED: from send_by_host(); `set` is the backend's port             \
		    */
#define CT_SEARCHING (1U << 23) /* with CT_DIRECT: the backend is only a guess */
#define CT_ASKED_ONE (1U << 24) /* the questions so far: tunnel/direct_search.h */
#define CT_ASKED_ALL (1U << 25)
#define CT_FORWARDED (1U << 26) /* `service` is the client's address before another node's */
#define CT_INTRODUCED                                                                              \
	(1U << 27)	       /* to the proxy for requests; src_identity is that of `origins`     \
				*/
#define CT_TOO_LONG (1U << 28) /* a fragment from the tunnel has not fitted its container */
#define CT_STREAM (1U << 29)   /* without a handshake: it has had packets in more than one second */
#define CT_FOREIGN                                                                                 \
	(1U << 30)	     /* the backend is no container and no node, so nothing shows its end */
#define CT_EXEMPT (1U << 31) /* the rules of the node do not apply, whatever the addresses are */

/* The flags that a verdict replaces. */
#define CT_VERDICT                                                                                 \
	(CT_ORIGIN | CT_DENIED | CT_PROXY | CT_HOME | CT_HIDDEN | CT_L7 | CT_UNSURE | CT_RELAYED | \
	 CT_UNLISTED | CT_UNJUDGED | CT_HOST | CT_ONE_WAY | CT_INTRODUCED | CT_EXEMPT)
/* The client has asked for `service`. */
#define CT_REQUESTED (CT_SERVICE | CT_SERVED | CT_DIRECT | CT_MOVED)

/* With its key and the kernel's header, a record takes 256 bytes. One word more, and IPv6 takes
 * 512. */
struct ct_value {
	__u64 row;	  /* policy row that allowed it; 0: no policy applied */
	__u32 generation; /* sum of the generations of both addresses at the last judgement */
	__u32 flags;	  /* CT_*; with generation one aligned word, read and written as one */
	__u32 expires;	  /* seconds of CLOCK_MONOTONIC */
	__u32 src_identity;
	struct ct_side side[2];
	/* The sequence numbers of each side: tcp.h. */
	__u64 pending[2]; /* a segment out of sequence, which is true if the peer acknowledges it */
	__u32 last[2];	  /* the highest number; 0: unknown */
	__u16 acked[2];	  /* tcp_digest() of the number that the peer has acknowledged last */
	/* The translations: nat/nat.h. */
	__be16 client_port; /* as the backend sees it */
	__be16 first_port;  /* the client's own one */
	__be16 backend_port;
	__be16 service_port;
	__be16 node_port;
	__u16 meter; /* index in the map `meters`, which may be outdated: report/meter.h */
	__u64 set;   /* the set of the backend; 0: it is in none */
	__u8 client[16];
	__u8 backend[16];
	__u8 service[16];
	__u8 node[16];
};

/* The only element of the map `overflow_use`. User space maps it into its memory. */
struct overflow_use {
	__u32 next;	 /* counts the places that were tried */
	__u32 length;	 /* how many places of the ring are used; from user space */
	__s32 links;	 /* rows in the map `nat`; user space recounts them from time to time */
	__s32 link_room; /* from user space */
};
