package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// tcxLink is a TCX link. The kernel detaches it when it is neither pinned nor open, or when
// its interface is removed.
type tcxLink struct{ link.Link }

var _ attachment = (*tcxLink)(nil)

// attachTCX attaches a program as the first one on the hook, and pins its link. The error
// is ebpf.ErrNotSupported if the kernel has no TCX.
func (o *Objects) attachTCX(ifindex int, h hook, prog *ebpf.Program) error {
	l, err := link.AttachTCX(link.TCXOptions{Interface: ifindex, Program: prog, Attach: h.attach, Anchor: link.Head()})
	if err != nil {
		return err
	}
	// If a link is closed without a pin, the kernel detaches it.
	return errors.Join(o.pinAttachment(l, ifindex, h), l.Close())
}

func (l *tcxLink) live(ifindex int, _ hook) (bool, error) {
	info, err := l.Info()
	if err != nil {
		return false, fmt.Errorf("link info: %w", err)
	}
	tcx := info.TCX()
	if tcx == nil {
		return false, errors.New("link info: not a TCX link; remove the pin")
	}
	return int(tcx.Ifindex) == ifindex, nil // 0 if the interface was removed
}

func (l *tcxLink) detach(int, hook) error { return l.Detach() }
