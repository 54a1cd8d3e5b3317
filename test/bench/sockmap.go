package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// sockmapAlone is a veth pair whose TCP data goes from socket to socket with nothing asked: no policy, no
// counters, and no order between the two ways. It is what the kernel can give at most.
func sockmapAlone(ctx context.Context, pt *path) (_ func() error, err error) {
	if err := pt.shell(ctx, joined); err != nil {
		return nil, err
	}
	var open []interface{ Close() error }
	down := func() error {
		var errs []error
		for i := range open {
			errs = append(errs, open[len(open)-1-i].Close())
		}
		return errors.Join(errs...)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("sockmap: %w", err), down())
		}
	}()
	cgroup, err := testns.NewCgroup()
	if err != nil {
		return nil, err
	}
	open, pt.cgroup = append(open, cgroup), cgroup.Path()
	// By the ports of an end: its own, then the other one's.
	ends, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.SockHash, KeySize: 8, ValueSize: 4, MaxEntries: 1024})
	if err != nil {
		return nil, err
	}
	open = append(open, ends)
	// key writes two ports into the key at the top of the stack: of a field in host byte order and of one in the network's.
	key := func(local, remote int16, localAt, remoteAt int16) asm.Instructions {
		return asm.Instructions{
			asm.Mov.Reg(asm.R6, asm.R1),
			asm.LoadMem(asm.R3, asm.R6, local, asm.Word), asm.StoreMem(asm.RFP, localAt, asm.R3, asm.Word),
			asm.LoadMem(asm.R3, asm.R6, remote, asm.Word), asm.HostTo(asm.BE, asm.R3, asm.Word), asm.StoreMem(asm.RFP, remoteAt, asm.R3, asm.Word),
			asm.Mov.Reg(asm.R1, asm.R6), asm.LoadMapPtr(asm.R2, ends.FD()), asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, -8),
		}
	}
	// Offsets in struct bpf_sock_ops and struct sk_msg_md of linux/bpf.h.
	opened := append(asm.Instructions{
		asm.LoadMem(asm.R2, asm.R1, 0, asm.Word), // op
		asm.JEq.Imm(asm.R2, 4, "add"),            // BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB
		asm.JNE.Imm(asm.R2, 5, "out"),            // BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB
	}, key(68, 64, -8, -4)...)
	opened[3] = opened[3].WithSymbol("add")
	opened = append(opened, asm.Mov.Imm(asm.R4, 0), asm.FnSockHashUpdate.Call(), asm.Mov.Imm(asm.R0, 1).WithSymbol("out"), asm.Return())
	sends := append(key(64, 60, -4, -8), asm.Mov.Imm(asm.R4, 1), asm.FnMsgRedirectHash.Call(), asm.Mov.Imm(asm.R0, 1), asm.Return())
	for _, p := range []ebpf.ProgramSpec{
		{Type: ebpf.SkMsg, AttachType: ebpf.AttachSkMsgVerdict, Instructions: sends},
		{Type: ebpf.SockOps, AttachType: ebpf.AttachCGroupSockOps, Instructions: opened},
	} {
		p.License = "Dual BSD/GPL"
		prog, err := ebpf.NewProgram(&p)
		if err != nil {
			return nil, err
		}
		open = append(open, prog)
		if p.Type == ebpf.SkMsg {
			err = link.RawAttachProgram(link.RawAttachProgramOptions{Target: ends.FD(), Program: prog, Attach: p.AttachType})
		} else {
			var l link.Link
			if l, err = link.AttachCgroup(link.CgroupOptions{Path: pt.cgroup, Attach: p.AttachType, Program: prog}); err == nil {
				open = append(open, l)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return down, nil
}
