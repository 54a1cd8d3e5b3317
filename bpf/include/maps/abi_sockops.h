/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Layouts for accelerated sockets; see abi.h. */
#pragma once

#include "kernel/kernel.h"

/*
 * A container with accelerated sockets has two rows. One key is the cookie of its network
 * namespace, the other is its interface number with this bit.
 */
#define ACCELERATED_IFINDEX (1ULL << 63)

struct accelerated {
	__u32 ifindex; /* number of the host side */
	__u32 flags;   /* ACCELERATED_* */
};

#define ACCELERATED_ALWAYS (1U << 0) /* accelerate all of its sockets, whatever they do */
/* The agent's probe has shown that this kernel serves such receivers as TCP does. */
#define ACCELERATED_SPLICE (1U << 1)
#define ACCELERATED_BLOCKING (1U << 2)
#define ACCELERATED_FIONREAD (1U << 3)

/* A program, identified by its executable file and the size of its code with all libraries. */
struct program_key {
	__u64 inode;
	__u64 size;
	__u32 device;
	__u32 code_pages;
};

struct program_value {
	__u32 pid;  /* a process that runs the program or has run it */
	__u32 kind; /* enum program_kind */
};

enum program_kind {
	PROGRAM_NEW = 0,     /* its memory could not be read; the agent will try its files */
	PROGRAM_READS = 1,   /* it cannot call splice(2) */
	PROGRAM_SPLICES = 2, /* it may call splice(2) */
	PROGRAM_UNKNOWN =
		3, /* the agent could not read it either; the next process is read again */
	/*
	 * It cannot call splice(2), but has epoll and ioctl. If FIONREAD says 0, it may wait for an
	 * event that has already come, as nginx does.
	 */
	PROGRAM_COUNTS = 4,
};

/* One side of a connection, as that side sees it. */
struct end_key {
	__u8 addr[2][16]; /* its own address and the peer's; IPv4 as ::ffff:a.b.c.d */
	__be16 port[2];
	__u32 pad;
	__u64 netns; /* cookie if both sides are in one namespace, else 0 */
};

struct end_value {
	__u64 sock; /* the kernel's struct sock */
	struct program_key program;
	__u32 flags;   /* ACCELERATED_* of its container */
	__u32 ifindex; /* number of the container's host side */
};

/* Indexes of the map `paths`: which way messages went, and why. */
enum path {
	PATH_SOCKET = 0,  /* directly from socket to socket */
	PATH_ALONE = 1,	  /* the other side is not accelerated */
	PATH_POLICY = 2,  /* conntrack has no valid entry, or policy denies the flow */
	PATH_SPLICES = 3, /* the receiving program is excluded, or was not checked yet */
	PATH_BLOCKS = 4,  /* the receiving socket blocks */
	PATH_FULL = 5,	  /* the receiver still has much to read */
	PATH_UNREAD = 6,  /* the receiver has not read everything that came the usual way */
	PATH_MAX,
};
