/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * Fields of the kernel's own structs. Their offsets differ between kernels. The loader
 * finds each field by its name in the BTF of the running kernel.
 */
#pragma once

#include "kernel/kernel.h"

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

struct super_block {
	__u32 s_dev;
};

struct inode {
	unsigned long i_ino;
	__s64 i_size;
	struct super_block *i_sb;
};

struct file {
	__u32 f_flags;
	struct inode *f_inode;
};

struct mm_struct {
	struct file *exe_file;
	unsigned long exec_vm; /* pages of code */
	unsigned long saved_auxv[2];
};

struct sigaction {
	unsigned long sa_flags;
};

struct k_sigaction {
	struct sigaction sa;
};

struct sighand_struct {
	struct k_sigaction action[64];
};

struct task_struct {
	int tgid;
	struct mm_struct *mm;
	struct sighand_struct *sighand;
};

struct socket {
	struct file *file;
};

struct sock {
	struct {
		struct {
			int counter;
		} rmem_alloc;
	} sk_backlog;
	struct socket *sk_socket;
	int sk_rcvlowat;
};

struct tcp_sock {
	__u32 copied_seq; /* up to here, its process has read */
	__u32 write_seq;  /* up to here, its process has written */
};

#pragma clang attribute pop

#define AF_INET 2
#define O_NONBLOCK 04000
#define SOL_SOCKET 1
#define SO_SNDBUF 7
#define SO_RCVLOWAT 18

/*
 * A field of the struct at an address, which is given as a number; 0 if the address is not
 * valid.
 */
#define KERNEL_FIELD(type, address, field)                                                         \
	({                                                                                         \
		typeof(((struct type *)0)->field) value_ = 0;                                      \
		bpf_probe_read_kernel(&value_, sizeof(value_),                                     \
				      &((const struct type *)(address))->field);                   \
		value_;                                                                            \
	})
