package sockprobe

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// connection has both sockets of a TCP connection over the loopback. They block.
type connection struct{ sender, receiver int }

func connect() (c connection, err error) {
	c = connection{-1, -1}
	defer func() {
		if err != nil {
			c.close()
			err = fmt.Errorf("connection for a trial: %w", err)
		}
	}()
	listener, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return c, err
	}
	defer func() { _ = unix.Close(listener) }()
	if err := errors.Join(unix.Bind(listener, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), unix.Listen(listener, 1)); err != nil {
		return c, err
	}
	address, err := unix.Getsockname(listener)
	if err != nil {
		return c, err
	}
	c.sender, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return c, err
	}
	if err := errors.Join(unix.SetsockoptInt(c.sender, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1), unix.Connect(c.sender, address)); err != nil {
		return c, err
	}
	c.receiver, _, err = unix.Accept4(listener, unix.SOCK_CLOEXEC)
	return c, err
}

func (c connection) close() { _, _ = unix.Close(c.sender), unix.Close(c.receiver) }

func (c connection) send(message string) error {
	return unix.Send(c.sender, []byte(message), unix.MSG_NOSIGNAL)
}

// redirect is a map of sockets, whose program sends each message of one byte from socket to socket.
type redirect struct{ sockets *ebpf.Map }

// The keys of the map.
const (
	senderKey uint32 = iota
	receiverKey
)

func newRedirect() (redirect, error) {
	sockets, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.SockMap, KeySize: 4, ValueSize: 4, MaxEntries: 2})
	if err != nil {
		return redirect{}, fmt.Errorf("map for a trial: %w", err)
	}
	const sizeOffset, pass = 68, 1 // of sk_msg_md.size; SK_PASS
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SkMsg, License: "Dual BSD/GPL", Instructions: asm.Instructions{
		asm.LoadMem(asm.R2, asm.R1, sizeOffset, asm.Word),
		asm.Mov.Imm(asm.R0, pass),
		asm.JNE.Imm(asm.R2, 1, "end"),
		asm.LoadMapPtr(asm.R2, sockets.FD()),
		asm.Mov.Imm(asm.R3, int32(receiverKey)),
		asm.Mov.Imm(asm.R4, unix.BPF_F_INGRESS),
		asm.FnMsgRedirectMap.Call(), // if it fails, so does send
		asm.Return().WithSymbol("end"),
	}})
	if err == nil {
		err = errors.Join(link.RawAttachProgram(link.RawAttachProgramOptions{
			Target:  sockets.FD(),
			Program: program,
			Attach:  ebpf.AttachSkMsgVerdict,
		}), program.Close())
	}
	if err != nil {
		return redirect{}, errors.Join(fmt.Errorf("program for a trial: %w", err), sockets.Close())
	}
	return redirect{sockets}, nil
}

func (r redirect) close() { _ = r.sockets.Close() }

// join adds a connection to the map, and checks that a byte then arrives without a packet.
func (r redirect) join(c connection) error {
	err := errors.Join(r.sockets.Put(senderKey, uint32(c.sender)), r.sockets.Put(receiverKey, uint32(c.receiver)), c.send("x"))
	if err != nil {
		return err
	}
	if _, _, err := unix.Recvfrom(c.receiver, make([]byte, 1), unix.MSG_DONTWAIT); err != nil {
		return fmt.Errorf("no data arrives from socket to socket: %w", err)
	}
	info, err := unix.GetsockoptTCPInfo(c.sender, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err == nil && info.Data_segs_out != 0 {
		err = errors.New("the data of a trial went through the network stack")
	}
	return err
}
