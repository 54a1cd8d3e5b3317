/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* What user space and the programs share about packets between nodes. */
#pragma once

#include "kernel/kernel.h"

/*
 * The map `tunnels` says to which node an address belongs. Each range and each address of a
 * node has a row. So the map says where to send a packet, and who may have sent one. The
 * key is a struct ipcache_lpm_key.
 */
struct tunnel {
	__u64 node;    /* a hash of the node's name */
	__u8 ipv6[16]; /* address for packets of the tunnel; all zero: none in IPv6 */
	__be32 ipv4;   /* the same; 0: none in IPv4 */
	__u32 flags;   /* TUNNEL_* */
};

#define TUNNEL_HERE (1U << 0) /* it belongs to this node */
#define TUNNEL_NODE (1U << 1) /* an address of the node itself, not a range of its containers */

/*
 * The only element of the map `overlay`: this node's end of the tunnel. It can change with
 * a reboot.
 */
struct overlay {
	__u32 ifindex;	  /* number of the VXLAN device; 0: there is none */
	__be16 port;	  /* UDP port */
	__u8 enable_ipv4; /* other nodes can reach this one over IPv4, so it can also reach them */
	__u8 native;	  /* NATIVE_* */
};

#define NATIVE_TAKES (1U << 0) /* accept other nodes' packets without the tunnel */
#define NATIVE_SENDS (1U << 1) /* send without the tunnel if the host has another route */

/*
 * The only element of the map `framing`: what the programs may do without the host's
 * network stack.
 */
struct framing {
	__be32 ipv4; /* where they accept frames of the tunnel; 0: only the device does (frame.h) */
	/*
	 * Not 0: the stack encrypts packets to other nodes, so do not send them. It has
	 * decrypted the frames that the programs may read with a state that has this reqid.
	 */
	__u32 encrypted;
};

/*
 * The only element of the map `kept_open`: ports that no policy for nodes can close between
 * nodes.
 */
struct kept_open {
	__be16 cluster; /* TCP */
	__be16 tunnel;	/* UDP */
};

/* The only element of the map `host_firewall`. */
struct host_firewall {
	__u16 first_ephemeral; /* the lowest port that the host gives to its own clients */
	__u8 admits_anybody;   /* the cluster port is also open to machines that are no nodes */
	__u8 pad;
};

/*
 * MAC addresses inside the tunnel. They are the same on every node, and the device has the
 * first one. The kernel drops packets whose source is the MAC address of the device itself.
 */
#define OVERLAY_MAC ((const __u8[6]){ 0x02, 't', 'u', 'n', 'n', 'l' })
#define OVERLAY_SENDER ((const __u8[6]){ 0x02, 's', 'e', 'n', 'd', 'r' })
