/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* The layout of the maps and messages of l2.h. bpf/abi/l2.go has the same in Go. */
#pragma once

#include "maps/abi.h"

/* An address of services that the log gives to this node. */
struct l2_address {
	__u64 revision;	  /* of the event that gave it to this node */
	__u64 interfaces; /* the set of interfaces on which the node answers; never 0 */
};

/* An interface in a set. The set 0 has the interfaces of all sets. */
struct l2_link_key {
	__u64 interfaces;
	__u32 ifindex;
	__u32 pad;
};

struct l2_link {
	__u8 mac[6];
	__u16 pad;
};

/* The node that had an address before this one. */
struct l2_previous {
	__u32 until; /* seconds of CLOCK_MONOTONIC */
	__u32 ifindex;
	__u8 mac[6];
	__u16 pad;
};

/* A key of SipHash that only this node and one other have. */
struct l2_secret {
	__u64 k0;
	__u64 k1;
};

/* The only element of the map `l2_config`. It is zero unless an L2 policy selects the node. */
struct l2_config {
	__u64 node;	/* the number of this node */
	__u64 session;	/* random; claims for another session do not count */
	__u64 revision; /* `l2_addresses` has all moves up to this revision */
	__u32 cluster;
	__u32 pad;
	__u8 endings[512]; /* a bit for the last 12 bits of each address in `l2_addresses` */
};

#define ETHERTYPE_L2 0x88b5 /* for local experiments and private protocols: IEEE 802 */
#define L2_MOVES_MAX 32	    /* in one claim */

enum l2_kind {
	L2_HELLO = 1,	 /* says how far the sender's log is; it has no tag */
	L2_CLAIM = 2,	 /* lists addresses that belong to others than the receiver */
	L2_TAKEN = 3,	 /* confirms a claim that concerned no address of the sender */
	L2_RELEASED = 4, /* to all: the sender has stopped to answer for some addresses */
};

/* A message between nodes, after the Ethernet header. Its numbers are little endian. */
struct l2_message {
	__u64 tag; /* SipHash-2-4 of all that follows */
	__u32 cluster;
	__u16 kind;	/* enum l2_kind */
	__u16 moves;	/* so many struct l2_move follow */
	__u64 node;	/* the sender */
	__u64 session;	/* the sender's; in a claim, the receiver's */
	__u64 revision; /* the sender's l2_config.revision */
	__u64 about;	/* hello: the revision of the newest move; confirmation: the claim's tag */
};

struct l2_move {
	__u8 addr[16];
	__u64 revision;
};
