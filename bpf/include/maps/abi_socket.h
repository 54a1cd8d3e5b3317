/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/* Layout of what socket.c remembers about a socket. */
#pragma once

#include "kernel/kernel.h"

/* A service that a socket uses, and the backend for it. */
struct translation {
	__u8 service[16];
	__u8 backend[16];
	__be16 service_port;
	__be16 backend_port;
	__u32 used; /* serial number within the socket; 0: unused */
};

#define SOCKET_TRANSLATIONS 8

/* State of a socket. A connected socket has one translation, others can have several. */
struct socket_value {
	struct translation translation[SOCKET_TRANSLATIONS];
	__u32 serial;
	__u32 foreign; /* the newest backend is one as for CT_FOREIGN */
};
