package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/pin"

	"github.com/varve-net/varve/bpf/pins"
)

// A Guard finds out whether the pins and links of Objects have changed, and repairs them.
// If the kernel still has one of our programs on a hook, every packet meets it during the
// repair. The Guard keeps every link open. So if somebody removes a pin, the program stays
// attached.
//
// It is safe for concurrent use. Like for Attach, interfaces belong to the caller's network
// namespace.
type Guard struct {
	o *Objects

	mu   sync.Mutex
	held map[string]link.Link // key: path of the pin
	// spare are second copies of the programs. The kernel allows a program only once on a
	// hook, and to move a link, it must be attached again before the old one is removed.
	spare *ebpf.Collection
	// These remember answers that take the kernel long. The pin of a map stays right while it is the same file.
	programIDs map[*ebpf.Program]ebpf.ProgramID
	rightPins  sync.Map // *ebpf.Map -> fs.FileInfo
}

// NewGuard returns the Guard of o. The caller must close first the Guard and then o.
func NewGuard(o *Objects) *Guard {
	return &Guard{o: o, held: make(map[string]link.Link), programIDs: make(map[*ebpf.Program]ebpf.ProgramID)}
}

// Close closes the links. Pinned links stay attached.
func (g *Guard) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var errs []error
	for _, l := range g.held {
		errs = append(errs, l.Close())
	}
	clear(g.held)
	if g.spare != nil {
		g.spare.Close()
		g.spare = nil
	}
	return errors.Join(errs...)
}

// Finding is a pin or link that somebody else has changed.
type Finding struct {
	// Object is "pin maps/policy", or "tcx ingress" or "tcx egress" of the interface.
	Object string
	// What describes the difference.
	What string
	// Err says why the repair failed; nil: it is repaired.
	Err error
}

// Attach calls Objects.Attach, and keeps the links open.
func (g *Guard) Attach(ifindex int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.o.Attach(ifindex); err != nil {
		return err
	}
	for _, h := range hooks {
		if err := g.hold(g.o.linkPin(ifindex, h)); err != nil {
			return fmt.Errorf("interface %d: %s: %w", ifindex, h.attach, err)
		}
	}
	return nil
}

// Detach calls Objects.Detach, and closes the links.
func (g *Guard) Detach(ifindex int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var errs []error
	for _, h := range hooks {
		path := g.o.linkPin(ifindex, h)
		if l := g.held[path]; l != nil {
			delete(g.held, path)
			errs = append(errs, l.Close())
		}
	}
	return errors.Join(append(errs, g.o.Detach(ifindex))...)
}

// hold keeps the link that is pinned at path open. It closes the one that it kept before.
func (g *Guard) hold(path string) error {
	l, err := pinnedTCX(path)
	if err != nil {
		return err
	}
	if old := g.held[path]; old != nil {
		delete(g.held, path)
		if err := old.Close(); err != nil {
			return err
		}
	}
	if l != nil {
		g.held[path] = l
	}
	return nil
}

// pinnedTCX opens a pinned link. It returns nil if nothing is pinned, or if the program of
// a filter is pinned, because the kernel has no TCX.
func pinnedTCX(path string) (link.Link, error) {
	pinned, err := pin.Load(path, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("pin %s: %w", path, err)
	}
	if l, ok := pinned.(link.Link); ok {
		return l, nil
	}
	return nil, pinned.Close()
}

// CloseStaleLinks closes the links of removed interfaces.
func (g *Guard) CloseStaleLinks() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var errs []error
	for path, l := range g.held {
		if info, err := l.Info(); err == nil && info.TCX() != nil && info.TCX().Ifindex != 0 {
			continue
		}
		errs = append(errs, l.Close())
		delete(g.held, path)
	}
	return errors.Join(errs...)
}

// IsIntact reports whether RepairInterface would find nothing.
func (g *Guard) IsIntact(ifindex int) (bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, h := range hooks {
		if what, err := g.check(ifindex, h); err != nil || len(what) > 0 {
			return false, err
		}
	}
	return true, nil
}

// RepairInterface checks both hooks of an interface and repairs them. It finds a removed pin, a
// detached link, another program in the link, and other programs that run before ours.
func (g *Guard) RepairInterface(ifindex int) ([]Finding, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var found []Finding
	for _, h := range hooks {
		what, err := g.check(ifindex, h)
		if err != nil {
			return nil, fmt.Errorf("interface %d: %s: %w", ifindex, h, err)
		}
		if len(what) > 0 {
			found = append(found, Finding{Object: h.String(), What: strings.Join(what, "; ")})
		}
	}
	if len(found) == 0 {
		return nil, nil
	}
	err := g.repair(ifindex)
	for i := range found {
		found[i].Err = err
	}
	return found, nil
}

// hooks are both hooks, in the order in which programs are attached.
var hooks = []hook{hookTo, hookFrom}

// String returns the name that bpftool uses for the hook.
func (h hook) String() string {
	if h.attach == ebpf.AttachTCXIngress {
		return "tcx ingress"
	}
	return "tcx egress"
}

func (g *Guard) program(h hook) *ebpf.Program {
	if h.attach == ebpf.AttachTCXIngress {
		return g.o.FromContainer
	}
	return g.o.ToContainer
}

// check returns what is wrong with a hook.
func (g *Guard) check(ifindex int, h hook) (what []string, err error) {
	path := g.o.linkPin(ifindex, h)
	l, err := pinnedTCX(path)
	if err != nil {
		return []string{err.Error()}, nil // the pinned object is not ours
	}
	if l == nil {
		if _, err := os.Stat(path); err == nil {
			return g.checkFilter(ifindex)
		}
		what = append(what, "its pin is gone")
		if l = g.held[path]; l == nil {
			return append(what, "the program may be off the interface"), nil
		}
	} else {
		defer l.Close()
	}
	info, err := l.Info()
	if err != nil {
		return nil, fmt.Errorf("link info: %w", err)
	}
	if tcx := info.TCX(); tcx == nil || int(tcx.Ifindex) != ifindex || ebpf.AttachType(tcx.AttachType) != h.attach {
		return append(what, "its link is detached"), nil
	}
	ours, known := g.programIDs[g.program(h)]
	if !known {
		if ours, err = idOfProgram(g.program(h)); err != nil {
			return nil, err
		}
		g.programIDs[g.program(h)] = ours
	}
	if info.Program != ours {
		what = append(what, "its link runs "+programName(info.Program))
	}
	before, err := g.programsBefore(ifindex, h, info.ID)
	if len(before) > 0 {
		what = append(what, "runs after "+strings.Join(before, ", "))
	}
	return what, err
}

// checkFilter does the same as check on a kernel without TCX.
func (g *Guard) checkFilter(ifindex int) ([]string, error) {
	attached, err := g.o.Attached()
	if err != nil || slices.Contains(attached, ifindex) {
		return nil, err
	}
	return []string{"its filter is gone"}, nil
}

// programsBefore returns the names of the programs that run before a link.
func (g *Guard) programsBefore(ifindex int, h hook, ours link.ID) ([]string, error) {
	result, err := link.QueryPrograms(link.QueryOptions{Target: ifindex, Attach: h.attach})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, p := range result.Programs {
		if id, ok := p.LinkID(); ok && id == ours {
			return names, nil
		}
		names = append(names, programName(p.ID))
	}
	return append(names, "and not at all"), nil
}

// repair removes everything that check finds. It begins with the pins, because a program
// that is attached but not pinned cannot be attached again.
func (g *Guard) repair(ifindex int) error {
	for _, h := range hooks {
		if err := g.repin(ifindex, h); err != nil {
			return fmt.Errorf("%s: %w", h, err)
		}
	}
	// A pinned link is updated in place, or attached again if it is on no hook.
	if err := g.o.Attach(ifindex); err != nil {
		return err
	}
	for _, h := range hooks {
		if err := g.ensureFirst(ifindex, h); err != nil {
			return fmt.Errorf("%s: %w", h, err)
		}
		if what, err := g.check(ifindex, h); err != nil || len(what) > 0 {
			return errors.Join(err, fmt.Errorf("%s: still wrong: %s", h, strings.Join(what, "; ")))
		}
	}
	return nil
}

// repin pins the link that is attached to a hook.
func (g *Guard) repin(ifindex int, h hook) error {
	path := g.o.linkPin(ifindex, h)
	l, err := pinnedTCX(path)
	if err != nil {
		// Remove only the pin: the pinned object belongs to somebody else.
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("foreign pin: %w", err)
		}
	}
	if l != nil {
		return l.Close()
	}
	held := g.held[path]
	if held == nil {
		return nil
	}
	if info, err := held.Info(); err != nil || info.TCX() == nil || int(info.TCX().Ifindex) != ifindex {
		return err
	}
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err // the program of a filter
	}
	return g.pin(held, path)
}

// ensureFirst moves the link of a hook before all others.
func (g *Guard) ensureFirst(ifindex int, h hook) error {
	path := g.o.linkPin(ifindex, h)
	if err := g.hold(path); err != nil {
		return err
	}
	held := g.held[path]
	if held == nil {
		return nil // a filter is always the first one
	}
	info, err := held.Info()
	if err != nil {
		return fmt.Errorf("link info: %w", err)
	}
	if before, err := g.programsBefore(ifindex, h, info.ID); err != nil || len(before) == 0 {
		return err
	}
	return g.promote(ifindex, h)
}

// promote moves our program to the first place. It attaches a copy of the program there,
// removes the old link, and replaces the copy with the program itself. If it crashes in
// between, one of the two links is pinned.
func (g *Guard) promote(ifindex int, h hook) error {
	if err := g.loadSpare(); err != nil {
		return fmt.Errorf("programs to put first: %w", err)
	}
	first, err := link.AttachTCX(link.TCXOptions{
		Interface: ifindex, Program: g.spare.Programs[programNames[h.suffix]], Attach: h.attach, Anchor: link.Head(),
	})
	if err != nil {
		return err
	}
	path := g.o.linkPin(ifindex, h)
	err = g.pin(first, path)
	if err == nil {
		err = g.held[path].Detach()
	}
	if err == nil {
		err = first.Update(g.program(h))
	}
	// If a link is closed without a pin, the kernel detaches it.
	return errors.Join(err, g.hold(path), first.Close())
}

var programNames = map[string]string{hookFrom.suffix: "from_container", hookTo.suffix: "to_container"}

// loadSpare loads the programs a second time, with the same maps.
func (g *Guard) loadSpare() error {
	if g.spare != nil {
		return nil
	}
	spec, err := loadEndpoint()
	if err != nil {
		return fmt.Errorf("embedded object: %w", err)
	}
	replacements := g.o.Maps()
	maps.DeleteFunc(replacements, func(name string, _ *ebpf.Map) bool { return spec.Maps[name] == nil })
	for name, m := range replacements {
		spec.Maps[name].MaxEntries, spec.Maps[name].Flags, spec.Maps[name].Pinning = m.MaxEntries(), m.Flags(), ebpf.PinNone
	}
	g.spare, err = ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{
		Maps:            ebpf.MapOptions{PinPath: filepath.Join(g.o.dir, "maps")},
		MapReplacements: replacements,
	})
	return err
}

func (g *Guard) pin(p pin.Pinner, path string) error { return g.o.pinAt(p, path, "guard") }

// RepairMapPins checks that every map is pinned where the next agent expects it, and repairs the
// pins.
func (g *Guard) RepairMapPins() []Finding {
	var found []Finding
	all := g.o.Maps()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		what, err := g.checkMapPin(name, all[name])
		if what == "" && err == nil {
			continue
		}
		f := Finding{Object: "pin maps/" + pins.OfMap(name), What: what, Err: err}
		if err == nil {
			f.Err = g.pinMap(name, all[name])
		}
		found = append(found, f)
	}
	return found
}

func (g *Guard) checkMapPin(name string, m *ebpf.Map) (what string, err error) {
	path := g.o.mapPin(name)
	file, _ := os.Stat(path) // Load returns the error
	if right, ok := g.rightPins.Load(m); ok && os.SameFile(right.(fs.FileInfo), file) {
		return "", nil
	}
	want, err := mapID(m)
	if err != nil {
		return "", err
	}
	pinned, err := pin.Load(path, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return "it is gone", nil
	}
	if err != nil {
		return "", err
	}
	defer pinned.Close()
	there, ok := pinned.(*ebpf.Map)
	if !ok {
		return "it is not a map", nil
	}
	id, err := mapID(there)
	if err == nil && id != want {
		what = fmt.Sprintf("it is map %d, not %d", id, want)
	} else if err == nil && file != nil {
		g.rightPins.Store(m, file)
	}
	return what, err
}

func (g *Guard) pinMap(name string, m *ebpf.Map) error {
	// The library remembers where a map is pinned.
	c, err := m.Clone()
	if err != nil {
		return err
	}
	return errors.Join(g.pin(c, g.o.mapPin(name)), c.Close())
}

func mapID(m *ebpf.Map) (ebpf.MapID, error) {
	info, err := m.Info()
	if err != nil {
		return 0, fmt.Errorf("map info: %w", err)
	}
	id, ok := info.ID()
	if !ok {
		return 0, errors.New("map info: the kernel returns no id")
	}
	return id, nil
}

func idOfProgram(p *ebpf.Program) (ebpf.ProgramID, error) {
	info, err := p.Info()
	if err != nil {
		return 0, fmt.Errorf("program info: %w", err)
	}
	id, ok := info.ID()
	if !ok {
		return 0, errors.New("program info: the kernel returns no id")
	}
	return id, nil
}

// programName describes a program, as "program 17 (name)".
func programName(id ebpf.ProgramID) string {
	p, err := ebpf.NewProgramFromID(id)
	if err != nil {
		return fmt.Sprintf("program %d", id)
	}
	defer p.Close()
	info, err := p.Info()
	if err != nil {
		return fmt.Sprintf("program %d", id)
	}
	return fmt.Sprintf("program %d (%s)", id, info.Name)
}
