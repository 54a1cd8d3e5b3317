package bpf

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// A converter converts a conntrack entry from an older layout to this one. The slices
// contain the entry in memory, with the sizes of the older map. Its generation is
// overwritten, so that the flow is judged again.
type converter struct {
	ct4 func(key, value []byte) (abi.CT4Key, abi.CTValue)
	ct6 func(key, value []byte) (abi.CT6Key, abi.CTValue)
}

// tcActShot is TC_ACT_SHOT of linux/pkt_cls.h.
const tcActShot = 2

// converters contains the converters by layout. Layout 1 is the first one.
var converters = map[int]converter{}

// predecessor is a directory with pins of another layout whose programs are running.
type predecessor struct {
	dir      string
	convert  converter
	ct4, ct6 *ebpf.Map
	// ct4Overflow and ct6Overflow are for flows beyond their holder's share; nil in layouts
	// without these maps.
	ct4Overflow, ct6Overflow *ebpf.Map
}

func (p *predecessor) close() error {
	return errors.Join(p.ct4.Close(), p.ct6.Close(), p.ct4Overflow.Close(), p.ct6Overflow.Close())
}

// openOverflow opens the maps for flows beyond their holder's share, if they exist.
func (p *predecessor) openOverflow() error {
	for name, m := range map[string]**ebpf.Map{"ct4_overflow": &p.ct4Overflow, "ct6_overflow": &p.ct6Overflow} {
		var err error
		if *m, err = ebpf.LoadPinnedMap(filepath.Join(p.dir, "maps", name), nil); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// has reports whether the interface has a program of p.
func (p *predecessor) has(ifindex int) (bool, error) {
	pins, err := pinsIn(p.dir)
	if err != nil {
		return false, err
	}
	for _, pin := range pins {
		if pin.ifindex == ifindex && pin.live {
			return true, nil
		}
	}
	return false, nil
}

// isLayout parses the name of a layout's directory.
func isLayout(name string) (int, bool) {
	number, ok := strings.CutPrefix(name, "v")
	n, err := strconv.ParseUint(number, 10, 31)
	return int(n), ok && err == nil
}

// findPredecessors opens the other layouts in pinDir.
func (o *Objects) findPredecessors(pinDir string) error {
	entries, err := os.ReadDir(pinDir)
	if err != nil {
		return fmt.Errorf("pins: %w", err)
	}
	for _, e := range entries {
		layout, ok := isLayout(e.Name())
		if !ok || !e.IsDir() || layout == abi.Layout {
			continue
		}
		dir := filepath.Join(pinDir, e.Name())
		convert, ok := converters[layout]
		if !ok {
			return fmt.Errorf("pins %s: %w", dir, ErrUnknownLayout)
		}
		p := &predecessor{dir: dir, convert: convert}
		if p.ct4, err = ebpf.LoadPinnedMap(filepath.Join(dir, "maps", "ct4"), nil); err == nil {
			p.ct6, err = ebpf.LoadPinnedMap(filepath.Join(dir, "maps", "ct6"), nil)
		}
		if errors.Is(err, fs.ErrNotExist) {
			// No program can run without maps, so a load or a removal was interrupted here.
			if err := errors.Join(p.close(), removeLayout(dir)); err != nil {
				return fmt.Errorf("pins %s: %w", dir, err)
			}
			continue
		}
		if err == nil {
			err = p.openOverflow()
		}
		if err != nil {
			return errors.Join(fmt.Errorf("pins %s: %w", dir, err), p.close())
		}
		o.predecessors = append(o.predecessors, p)
	}
	return nil
}

// hasOldPrograms reports whether the interface keeps the programs of another layout
// until Migrate.
func (o *Objects) hasOldPrograms(ifindex int) (bool, error) {
	o.attaching.Lock()
	defer o.attaching.Unlock()
	for _, p := range o.predecessors {
		if has, err := p.has(ifindex); err != nil || has {
			return has, err
		}
	}
	return false, nil
}

// Migrating reports whether programs of another layout are still running, so that Migrate
// must be called.
func (o *Objects) Migrating() bool {
	o.attaching.Lock()
	defer o.attaching.Unlock()
	return len(o.predecessors) > 0
}

// Migrate replaces the programs of other layouts while packets flow, and removes them and
// their pins. Call it in the interfaces' network namespace, like Attach. Before that, write
// the configuration and the rows of all endpoints to the new maps. It returns the interfaces
// whose programs were replaced. If it fails or is interrupted, both sets of programs may be
// attached, which is safe. Then call it again.
//
// No packet is lost. The new programs run before the old ones, with a switch
// (abi.Config.Handover) that passes packets on to the old programs instead of dropping them.
// There are three steps:
//
//  1. The new programs pass on every packet until they are on all interfaces. A flow that one
//     of them opens must be known to the one that sees the reply.
//  2. They pass on only the packets that they would drop, such as replies in flows that were
//     not copied yet. Now the old programs open no flow that the new ones allow, and one more
//     copy finds all missing flows.
//  3. The switch is turned off, and then the old programs are removed.
//
// Until then, an old verdict applies to packets that the new programs would drop. The new rows
// judge copied flows at their next packet.
//
// Filters have only one place for our programs. There, the old programs are replaced, and the
// flows are copied before and after that. One reply can be dropped in a flow that was opened
// between the two copies.
func (o *Objects) Migrate(ctx context.Context) (taken []int, err error) {
	o.attaching.Lock()
	defer o.attaching.Unlock()
	for len(o.predecessors) > 0 {
		p := o.predecessors[0]
		ifindexes, err := o.takeOver(ctx, p)
		if err != nil {
			return taken, fmt.Errorf("take over from %s: %w", p.dir, err)
		}
		taken = append(taken, ifindexes...)
		if err := errors.Join(removeLayout(p.dir), p.close()); err != nil {
			return taken, fmt.Errorf("remove %s: %w", p.dir, err)
		}
		o.predecessors = o.predecessors[1:]
	}
	return taken, nil
}

// takeOver attaches our programs before those of p, and copies p's flows. Afterwards p's programs have no effect. It
// returns the interfaces that were taken over.
func (o *Objects) takeOver(ctx context.Context, p *predecessor) (taken []int, err error) {
	pins, err := pinsIn(p.dir)
	if err != nil {
		return nil, err
	}
	hooks := make(map[int][]hookPin)
	for _, pin := range pins {
		if pin.live && pin.hook.ofContainer() {
			hooks[pin.ifindex] = append(hooks[pin.ifindex], pin)
		}
	}
	copied := newFlowCopy(o, p)
	if err := copied.run(ctx); err != nil {
		return nil, err
	}
	h, err := o.beginHandover(hooks)
	if err != nil {
		return nil, err
	}
	var half []int
	for ifindex, there := range hooks {
		if err := ctx.Err(); err != nil {
			return nil, errors.Join(err, h.end())
		}
		if len(there) != 2 {
			half = append(half, ifindex)
			continue
		}
		if err := o.attachBoth(ifindex); err != nil {
			return nil, errors.Join(fmt.Errorf("interface %d: %w", ifindex, err), h.end())
		}
		taken = append(taken, ifindex)
	}
	// Do this before the old programs are removed: without a program behind it, the switch
	// would let packets pass that must be dropped.
	if err := errors.Join(h.passOnlyDrops(), copied.run(ctx), h.end()); err != nil {
		return nil, err
	}
	for _, ifindex := range half {
		if err := o.attachBoth(ifindex); err != nil {
			return nil, fmt.Errorf("interface %d: %w", ifindex, err)
		}
		taken = append(taken, ifindex)
	}
	return taken, nil
}

// runsBefore reports whether our programs run before the old ones. That is not so if
// ours are filters, because they would replace the old filters.
func (o *Objects) runsBefore(hooks map[int][]hookPin) (bool, error) {
	if o.clsact {
		return false, nil
	}
	for ifindex := range hooks {
		_, err := link.QueryPrograms(link.QueryOptions{Target: ifindex, Attach: hookFrom.attach})
		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, ebpf.ErrNotSupported) || errors.Is(err, unix.EINVAL): // EINVAL: before Linux 6.6
			return false, nil
		case !errors.Is(err, unix.ENODEV):
			return false, fmt.Errorf("interface %d: %w", ifindex, err)
		}
	}
	return false, nil // there is no interface left
}

// handover is the switch that makes our programs pass packets on to the old ones.
type handover struct {
	o         *Objects
	config    abi.Config // the configuration before the handover
	front     bool
	dropLinks []link.Link // attached behind our programs where there are no old ones
}

// beginHandover makes our programs pass on all packets. To do so, it disables both address
// families, so that they would drop everything.
func (o *Objects) beginHandover(hooks map[int][]hookPin) (h handover, err error) {
	h.o = o
	if h.front, err = o.runsBefore(hooks); err != nil {
		return h, err
	}
	if h.config, err = o.readConfig(); err != nil {
		return h, err
	}
	h.config.Handover = false // an interrupted handover may have left it set
	if !h.front {
		return h, nil
	}
	if err := h.attachDroppers(hooks); err != nil {
		return h, errors.Join(err, h.end())
	}
	c := h.config
	c.EnableIPv4, c.EnableIPv6, c.Handover = false, false, true
	return h, o.putConfig(c)
}

// attachDroppers attaches a program that drops every packet. It runs after our programs, on newer interfaces that have
// no old programs. Without it, packets that our programs pass on would be allowed there.
func (h *handover) attachDroppers(old map[int][]hookPin) error {
	pins, err := pinsIn(h.o.dir)
	if err != nil {
		return err
	}
	wall, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "wall", Type: ebpf.SchedCLS, License: "Dual BSD/GPL",
		Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, tcActShot), asm.Return()},
	})
	if err != nil {
		return fmt.Errorf("program wall: %w", err)
	}
	defer wall.Close()
	for _, p := range pins {
		if !p.live || !p.hook.ofContainer() || len(old[p.ifindex]) == 2 {
			continue
		}
		l, err := link.AttachTCX(link.TCXOptions{Interface: p.ifindex, Program: wall, Attach: p.hook.attach, Anchor: link.Tail()})
		if errors.Is(err, unix.ENODEV) {
			continue
		}
		if err != nil {
			return fmt.Errorf("interface %d: %w", p.ifindex, err)
		}
		h.dropLinks = append(h.dropLinks, l)
	}
	return nil
}

// passOnlyDrops makes our programs pass on only those packets that they would drop.
func (h handover) passOnlyDrops() error {
	c := h.config
	c.Handover = h.front
	return h.o.putConfig(c)
}

// end turns the switch off, and then removes what was needed only for it.
func (h handover) end() error {
	err := h.o.putConfig(h.config)
	for _, l := range h.dropLinks {
		err = errors.Join(err, l.Close()) // detaches the program, because the link is not pinned
	}
	return err
}
