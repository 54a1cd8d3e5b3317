package othernet

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// socketHooks are the hooks at which networks give sockets the address of a backend, with their names in bpftool.
var socketHooks = []struct {
	attach ebpf.AttachType
	name   string
}{
	{ebpf.AttachCGroupInet4Connect, "connect4"}, {ebpf.AttachCGroupInet6Connect, "connect6"},
	{ebpf.AttachCGroupUDP4Sendmsg, "sendmsg4"}, {ebpf.AttachCGroupUDP6Sendmsg, "sendmsg6"},
	{ebpf.AttachCGroupUDP4Recvmsg, "recvmsg4"}, {ebpf.AttachCGroupUDP6Recvmsg, "recvmsg6"},
}

// findPrograms notes the BPF programs of networks at the cgroup, and at the interfaces that outlive them.
func (s *survey) findPrograms() error {
	s.seenPrograms = map[ebpf.ProgramID]string{}
	defer func() { s.programs = s.seenPrograms }()
	err := s.findAtCgroup()
	for _, l := range s.links {
		name := l.Attrs().Name
		isPeer := name == "cilium_net" || name == "bpfout.cali" // it goes with the other end
		ofNetwork := isPeer || ofDevice(name) != nil || ofContainer(name) != nil
		isBridged := l.Type() == "veth" && l.Attrs().MasterIndex != 0
		if ofNetwork || isBridged || s.IsOwnDevice(name) {
			continue
		}
		failed := errors.Join(s.findFilters(l), s.findTCX(l), s.findXDP(l))
		if failed != nil && !errors.Is(failed, unix.ENODEV) {
			err = errors.Join(err, fmt.Errorf("BPF programs at %s: %w", name, failed))
		}
	}
	return err
}

func (s *survey) findAtCgroup() error {
	cgroup, err := os.Open(s.Cgroup)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer cgroup.Close()
	for _, hook := range socketHooks {
		attached, err := link.QueryPrograms(link.QueryOptions{Target: int(cgroup.Fd()), Attach: hook.attach})
		if errors.Is(err, unix.EBADF) { // it is no cgroup2
			return nil
		}
		if err != nil {
			return fmt.Errorf("BPF programs at %s: %w", s.Cgroup, err)
		}
		for _, p := range attached.Programs {
			detach := fmt.Sprintf("bpftool cgroup detach %s %s id %d", hostCgroup, hook.name, p.ID)
			if err := s.addAttached(p.ID, "the cgroup", detach); err != nil {
				return err
			}
		}
	}
	return nil
}

// hostCgroup and hostBPFFS are the usual paths on the host. The agent's container may have others.
const hostCgroup, hostBPFFS = "/sys/fs/cgroup", "/sys/fs/bpf"

func (s *survey) findFilters(l netlink.Link) error {
	name := l.Attrs().Name
	for i, parent := range []uint32{netlink.HANDLE_MIN_INGRESS, netlink.HANDLE_MIN_EGRESS} {
		filters, err := s.handle.FilterList(l, parent)
		if err != nil {
			return err
		}
		for _, f := range filters {
			p, ok := f.(*netlink.BpfFilter)
			if !ok || ofProgram(p.Name) == nil {
				continue
			}
			remove := fmt.Sprintf("tc filter del dev %s %s pref %d handle %#x bpf", name, [...]string{"ingress", "egress"}[i], p.Priority, p.Handle)
			s.add(ofProgram(p.Name), Object{Kind: ProgramKind, Name: "BPF programs at " + name, Commands: []string{remove}})
		}
	}
	return nil
}

func (s *survey) findTCX(l netlink.Link) error {
	for _, hook := range []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress} {
		attached, err := link.QueryPrograms(link.QueryOptions{Target: l.Attrs().Index, Attach: hook})
		if errors.Is(err, unix.EINVAL) { // a kernel without TCX
			return nil
		}
		if err != nil {
			return err
		}
		for _, p := range attached.Programs {
			id, _ := p.LinkID() // the networks attach only by links
			if err := s.addAttached(p.ID, l.Attrs().Name, fmt.Sprint("bpftool link detach id ", id)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *survey) findXDP(l netlink.Link) error {
	xdp := l.Attrs().Xdp
	if xdp == nil || xdp.ProgId == 0 {
		return nil
	}
	mode := "xdp"
	if xdp.AttachMode == nl.XDP_ATTACHED_SKB {
		mode = "xdpgeneric"
	}
	return s.addAttached(ebpf.ProgramID(xdp.ProgId), l.Attrs().Name, fmt.Sprintf("ip link set dev %s %s off", l.Attrs().Name, mode))
}

// addAttached notes a program if it is one of a network. A link ends with its pin. If the network has no pins, the
// command is detach.
func (s *survey) addAttached(id ebpf.ProgramID, at, detach string) error {
	name, known := s.programs[id]
	if !known {
		var err error
		name, err = programName(id)
		if err != nil {
			return err
		}
	}
	s.seenPrograms[id] = name
	n := ofProgram(name)
	if n == nil {
		return nil
	}
	o := Object{Kind: ProgramKind, Name: "BPF programs at " + at}
	for _, dir := range n.pins {
		if _, err := os.Stat(filepath.Join(s.BPFFS, dir)); err == nil {
			o.Commands = append(o.Commands, "rm -r "+filepath.Join(hostBPFFS, dir))
		}
	}
	if o.Commands == nil {
		o.Commands = []string{detach}
	}
	s.add(n, o)
	return nil
}

// findCiliumPins notes the pins that keep Cilium's maps and programs in memory.
func (s *survey) findCiliumPins() {
	if s.found[Cilium] == nil {
		return
	}
	for _, pattern := range []string{"cilium", "tc/globals/cilium_*"} {
		pins, _ := filepath.Glob(filepath.Join(s.BPFFS, pattern)) // the patterns are valid
		if len(pins) > 0 {
			remove := "rm -r " + filepath.Join(hostBPFFS, pattern)
			s.add(Cilium, Object{Kind: ProgramKind, Name: "BPF maps", Commands: []string{remove}, Idle: true})
		}
	}
}

// programName returns "" for a program that has gone. The library also reads all of its instructions.
func programName(id ebpf.ProgramID) (string, error) {
	p, err := ebpf.NewProgramFromID(id)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer p.Close()
	info, err := p.Info()
	if err != nil {
		return "", fmt.Errorf("BPF program %d: %w", id, err)
	}
	return info.Name, nil
}
