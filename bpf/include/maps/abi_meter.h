/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Layout of the meters, which count the packets of connections. bpf/abi/meter.go has it in Go. */
#pragma once

#include "maps/abi.h"

/*
 * Values of meter.owner. The programs take a free meter, and wake one that sleeps. The agent takes
 * all other steps.
 *
 *   FREE -> TAKEN -> owned <-> owned | ASLEEP
 *     ^                |            |
 *     +--- RETIRED <---+------------+
 */
#define METER_FREE 0ULL
#define METER_TAKEN 1ULL   /* a program is filling it */
#define METER_RETIRED 2ULL /* it gets no more packets, except those that a CPU handles now */
#define METER_OWNED 4ULL   /* a bit; the upper bits stand for the connection: meter_owner() */
#define METER_ASLEEP 8ULL  /* a bit: its next packet must wake the agent */

struct amount {
	__u64 packets;
	__u64 bytes; /* from the IP header on */
};

/* An element of the map `meters`. Arrays have an element for each side of the record. */
struct meter {
	__u64 owner;
	struct amount sent[2];
	__u8 resent[2];	  /* how many old TCP segments the side has sent since the last answer */
	__u8 closed[2];	  /* it has sent a FIN, or the connection was reset */
	__u16 acked[2];	  /* ct_value.acked at the first of these segments */
	__u64 stalled_ns; /* since when the connection has stalled, on the boot clock; 0: it has not
			   */
	__u32 holder;
	__u8 client;	  /* the side that has opened the connection */
	__u8 stall_taken; /* the agent has recorded the stall */
	__u8 progressed;  /* a side has got more data acknowledged since the last old segment */
	__u8 pad;
	/* The usual packet needs only the cache line above. */
	__u64 first_resent_ns[2];
	__u64 last_resent_ns[2];
	struct report opening;
	struct amount taken[2]; /* what the agent has recorded of `sent` */
	__u64 pad2;
};

/* A side has stalled if it has resent this often, for this long, and the answer is overdue. */
#define STALL_RESENT 2
#define STALL_NS 2000000000ULL
#define STALL_ANSWER_NS 500000000ULL

#define METER_NEVER_WAKE 0x7fffffff

/* The only element of the map `meter_use`. The agent corrects the counts at each reading. */
struct meter_use {
	__u32 length;  /* of the map `meters`, whose element 0 is never used; from user space */
	__s32 wake_at; /* the agent wants to be woken as soon as this many are used */
	__s32 used;
	__u32 pad;
	__u64 missed;		  /* packets that have found no meter */
	__s32 held[HOLDER_SLOTS]; /* by HOLDER_ID modulo the length */
};
