// Package bpf contains the programs of the datapath. It loads them into the kernel, pins
// their maps, and attaches them to the host sides of veth pairs. Package dataplane writes
// the rows of the maps.
//
// Everything is pinned in a directory on a bpffs, in a subdirectory for the layout of the
// maps:
//
//	PIN/v1/maps/policy         each map
//	PIN/v1/links/7-from        TCX ingress of interface 7: from_container
//	PIN/v1/links/7-to          TCX egress of interface 7: to_container
//	PIN/v1/next/7-to           a new pin, before it gets the name above
//	PIN/v1/links/2-in          TCX ingress of interface 2, to the outside: uplink_in
//	PIN/v1/links/2-out         TCX egress of interface 2: uplink_out
//	PIN/v1/sockets/connect4    a program of a cgroup
//
// On a kernel without TCX, the programs of interface 7's filters are pinned instead of
// links.
//
// Close leaves programs and maps in the kernel, so traffic and policy continue while no
// agent runs. RemoveAll removes them.
package bpf

//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" endpoint endpoint.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" socket socket.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" uplink uplink.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" sockops sockops.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" listener listener.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" probe probe.c
//go:generate env BPF2GO_CC=clang-19 BPF2GO_STRIP=llvm-strip-19 GOPACKAGE=bpf go tool bpf2go -target bpfel -cflags "-std=gnu23 -O2 -g -mcpu=v3 -Wall -Wextra -Werror -fno-strict-aliasing -nostdinc -Iinclude" netfilter netfilter.c
