/* SPDX-License-Identifier: (GPL-2.0-only OR BSD-2-Clause) */
/*
 * This file finds out whether the running process imports splice(2), or epoll and ioctl. It reads
 * the process's own memory, because an agent in a pod sees neither other processes nor their files.
 * It follows the dynamic linker's list of loaded objects, as a debugger does, and looks at the
 * symbol of each relocation. elf(5) describes the structs. A BPF program cannot wait for a page
 * that is not mapped yet. Then there is no answer.
 */
#pragma once

#include "maps/abi_sockops.h"
#include "kernel/kernel_fields.h"

#define AT_PHDR 3
#define AT_PHENT 4
#define AT_PHNUM 5
#define AT_BASE 7
#define AT_SYSINFO_EHDR 33

#define PT_DYNAMIC 2
#define PT_PHDR 6

#define DT_PLTRELSZ 2
#define DT_STRTAB 5
#define DT_SYMTAB 6
#define DT_RELA 7
#define DT_RELASZ 8
#define DT_DEBUG 21
#define DT_JMPREL 23
#define DT_RELACOUNT 0x6ffffff9

#define SIGURG 23
#define SA_ONSTACK 0x08000000

/* An entry of the auxiliary vector, or of a dynamic section. The tag 0 ends both. */
struct elf_pair {
	__u64 tag, value;
};

struct elf_segment {
	__u32 type, flags;
	__u64 offset, address, unused[4];
};

struct elf_relocation {
	__u64 offset;
	__u32 type, symbol;
	__u64 addend;
};

struct elf_symbol {
	__u32 name;
	__u16 unused;
	__u16 section; /* 0: another object defines it */
	__u64 value, size;
};

/* The first fields of r_debug and link_map in <link.h>, of glibc and musl. */
struct elf_objects {
	__u64 version, first, unused;
	__u32 changing;
};

struct elf_object {
	__u64 base, name, dynamic, next;
};

/* The most reads for one program. Each takes about 50 ns. */
#define SCAN_READS 200000

#define IMPORTS_SPLICE 1
#define IMPORTS_IOCTL 2
#define IMPORTS_EPOLL 4

/* From the dynamic section of an object. */
struct dynamic {
	__u64 objects, symbols, names;
	__u64 data, data_bytes, relative; /* relocations; the relative ones come first */
	__u64 calls, calls_bytes;
};

/* An object of a program, at the addresses where one process and its children have it. */
struct loaded {
	struct program_key program; /* without code_pages */
	__u64 base;
	struct dynamic dynamic;
};

/*
 * The IMPORTS_* of each object. After fork(2) the pages of files are not mapped, so a child that
 * loads another library needs what was found in its parent. A key without a dynamic section has the
 * address of the program's segments as its base, and its value is the address of that section.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct loaded);
	__type(value, __u64);
} scanned SEC(".maps");

struct scan {
	__u32 failed, reads;
	__u64 imports, all_imports; /* of this object, and of those before it */
	__u64 table;		    /* what the innermost loop reads */
	__u64 vdso;
	struct elf_object object;
	struct loaded is;
};

/* The results of a step of bpf_loop. */
#define NEXT 0
#define STOP 1

/*
 * Fills memory with zeros that the verifier does not know. Linux 6.1 follows only one step of
 * bpf_loop, and would remove code that known values keep from running in that step.
 */
#define CLEAR(variable) bpf_probe_read_kernel(&(variable), sizeof(variable), 0)

static __always_inline bool scan_read(struct scan *s, void *to, __u32 size, __u64 from)
{
	if (s->reads++ < SCAN_READS && !bpf_probe_read_user(to, size, (const void *)from))
		return true;
	s->failed = 1;
	return false;
}

static long scan_segment(__u32 i, struct scan *s)
{
	struct elf_segment segment;

	if (!scan_read(s, &segment, sizeof(segment), s->table + i * sizeof(segment)))
		return STOP;
	if (segment.type == PT_PHDR) /* it comes before the others */
		s->object.base = s->table - segment.address;
	if (segment.type != PT_DYNAMIC)
		return NEXT;
	s->object.dynamic = s->object.base + segment.address;
	return STOP;
}

static long scan_dynamic_entry(__u32 i, struct scan *s)
{
	struct elf_pair e;
	__u64 address;

	if (!scan_read(s, &e, sizeof(e), s->object.dynamic + i * sizeof(e)))
		return STOP;
	/* glibc adds the base to most of these addresses, and musl to none. */
	address = e.value < s->object.base ? s->object.base + e.value : e.value;
	switch (e.tag) {
	case 0:
		return STOP;
	case DT_DEBUG:
		s->is.dynamic.objects = e.value;
		break;
	case DT_SYMTAB:
		s->is.dynamic.symbols = address;
		break;
	case DT_STRTAB:
		s->is.dynamic.names = address;
		break;
	case DT_RELA:
		s->is.dynamic.data = address;
		break;
	case DT_RELASZ:
		s->is.dynamic.data_bytes = e.value;
		break;
	case DT_RELACOUNT:
		s->is.dynamic.relative = e.value;
		break;
	case DT_JMPREL:
		s->is.dynamic.calls = address;
		break;
	case DT_PLTRELSZ:
		s->is.dynamic.calls_bytes = e.value;
		break;
	}
	return NEXT;
}

static __always_inline bool scan_dynamic(struct scan *s)
{
	CLEAR(s->is.dynamic);
	bpf_loop(SCAN_READS, scan_dynamic_entry, s, 0);
	return !s->failed;
}

static long scan_relocation(__u32 i, struct scan *s)
{
	struct elf_relocation r;
	struct elf_symbol symbol;
	__u64 name;

	if (!scan_read(s, &r, sizeof(r), s->table + i * sizeof(r)))
		return STOP;
	if (!r.symbol)
		return NEXT;
	if (!scan_read(s, &symbol, sizeof(symbol),
		       s->is.dynamic.symbols + r.symbol * sizeof(symbol)))
		return STOP;
	if (symbol.section)
		return NEXT;
	if (!scan_read(s, &name, sizeof(name), s->is.dynamic.names + symbol.name))
		return STOP;
	/* The names are in little endian, and end with 0. */
	if (name << 8 == 0x6563696c7073ULL << 8)
		s->imports |= IMPORTS_SPLICE;
	if (name << 16 == 0x6c74636f69ULL << 16)
		s->imports |= IMPORTS_IOCTL;
	if (name == 0x74635f6c6c6f7065) /* the beginning of epoll_ctl */
		s->imports |= IMPORTS_EPOLL;
	return NEXT;
}

static __always_inline bool scan_relocations(struct scan *s, __u64 table, __u64 bytes)
{
	__u64 count = bytes / sizeof(struct elf_relocation);

	s->table = table;
	bpf_loop(count < SCAN_READS ? count : SCAN_READS, scan_relocation, s, 0);
	return !s->failed;
}

static long scan_object(__u32 i __attribute__((unused)), struct scan *s)
{
	const struct dynamic *d = &s->is.dynamic;
	__u64 relative, *known;

	if (!s->object.next || !scan_read(s, &s->object, sizeof(s->object), s->object.next))
		return STOP;
	if (s->vdso && s->object.base == s->vdso) /* it imports nothing */
		return NEXT;
	if (!scan_dynamic(s))
		return STOP;
	s->is.base = s->object.base;
	known = bpf_map_lookup_elem(&scanned, &s->is);
	if (known) {
		s->all_imports |= *known;
		return NEXT;
	}
	CLEAR(s->imports);
	relative = d->relative * sizeof(struct elf_relocation);
	if (!scan_relocations(s, d->calls, d->calls_bytes) ||
	    !scan_relocations(s, d->data + relative, d->data_bytes - relative))
		return STOP;
	bpf_map_update_elem(&scanned, &s->is, &s->imports, BPF_ANY);
	s->all_imports |= s->imports;
	return NEXT;
}

/* What the kernel has told a process about its program. */
struct started {
	const struct elf_pair *vector;
	__u64 segments, segment_size, segment_count, linker, vdso;
};

static long read_vector(__u32 i, struct started *s)
{
	struct elf_pair e;

	bpf_probe_read_kernel(&e, sizeof(e), s->vector + i); /* an error gives zeros */
	if (e.tag == AT_PHDR)
		s->segments = e.value;
	if (e.tag == AT_PHENT)
		s->segment_size = e.value;
	if (e.tag == AT_PHNUM)
		s->segment_count = e.value;
	if (e.tag == AT_BASE)
		s->linker = e.value;
	if (e.tag == AT_SYSINFO_EHDR)
		s->vdso = e.value;
	return e.tag ? NEXT : STOP;
}

/*
 * Reports whether a process has Go's runtime, which calls splice without importing it. That
 * runtime preempts goroutines with SIGURG, on a stack for signals.
 */
static __always_inline bool runs_go(__u64 task)
{
	struct sighand_struct *signals = KERNEL_FIELD(task_struct, task, sighand);

	return KERNEL_FIELD(sighand_struct, signals, action[SIGURG - 1].sa.sa_flags) & SA_ONSTACK;
}

/* Sets s->object.dynamic to the address of the program's dynamic section. */
static __always_inline bool find_dynamic(struct scan *s, const struct started *started)
{
	const __u64 *known;

	s->is.base = s->table = started->segments;
	s->is.dynamic.objects = started->linker;
	known = bpf_map_lookup_elem(&scanned, &s->is);
	if (known) {
		s->object.dynamic = *known;
		return true;
	}
	bpf_loop((__u16)started->segment_count, scan_segment, s, 0);
	if (s->failed)
		return false;
	bpf_map_update_elem(&scanned, &s->is, &s->object.dynamic, BPF_ANY);
	return true;
}

/*
 * Returns the kind of the running process. It may call splice unless it has 64 bits and is linked
 * dynamically, and neither its program nor a library imports splice. PROGRAM_NEW: that cannot be
 * read now. Global, so verified only once.
 */
__noinline enum program_kind scan_process(const struct program_key *program)
{
	__u64 task = bpf_get_current_task();
	struct mm_struct *mm = KERNEL_FIELD(task_struct, task, mm);
	struct elf_objects objects;
	struct started started;
	struct scan s;

	if (!program)
		return PROGRAM_NEW;
	CLEAR(started);
	CLEAR(s);
	started.vector = (const void *)&mm->saved_auxv;
	bpf_loop(64, read_vector, &started, 0);
	if (!started.linker || started.segment_size != sizeof(struct elf_segment) || runs_go(task))
		return PROGRAM_SPLICES;
	s.is.program = *program;
	s.is.program.code_pages = 0;
	s.vdso = started.vdso;
	if (!find_dynamic(&s, &started) || !scan_dynamic(&s) ||
	    !scan_read(&s, &objects, sizeof(objects), s.is.dynamic.objects) || objects.changing)
		return PROGRAM_NEW;
	s.object.next = objects.first;
	bpf_loop(SCAN_READS, scan_object, &s, 0);
	if (s.all_imports & IMPORTS_SPLICE)
		return PROGRAM_SPLICES;
	if (s.failed || !objects.first)
		return PROGRAM_NEW;
	return s.all_imports == (IMPORTS_IOCTL | IMPORTS_EPOLL) ? PROGRAM_COUNTS : PROGRAM_READS;
}
