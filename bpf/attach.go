package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/pin"
	"github.com/vishvananda/netlink"
)

// hook is the ingress or the egress of an interface, where a program runs. Containers' interfaces, the tunnel device
// and interfaces to the outside have different programs, and pins with different suffixes.
type hook struct {
	suffix string
	attach ebpf.AttachType // for TCX
	parent uint32          // for clsact
}

var (
	hookFrom = hook{"from", ebpf.AttachTCXIngress, netlink.HANDLE_MIN_INGRESS}
	hookTo   = hook{"to", ebpf.AttachTCXEgress, netlink.HANDLE_MIN_EGRESS}

	hookIn  = hook{"in", ebpf.AttachTCXIngress, netlink.HANDLE_MIN_INGRESS}
	hookOut = hook{"out", ebpf.AttachTCXEgress, netlink.HANDLE_MIN_EGRESS}

	// The hooks of the tunnel device.
	hookFromOverlay = hook{"overlay-from", ebpf.AttachTCXIngress, netlink.HANDLE_MIN_INGRESS}
	hookToOverlay   = hook{"overlay-to", ebpf.AttachTCXEgress, netlink.HANDLE_MIN_EGRESS}
)

// allHooks are in the order in which programs are detached: first those that let packets
// into the node.
var allHooks = []hook{hookFrom, hookFromOverlay, hookTo, hookToOverlay, hookIn, hookOut}

// attachment is the object that keeps a program on a hook. It is pinned.
type attachment interface {
	// live reports whether the holder is on that hook of that interface.
	live(ifindex int, h hook) (bool, error)
	// detach detaches the program. If it is not attached, that is no error.
	detach(ifindex int, h hook) error
	Close() error
}

// openPin opens the pin of a hook. The error is fs.ErrNotExist if there is none.
func openPin(path string) (attachment, error) {
	pinned, err := pin.Load(path, nil)
	if err != nil {
		return nil, err
	}
	switch p := pinned.(type) {
	case *ebpf.Program:
		return &filter{p}, nil
	case link.Link:
		return &tcxLink{p}, nil
	}
	return nil, errors.Join(errors.New("neither a link nor a program; remove the pin"), pinned.Close())
}

// Attach attaches both programs to the host side of a veth pair. The interface must be in
// the caller's network namespace. If that is not the one of the process, the goroutine must
// be locked to its thread. Existing programs of ours are replaced atomically, so every
// packet meets the old or the new ones. It can be repeated. It attaches to_container first,
// so that the reply to a container's first packet is already checked.
//
// It uses TCX, or filters on a clsact qdisc if the kernel has no TCX (before Linux 6.6). If
// both are possible, TCX replaces existing filters.
//
// The error can be ErrForeignFilter.
func (o *Objects) Attach(ifindex int) error {
	o.attaching.Lock()
	defer o.attaching.Unlock()
	if err := o.attach(ifindex, hookTo, o.ToContainer); err != nil {
		return fmt.Errorf("interface %d: %s: %w", ifindex, hookTo.attach, err)
	}
	if err := o.attach(ifindex, hookFrom, o.FromContainer); err != nil {
		return fmt.Errorf("interface %d: %s: %w", ifindex, hookFrom.attach, err)
	}
	return nil
}

func (o *Objects) attach(ifindex int, h hook, prog *ebpf.Program) error {
	path := o.linkPin(ifindex, h)
	held, err := openPin(path)
	if errors.Is(err, fs.ErrNotExist) {
		return o.attachNew(ifindex, h, prog, nil)
	}
	if err != nil {
		return fmt.Errorf("pin %s: %w", path, err)
	}
	live, err := held.live(ifindex, h)
	switch l, isLink := held.(*tcxLink); {
	case err != nil:
	case live && isLink:
		err = l.Update(prog)
	case live:
		err = o.attachNew(ifindex, h, prog, held)
	default:
		// The interface of this pin was removed, and its number is in use again.
		if err = os.Remove(path); err != nil {
			err = fmt.Errorf("stale pin: %w", err)
			break
		}
		err = o.attachNew(ifindex, h, prog, nil)
	}
	return errors.Join(err, held.Close())
}

// attachNew attaches a program in the best way that the kernel supports. old is the pinned
// filter that is running, or nil.
func (o *Objects) attachNew(ifindex int, h hook, prog *ebpf.Program, old attachment) error {
	if o.clsact {
		return o.attachFilter(ifindex, h, prog)
	}
	err := o.attachTCX(ifindex, h, prog)
	if errors.Is(err, ebpf.ErrNotSupported) {
		return o.attachFilter(ifindex, h, prog)
	}
	if err != nil || old == nil {
		return err
	}
	// A packet that passes TCX does not reach the filter any more.
	return old.detach(ifindex, h)
}

// pinAt pins an object, even if it was pinned elsewhere before. An existing pin is replaced in one step. pinAt first
// makes the pin in the directory named via, and then renames it. Concurrent callers need different directories.
func (o *Objects) pinAt(p pin.Pinner, path, via string) error {
	next := filepath.Join(o.dir, via, filepath.Base(path))
	if err := errors.Join(os.MkdirAll(filepath.Dir(next), 0o700), os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return fmt.Errorf("pin: %w", err)
	}
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("pin left by a crash: %w", err)
	}
	if err := p.Pin(next); err != nil {
		return err
	}
	if err := os.Rename(next, path); err != nil {
		return errors.Join(fmt.Errorf("pin: %w", err), os.Remove(next))
	}
	return nil
}

// pinAttachment pins p for a hook.
func (o *Objects) pinAttachment(p pin.Pinner, ifindex int, h hook) error {
	return o.pinAt(p, o.linkPin(ifindex, h), "next")
}

// Detach detaches both programs from an interface in the caller's network namespace and
// removes their pins, beginning with the program for packets from the container. If nothing
// is attached, or the interface was removed, that is no error.
func (o *Objects) Detach(ifindex int) error {
	for _, h := range []hook{hookFrom, hookTo} {
		if err := removePin(o.linkPin(ifindex, h), ifindex, h); err != nil {
			return fmt.Errorf("interface %d: %s: %w", ifindex, h.attach, err)
		}
	}
	return nil
}

// Attached returns the sorted numbers of the interfaces that have both programs. An
// interface with only one of them, as after a crash, is missing, so that the caller
// attaches the programs again. Call it in the interfaces' network namespace, like Attach.
func (o *Objects) Attached() ([]int, error) {
	pins, err := pinsIn(o.dir)
	if err != nil {
		return nil, err
	}
	from, to := make(map[int]bool), make(map[int]bool)
	for _, p := range pins {
		switch {
		case !p.live:
		case p.hook == hookFrom:
			from[p.ifindex] = true
		case p.hook == hookTo:
			to[p.ifindex] = true
		}
	}
	var attached []int
	for ifindex := range from {
		if to[ifindex] {
			attached = append(attached, ifindex)
		}
	}
	slices.Sort(attached)
	return attached, nil
}

// PruneLinks removes the pins that belong to no interface any more, and returns their
// sorted interface numbers. Call it in the interfaces' network namespace, like Attach.
func (o *Objects) PruneLinks() ([]int, error) {
	pins, err := pinsIn(o.dir)
	if err != nil {
		return nil, err
	}
	var pruned []int
	for _, p := range pins {
		if p.live {
			continue
		}
		if err := removePin(p.path, p.ifindex, p.hook); err != nil {
			return pruned, fmt.Errorf("pin %s: %w", p.path, err)
		}
		pruned = append(pruned, p.ifindex)
	}
	slices.Sort(pruned)
	return slices.Compact(pruned), nil
}

type hookPin struct {
	path    string
	ifindex int
	hook    hook
	live    bool // attached to the interface in the pin's name
}

// pinsIn reads the pins in the directory of a layout.
func pinsIn(layout string) ([]hookPin, error) {
	dir := filepath.Join(layout, "links")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("links: %w", err)
	}
	var pins []hookPin
	for _, e := range entries {
		p, err := parsePin(filepath.Join(dir, e.Name()))
		if err != nil {
			continue // it is from a later release, and RetireMaps removes it
		}
		held, err := openPin(p.path)
		if err != nil {
			return nil, fmt.Errorf("pin %s: %w", p.path, err)
		}
		p.live, err = held.live(p.ifindex, p.hook)
		if err := errors.Join(err, held.Close()); err != nil {
			return nil, fmt.Errorf("pin %s: %w", p.path, err)
		}
		pins = append(pins, p)
	}
	return pins, nil
}

// parsePin parses the name of a pin, such as 7-from.
func parsePin(path string) (hookPin, error) {
	number, suffix, _ := strings.Cut(filepath.Base(path), "-")
	ifindex, err := strconv.Atoi(number)
	for _, h := range allHooks {
		if err == nil && h.suffix == suffix {
			return hookPin{path: path, ifindex: ifindex, hook: h}, nil
		}
	}
	return hookPin{}, fmt.Errorf("%s is not a pin of varve; remove it", path)
}

// removePin removes a pin and detaches its program. It must detach explicitly: if another
// process has the link open, the program would continue.
func removePin(path string, ifindex int, h hook) error {
	held, err := openPin(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(held.detach(ifindex, h), os.Remove(path), held.Close())
}

func (o *Objects) linkPin(ifindex int, h hook) string {
	return filepath.Join(o.dir, "links", strconv.Itoa(ifindex)+"-"+h.suffix)
}
