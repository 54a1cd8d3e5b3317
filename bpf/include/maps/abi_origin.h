/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * The map `origins` tells the proxy for requests who opens a connection to a container here, and by
 * which way it came. A row matters only until the proxy has accepted the connection.
 */
#pragma once

#include "kernel/kernel.h"

/* The addresses and ports of the client's packets, as they enter the container. */
struct origin_key {
	__u8 src[16];
	__u8 dst[16];
	__be16 src_port;
	__be16 dst_port;
	__u8 protocol;
	__u8 pad[3];
};

/* How the answers of the proxy reach a client. The proxy has listeners for each way. */
enum way {
	WAY_ROUTED = 0,	   /* by the host's routes, past its connection tracking */
	WAY_TRACKED = 1,   /* through its connection tracking, which may have translated the flow */
	WAY_TUNNELLED = 2, /* through the tunnel, although the client has the address of a node */
	WAY_MAX,
};

struct origin_value {
	__u8 addr[16];	/* the client's address before another node replaced it; zero: unknown */
	__u32 identity; /* ID_WORLD: a client outside; 0: the source address is right */
	__u32 way;	/* enum way */
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct origin_key);
	__type(value, struct origin_value);
} origins SEC(".maps");
