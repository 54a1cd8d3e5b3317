/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Layout of all keys and values that user space and the programs share. bpf/abi contains
 * the same types in Go, and a test compares the two through BTF. If a layout changes here,
 * the map needs a new name: see "Changing a BPF map" in CONTRIBUTING.md.
 *
 * Ids of 64 bits (table, scope, class, peer of a CIDR, row) are hashes of their content,
 * which package projections computes. So equal content has the same id on every node and
 * after every restart, and no ids need to be stored.
 */
#pragma once

#include "kernel/kernel.h"
#include "maps/abi_conntrack.h"

#define PEER_CIDR (1ULL << 63) /* the peer is a CIDR prefix: a hash with the highest bit set */

/* Reserved identities have the same numbers as in Cilium. */
enum identity {
	ID_UNKNOWN = 0,
	ID_HOST = 1,
	ID_WORLD = 2,
	ID_UNMANAGED = 3,
	ID_HEALTH = 4,
	ID_INIT = 5,
	ID_REMOTE_NODE = 6,
	ID_KUBE_APISERVER = 7,
	ID_INGRESS = 8,
	ID_WORLD_IPV4 = 9,
	ID_WORLD_IPV6 = 10,
	ID_OTHER_CLUSTER = 11, /* an address in another cluster about which nothing else is known */
	ID_FIRST_DYNAMIC = 256,
	ID_FIRST_REMOTE = 65536, /* the lowest identity of workloads in other clusters */
};

/*
 * Classes of peers without a row in the class map. They depend only on the number of the
 * peer. A reserved identity is its own class. These are the other ones.
 */
enum base_class {
	CLASS_ANY = 0,	/* rows for every peer */
	CLASS_POD = 16, /* a managed endpoint of this cluster */
};

/*
 * A class of the class map is CLASS_OWN | its base class << CLASS_BASE_SHIFT | hash. Its
 * table does not repeat the rows of the base class.
 */
#define CLASS_OWN (1ULL << 63)
#define CLASS_BASE_SHIFT 58
#define CLASS_BASE_MASK 31ULL

struct ipcache_key {
	__u8 addr[16]; /* IPv4 as ::ffff:a.b.c.d */
};

struct ipcache_lpm_key {
	__u32 prefixlen; /* 96 + n for IPv4 */
	__u8 addr[16];
};

struct ipcache_value {
	__u64 peer;    /* identity | hash of the named ports << 32, or PEER_CIDR | hash */
	__u32 ifindex; /* host side of a local endpoint, else 0; can change with a reboot */
	__u32 flags;   /* tells apart the endpoints that have the address one after the other */
};

/* The policy of an endpoint for one direction. */
struct policy_ref {
	__u64 table;
	__u64 scope;
	__u32 class_lens; /* bit n: there are rows with n port bits for classes of the scope */
	__u32 any_lens;	  /* the same for CLASS_ANY */
	__u32 flags;	  /* POLICY_* */
	__u32 base_lens;  /* the same for base classes */
};

#define LENS_ALL_PROTOCOLS (1U << 17)  /* there is a row with protocol 0 */
#define POLICY_ENFORCED (1U << 0)      /* deny if no row decides */
#define POLICY_FQDN (1U << 1)	       /* there are rows for classes of the map `fqdn` */
#define POLICY_ASKS (1U << 2)	       /* there are rows with POLICY_DNS */
#define POLICY_AUDIT (1U << 3)	       /* packets that would be dropped pass and are reported */
#define POLICY_REQUESTS (1U << 5)      /* there are rows with POLICY_L7 */
#define POLICY_AUDIT_DEFAULT (1U << 4) /* if no row decides, a policy in audit mode would deny */
/* Rules keep out a range of this family that they would not keep out as part of the world. */
#define POLICY_EXCLUDES_IPV4 (1U << 6)
#define POLICY_EXCLUDES_IPV6 (1U << 7)
/* The class of a row for DNS names is that of the names XOR that of the peer. */
#define POLICY_NAMES_BY_CLASS (1U << 8)
/* Rules keep out some containers that they would not keep out as part of the cluster. */
#define POLICY_EXCLUDES_PODS (1U << 9)
/* For the node itself: a container of another node counts as itself, if that node names it. */
#define POLICY_NAMED_PODS (1U << 10)

struct endpoint_key {
	__u32 ifindex;
};

#define ENDPOINT_ADOPTED 1U /* somebody else made the interface and forwards its packets */
#define ENDPOINT_LEAVES 2U  /* for the proxies: the interface will lose its programs soon */
/* For protocols without ports, see policy/portless.h. */
#define ENDPOINT_PORTLESS 4U	    /* the cluster has enabled them */
#define ENDPOINT_SELECTED 8U	    /* a policy selects it */
#define ENDPOINT_AUDIT_SELECTED 16U /* a policy in audit mode selects it */
/* For the node: its rules also hold for its containers, its open flows and strangers at its ports.
 */
#define ENDPOINT_STRICT 32U

struct endpoint_value {
	__u32 id;
	__u32 identity;
	struct policy_ref egress;
	struct policy_ref ingress;
	__be32 ipv4;   /* 0: none */
	__u8 mac[6];   /* of the container side */
	__u16 flags;   /* ENDPOINT_* */
	__u8 ipv6[16]; /* all zero: none */
	__u32 pad;
};

struct class_key {
	__u64 scope;
	__u64 peer;
};

struct class_value {
	__u64 class;
};

struct policy_key {
	__u64 table;
	__u64 class;
	__be16 port;	/* the upper port_bits bits; the others are zero */
	__u8 protocol;	/* 0: all protocols (then port_bits is 0) */
	__u8 port_bits; /* 0 to 16 */
	__u32 pad;
};

enum verdict {
	VERDICT_NONE = 0, /* there is no row */
	VERDICT_ALLOW = 1,
	VERDICT_DENY = 2, /* has priority over every allow */
};

struct policy_value {
	__u64 row; /* id of the row, to find its rules */
	__u8 verdict;
	__u8 flags; /* POLICY_DNS and the following */
	__u8 pad[6];
};

#define POLICY_DNS (1U << 0)	 /* allow, and send packets to the DNS proxy */
#define POLICY_L7 (1U << 2)	 /* allow, and send packets to the proxy for requests */
#define POLICY_PLAIN (1U << 3)	 /* allow everything, whatever rows with POLICY_L7 say */
#define POLICY_AUDITED (1U << 1) /* no deny, but a policy in audit mode would deny */
/* A row for DNS names that replaces what the rows for the peer say, even a deny. */
#define POLICY_OVERRIDES (1U << 4)

/*
 * Addresses that an endpoint learned from DNS. Only the DNS proxy writes this map and the
 * next one.
 */
#define FQDN_PAIRS 8

struct fqdn_key {
	__u32 endpoint; /* id of the endpoint */
	__u8 addr[16];
};

/*
 * The rows of these classes apply to the address. A new flow may use a class until it
 * expires.
 */
struct fqdn_value {
	__u64 class[FQDN_PAIRS];   /* 0: unused */
	__u32 expires[FQDN_PAIRS]; /* seconds of CLOCK_MONOTONIC */
};

#define FQDN_FLOWS 4

/* Some flows to the address of an fqdn_key; see fqdn.h. The DNS proxy writes them too. */
struct fqdn_flows {
	__u64 slot[FQDN_FLOWS]; /* protocol << 32 | source port << 16 | destination port; 0: none */
	__u32 more;		/* not 0: there may be connections without a slot */
	__u32 pad;
};

/* The only element of the map `proxy`: the ports of the proxies. */
struct proxy {
	__be16 port;	 /* UDP and TCP, at the wildcard address of both families; 0: no proxy */
	__be16 own_port; /* the same, at PROXY_OWN4 or PROXY_OWN6 of an endpoint; 0: no proxy */
	__be16 l7_port;	 /* TCP, for the proxy for requests; 0: no proxy */
	__u8 pad[2];
};

/*
 * The proxy has separate sockets for each endpoint, so that no endpoint can fill those of
 * others. Their address is the endpoint's id in a range that no host has. Packets reach
 * them only through sk_assign: 240.0.0.0/4 (RFC 1112) and 100::/64 (RFC 6666).
 */
#define PROXY_OWN4 0xf0000000U
#define PROXY_OWN6 0x01000000U /* the first 32 bits */

#define MARK_MASK 0xf00U
#define MARK_REPLY 0x100U      /* replies of containers, which need no masquerade */
#define MARK_TO_PROXY 0x200U   /* packets that a routing rule sends to the local host */
#define MARK_CLIENT 0x300U     /* packets from the tunnel whose sender is outside the cluster */
#define MARK_STRAIGHT 0x400U   /* packets between nodes without the tunnel, with a known sender */
#define MARK_BY_HOST 0x500U    /* the same, if they pass through the host's network stack */
#define MARK_BY_TUNNEL 0x600U  /* packets that a routing rule sends to the tunnel */
#define MARK_ADOPTED 0x700U    /* packets of adopted endpoints, which were judged when they left */
#define MARK_OUTSIDE 0x800U    /* packets that arrive at the master of the containers' slaves */
#define MARK_SERVED 0x900U     /* packets for a service that are delivered to the backend */
#define MARK_NAMED 0xa00U      /* packets of a container to another node, see named.h */
#define MARK_FROM_PROXY 0xb00U /* the proxy's sockets, and so the packets that they send */
#define MARK_PROBE 0xc00U      /* the agent's socket that probes services */
#define MARK_SEALED 0xd00U     /* packets of a node that have come through the tunnel, see seal.h */
#define MARK_AGAIN 0xe00U      /* packets that a program has sent to its own hook, see again.h */
#define MARK_UNROUTED 0xf00U   /* replies of backends from send_unrouted() */
/* Two kinds of the agent's sockets, under MARK_SOCKET_MASK. internal/x/mark sets them. */
#define MARK_SOCKET_MASK (MARK_MASK | 7)
#define MARK_CHECK (MARK_PROBE | 2)   /* health checks and pings */
#define MARK_CLUSTER (MARK_PROBE | 4) /* connections to the port of another agent */
/* The host's firewall may forward these packets from outside: see admit(). No socket sends them. */
#define MARK_ADMITTED MARK_PROBE
#define MARK_SCOUT MARK_UNROUTED /* at ingress, see scout.h */
/* With MARK_TO_PROXY: the packet enters through another interface than the loopback (ADR 67). */
#define MARK_NOT_LOOPED 0x8U
/* Bits in addition to MARK_FROM_PROXY. bpf/abi has all of them. */
#define MARK_CROSSING 0x8U   /* to servers, past connection tracking (crossing.h) */
#define MARK_ANSWERS 0x10U   /* to clients, not to servers */
#define MARK_TUNNELLED 0x40U /* packets that a routing rule sends to the tunnel */
#define MARK_JUDGED 0x80U    /* requests of a client that only the proxy knows */

/* An interface of the node. The key is its number. */
struct device {
	__u8 mac[6];
	__u8 pad[2];
};

/*
 * Policy generations. An address uses the slot generation_slot(addr). If a change can
 * affect a verdict about the address, user space writes the rows and then adds 1 to that
 * slot. If the row of a CIDR changes, it adds 1 to every slot.
 */
#define GENERATION_SLOTS 4096

/* The only element of the map `generations`. User space maps it into its memory. */
struct generations {
	__u32 slot[GENERATION_SLOTS];
};

/*
 * What one holder uses in the maps that all containers share. Each container is two
 * holders: one for the packets that it sends, and one for those that come to it through the
 * host's network stack. So a flood from outside does not use up what the container itself
 * needs.
 */
#define HOLDER_ID(ifindex, direction) ((ifindex) << 1 | (direction)) /* never 0 */
#define HOLDER_SLOTS 4096

/* The resources of which a holder can only use a share. */
enum share {
	SHARE_FLOWS = 0,     /* conntrack: beyond the share, only established flows stay */
	SHARE_FRAGMENTS = 1, /* datagrams that come in fragments: evicted beyond the share */
	SHARE_HELD = 2,	     /* fragments before the first one: dropped beyond the share */
	SHARE_EVENTS = 3,    /* events: not sent beyond the share */
	SHARE_MAX,
};

/* Indexes of struct shares.room. For conntrack, 0 is IPv4 and 1 is IPv6. */
#define SHARE_ROOM_FRAGMENTS 2
#define SHARE_ROOM_EVENTS 3 /* bytes */

/*
 * Fragments from containers wait in the host's network stack until their datagram is
 * complete. They can wait 30 seconds, and there are 4 MiB for all containers
 * (net.ipv4.ipfrag_time, ipfrag_high_thresh), which is room for about 1,800 fragments. So
 * each holder is charged for the fragments of incomplete datagrams. The charge decreases by
 * PARTIAL_A_SECOND each second. It is stored as the time at which it will be 0, in this
 * unit. So within 30 seconds, a holder can send twice as many fragments as it can have at
 * the same time.
 */
#define PARTIAL_ROOM 900
#define PARTIAL_A_SECOND 15

/* A datagram of which a container has sent some fragments, in order from the first one. */
struct partial_value {
	__u32 next;   /* offset of the next fragment; PARTIAL_GAP: one is missing */
	__u32 charge; /* charge for its fragments so far */
};

#define PARTIAL_GAP 0xffffffff

/*
 * Use in the current period of FRAGMENT_SECONDS and in the previous one. The index is the
 * lowest bit of the period's number.
 */
struct recent {
	__u32 period;
	__s32 firsts[2]; /* rows in the map `fragments` */
	__s32 held[2];	 /* slots in the map `held` */
};

struct holder {
	__u32 id;	/* HOLDER_ID; 0: unused */
	__u32 flows[2]; /* entries in ct4 and ct6; user space recounts them from time to time */
	struct recent recent;
	__u64 events_end;	  /* position in the ring buffer where its last event ends */
	__u32 events;		  /* bytes since the reader had read all of its events */
	__u32 refused[SHARE_MAX]; /* how often it could not get more */
	__u32 partial;		  /* see PARTIAL_ROOM */
};

/* The only element of the map `shares`. User space maps it into its memory. */
struct shares {
	__u32 room[4];	     /* how much there is in total; written by user space */
	__u32 flows[2];	     /* sum over all holders */
	__u32 overflowed[2]; /* flows that were beyond their holder's share */
	__u32 drained[2];    /* unused; it keeps the layout */
	struct recent recent;
	__u32 partial; /* sum over all holders */
	struct holder holder[HOLDER_SLOTS];
};

/*
 * The only element of the map `config`. In a new map it is zero: then both address families
 * are disabled, and no packet passes.
 */
struct config {
	__u8 gateway_mac[6]; /* of the host side of every veth pair */
	__u8 enable_ipv4;
	__u8 enable_ipv6;
	__u8 new_flow_events; /* send an EVENT_NEW_FLOW for each allowed flow */
	__u8 handover;	      /* unused */
	__u8 ipvs;	      /* the host has the addresses of services, for kube-proxy */
	__u8 passive;	      /* containers have no programs, so the tunnel must not reach them */
	__u32 tcp_established_seconds; /* lifetimes of an idle flow; tcp_* also apply to SCTP */
	__u32 tcp_syn_seconds;	       /* until the first reply */
	__u32 tcp_closing_seconds;     /* after a RST, or a FIN from both sides */
	__u32 other_seconds;
};

/*
 * What the first fragment of a datagram showed, for the following ones. If other fragments
 * came before the first one, the row has known 0.
 */
struct fragment_key {
	__u8 src[16]; /* IPv4 as ::ffff:a.b.c.d */
	__u8 dst[16];
	__u32 id;	/* in network byte order */
	__u32 ifindex;	/* where the fragment was seen, together with the direction */
	__u8 protocol;	/* only for IPv4: in IPv6, fragments can have different ones */
	__u8 direction; /* enum direction */
	__u8 outside;	/* the fragment came from outside the node */
	__u8 pad;
};

struct fragment_value {
	__u32 expires; /* seconds of CLOCK_MONOTONIC */
	__be16 src_port;
	__be16 dst_port;
	__be16 policy_port;
	__u8 protocol;
	__u8 flags; /* the flags from the parser */
	__u8 icmp_type;
	__u8 icmp_code;
	__u8 known;
	__u8 pad;
};

/*
 * Lifetime of remembered first fragments and of held fragments. It is long enough for
 * reordered packets, and short enough that an identifier is not used again.
 */
#define FRAGMENT_SECONDS 5

/* Fragments that came before the first one, in any order. */
#define HELD_SLOTS 256
#define HELD_BYTES 9216

enum held_state {
	HELD_FREE = 0,
	HELD_BUSY = 1, /* a CPU is reading or writing it */
	HELD_FULL = 2,
};

struct held_value {
	__u32 state; /* enum held_state, changed atomically */
	__u32 expires;
	__u32 length;
	__u32 pad;
	struct fragment_key key;
	__u32 pad2;
	__u8 frame[HELD_BYTES];
};

/* The only element of the map `clock`. It is written and read as one word. */
struct clock {
	__u32 monotonic_seconds;
	__u32 jiffy; /* the time at which they were read */
};

/* The map `counters` is indexed by reason * 2 + direction. */
#define COUNTER_INDEX(reason, direction) ((reason) * 2U + (direction))
#define COUNTER_SLOTS 512
/*
 * First packets that passed in audit mode. reason: REASON_POLICY_DEFAULT_DENY or _DENIED.
 */
#define COUNTER_AUDITED(reason, direction) (496U + COUNTER_INDEX(reason, direction))
#define COUNTER_LOST_EVENTS 510U /* events that did not fit into the ring buffer */

struct counter_value {
	__u64 packets;
	__u64 bytes;
};

enum direction {
	DIR_EGRESS = 0,	 /* leaving a container */
	DIR_INGRESS = 1, /* entering a container */
};

/* Why a packet was dropped. The numbers must never change; add new ones at the end. */
enum reason {
	REASON_FORWARDED = 0,
	REASON_POLICY_DEFAULT_DENY = 1, /* no rule allows it */
	REASON_POLICY_DENIED = 2,	/* a deny rule matches */
	REASON_POLICY_REVOKED = 3,	/* policy no longer allows an established flow */
	REASON_SPOOFED_MAC = 4,
	REASON_SPOOFED_ADDRESS = 5,
	REASON_UNKNOWN_ETHERTYPE = 6,
	REASON_MALFORMED = 7,
	REASON_FRAGMENT = 8, /* the first one was not seen, and there was no room for this one */
	REASON_EXTENSION_HEADER = 9,
	REASON_UNKNOWN_PROTOCOL = 10,
	REASON_NO_ENDPOINT = 11, /* the interface has no row in the map `endpoints` */
	REASON_CT_FULL = 12,
	REASON_ICMP_UNSOLICITED = 13,
	REASON_MULTICAST = 14,
	REASON_IPV4_OPTIONS = 15,
	REASON_DISABLED_FAMILY = 16,
	REASON_NEIGHBOUR = 17,	     /* an ARP or ND request that we do not answer */
	REASON_FRAGMENT_TINY = 18,   /* it cuts or overwrites a transport header */
	REASON_FRAGMENT_HELD = 19,   /* it came before the first one, and is sent again after it */
	REASON_PROXY_MISSING = 20,   /* for a proxy that does not listen */
	REASON_PROXY_BYPASSED = 21,  /* it would bypass a proxy, to or from a server */
	REASON_NO_BACKEND = 22,	     /* the service has no backend that this node may choose */
	REASON_SOURCE_RANGE = 23,    /* the service is only for clients in other ranges */
	REASON_NAT_FULL = 24,	     /* no port is free for that destination */
	REASON_TUNNEL_STRANGER = 25, /* through the tunnel, from a machine that is not a node */
	REASON_TUNNEL_SOURCE = 26,   /* through the tunnel, with a source of another node */
	REASON_TUNNEL_FORGED = 27, /* a container sends packets of the tunnel protocol to a node */
	REASON_CLIENT_UNKNOWN =
		28,		/* its address was lost, and rules keep out some that it might be */
	REASON_NO_SERVICE = 29, /* for the address of a service, but not served */
	REASON_DESTINATION_UNKNOWN = 30, /* it might be a container that the rules deny */
	REASON_NOT_ENCRYPTED = 31,	 /* between nodes, and it is or would be in clear text */
	REASON_PORTLESS_POLICY = 32,	 /* a protocol without ports, of an endpoint under policy */
	REASON_PORTLESS_NODE = 33,   /* a protocol without ports, between a container and a node */
	REASON_PORTLESS_NAT = 34,    /* a protocol without ports, whose source must be translated */
	REASON_NOT_MASQUERADED = 35, /* it would leave with the address of a container */
	REASON_CONNECTION_LOST = 36, /* to a service, but its backend or its record is gone */
	REASON_NODE_FIREWALL = 37,   /* nftables or iptables have dropped it: netfilter.c */
	REASON_MAX,
};

enum event_type {
	EVENT_DROP = 1,
	EVENT_NEW_FLOW = 2, /* the first packet of an allowed flow */
	EVENT_CLOSED = 3,
	EVENT_AUDITED = 4, /* passed in audit mode; reason: why it would have been dropped */
};

struct event {
	__u64 time_ns; /* on the boot clock */
	__u64 row;     /* policy row that decided; 0: none */
	__u64 table;   /* its table or, for a default deny, the table without a matching row */
	__u64 src_peer;
	__u64 dst_peer;
	__u8 src[16]; /* IPv4 as ::ffff:a.b.c.d */
	__u8 dst[16];
	__be16 src_port; /* ICMP: type */
	__be16 dst_port; /* ICMP: code */
	__u32 length;
	__u32 endpoint; /* id of the endpoint whose policy or check decided */
	__u32 ifindex;
	__u8 type;	/* enum event_type */
	__u8 direction; /* enum direction */
	__u8 protocol;
	__u8 reason; /* enum reason */
	__be16 ethertype;
	__u16 dscp; /* of the IP header, with the bits below */
};

/* Older programs set neither bit, and their events may still be in the ring buffer. */
#define EVENT_OPENS (1U << 8)	  /* as PKT_OPENS */
#define EVENT_CONTINUES (1U << 9) /* TCP or SCTP, and not the first packet of a connection */

#define EVENT_FORWARDED (1U << 10) /* another node has chosen the destination as a backend */

/* The address and port of a service, as its client has dialled them. */
struct dialled {
	__u8 addr[16]; /* IPv4 as ::ffff:a.b.c.d */
	__be16 port; /* 0: the client has dialled the destination itself, or the node cannot know */
	__u8 pad[6];
};

/* A record of the map `events`. The last release writes and reads only the event. */
struct report {
	struct event event;
	struct dialled dialled;
};
