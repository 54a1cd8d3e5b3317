/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Layout of the maps for services. bpf/abi/service.go has those that Go uses. The first
 * three maps contain rows from the log. The others are computed from them by package
 * dataplane, or filled by the programs.
 */
#pragma once

#include "maps/abi_conntrack.h"
#include "maps/abi_socket.h"

/* For which clients a frontend is. */
enum service_scope {
	SCOPE_INSIDE = 0,  /* for containers and processes on this node */
	SCOPE_OUTSIDE = 1, /* for packets that arrive at interfaces to the outside */
};

/*
 * The address and port of a service. The address ::ffff:0.0.0.0 or :: means every address
 * of this node: a node port.
 */
struct frontend_key {
	__u8 addr[16]; /* IPv4 as ::ffff:a.b.c.d */
	__be16 port;
	__u8 protocol;
	__u8 scope; /* enum service_scope */
};

#define FRONTEND_LOCAL (1U << 0)  /* only backends on this node, which see the client's address */
#define FRONTEND_RANGES (1U << 1) /* clients from outside need a row in `source_ranges` */
#define FRONTEND_ELSEWHERE (1U << 2) /* other nodes have backends: if there is none here, drop */
#define FRONTEND_DIRECT (1U << 3)    /* direct server return: direct.h */
#define FRONTEND_HOST_PORT (1U << 4) /* of an endpoint, not of a service */

struct frontend_value {
	__u64 set;		/* a hash that identifies its backends */
	__u32 affinity_seconds; /* 0: no affinity */
	__u32 flags;		/* FRONTEND_* */
};

struct backend_key {
	__u64 set;
	__u8 addr[16];
	__be16 port;
	__u8 protocol;
	__u8 pad[5];
};

#define TIER_SILENT 6 /* from this tier on, a UDP conversation moves to a better backend */
#define TIER_KEPT 255 /* keeps old connections, but gets no new ones */

#define BACKEND_HERE 1 /* it is on this node */
#define BACKEND_HOST 2 /* its address belongs to a node, not to a container */

/* The row exists as long as connections to the backend may continue. */
struct backend_value {
	__u8 tier;  /* a new connection goes to the lowest tier that has backends */
	__u8 flags; /* BACKEND_* */
	__u8 pad[6];
};

struct source_range_key {
	__u32 prefixlen; /* 64 + 96 + n for IPv4, 64 + n for IPv6 */
	__u8 set[8];	 /* as in memory, which is little endian */
	__u8 addr[16];
};

struct source_range_value {
	__u32 allowed; /* always 1 */
};

/* The backends in a set's lowest tier are count rows of the map `slots`, in any order. */
struct set_value {
	__u32 count;
	__u8 tier;
	__u8 pad[3];
};

struct slot_key {
	__u64 set;
	__u32 index; /* 0 to count - 1 */
	__u32 pad;
};

struct slot_value {
	__u8 addr[16];
	__be16 port;
	__u8 flags; /* BACKEND_* */
	__u8 pad[5];
} __attribute__((aligned(8)));

/* Which client uses which backend. */
struct affinity_key {
	__u64 set;
	__u8 client[16]; /* an address, or CLIENT_NETNS and the cookie of a network namespace */
};

struct affinity_value {
	__u8 addr[16];
	__be16 port;
	__u16 pad;
	__u32 used; /* seconds of CLOCK_MONOTONIC */
};

#define CLIENT_NETNS 0xff /* first byte of a client; no client has a multicast address */

/* An address of the node at which node ports can be reached. */
struct node_address {
	__u32 ifindex; /* number of an interface with this address */
};

/* The place where a packet is translated. */
enum nat_hook {
	NAT_IN = 0,	     /* when it enters the node through an interface to the outside */
	NAT_OUT = 1,	     /* when it leaves the node through such an interface */
	NAT_FROM_CLIENT = 2, /* when it leaves a container */
	NAT_TO_CLIENT = 3,   /* when it enters a container */
};

/*
 * The addresses of a packet before the translation. For ICMP echo, both ports are the
 * identifier.
 */
struct nat_key {
	__u8 src[16];
	__u8 dst[16];
	__be16 src_port;
	__be16 dst_port;
	__u8 protocol;
	__u8 hook; /* enum nat_hook */
	__u8 pad[2];
};

struct nat_link {
	struct flow_key flow;
	__u32 taken; /* not 0: a CPU is replacing it */
};

/* Value of an address in the map `masquerade`. An address without a row is outside. */
#define MASQUERADE_FROM 1U     /* belongs to a container here, and nobody outside knows it */
#define MASQUERADE_KEEP 2U     /* a destination that knows the containers' addresses */
#define MASQUERADE_BY_RULES 3U /* like MASQUERADE_FROM, but nftables masquerades it */

/*
 * How many connections to the outside a container may open at once. Later ones must not be
 * faster than the rate that user space has set.
 */
#define OPENED_AT_ONCE 16384

/*
 * The source of masqueraded packets at an interface to the outside; zero: none in that
 * family.
 */
struct uplink_source {
	__u8 ipv4[16];
	__u8 ipv6[16];
};

#define SERVICES_SOCKETS 1U	 /* programs at sockets translate addresses */
#define SERVICES_HOST_SOCKETS 2U /* only for processes in the node's network namespace */
#define SERVICES_PACKETS 4U	 /* packets from containers to services are translated */
#define SERVICES_BESIDE 8U	 /* only those; kube-proxy has all other clients */
#define SERVICES_FILTERED 16U	 /* the host has firewall rules that clients must pass */
#define SERVICES_SCOUTED 32U	 /* some of them may ask for the address of a service */

/* The only element of the map `service_config`. */
struct service_config {
	__u64 netns;	     /* cookie of the node's network namespace */
	__u32 flags;	     /* SERVICES_* */
	__u16 node_port_min; /* range of the node ports */
	__u16 node_port_max;
	__u16 nat_port_min; /* range of ports for translated sources */
	__u16 nat_port_max;
	__u32 pad;
	__u8 source4[16]; /* the node's address for translated sources; zero: none in that family */
	__u8 source6[16];
};
