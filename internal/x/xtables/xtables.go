// Package xtables reads the tables of iptables-legacy, and changes the chains INPUT and FORWARD, without the command, which
// the image of varve does not have. It uses the kernel's socket options (linux/netfilter_ipv4/ip_tables.h), with the layout of
// 64-bit machines. All calls work in the network namespace of the calling thread.
package xtables

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/filelock"
)

// Family is IPv4 or IPv6.
type Family struct {
	domain, level int
	// Offsets in struct ipt_entry: the names of the interfaces, invflags, nfcache (the end of the selectors), and the matches.
	names, inversions, selectors, matches int
}

// The address families.
var (
	IPv4 = Family{unix.AF_INET, unix.SOL_IP, 16, 83, 84, 112}
	IPv6 = Family{unix.AF_INET6, unix.SOL_IPV6, 64, 132, 136, 168}
)

// Socket options.
const (
	getInfo, getEntries     = 64, 65
	setReplace, addCounters = 64, 65
)

// Hook names a built-in chain of the table filter.
type Hook int

// The chains, with the kernel's numbers.
const (
	Input   Hook = 1
	Forward Hook = 2
)

func (h Hook) String() string { return [...]string{Input: "INPUT", Forward: "FORWARD"}[h] }

const (
	// A match or target begins with its size (2 bytes), its name and a revision.
	headerBytes  = 32
	commentBytes = headerBytes + 256
	verdictBytes = headerBytes + 8
	counterBytes = 16
	// Verdicts of the target without a name. One that is not negative is the offset of the next rule.
	verdictDrop, verdictAccept = -1, -2
)

var native = binary.NativeEndian

// info is struct ipt_getinfo.
type info struct {
	Name          [32]byte
	Hooks         uint32    // one bit for each hook
	First, Policy [5]uint32 // for each hook, the offsets of its first rule and of its policy
	Count, Size   uint32    // of all rules
}

// Rule is a struct ipt_entry with its matches and its target.
type Rule struct {
	family Family
	data   []byte
	index  int // in the table as it was read; -1: a new rule
	offset uint32
}

// Accept returns a rule that accepts packets from interfaces whose name has a prefix, or with out those to them.
// matches are further conditions, from [Match].
func (f Family) Accept(prefix string, out bool, comment string, matches ...byte) Rule {
	r := f.accept(matches, comment)
	name := r.data[f.names:]
	if out {
		name = name[unix.IFNAMSIZ:]
	}
	copy(name, prefix)
	copy(name[2*unix.IFNAMSIZ:], bytes.Repeat([]byte{0xff}, len(prefix))) // its mask
	return r
}

// AcceptMark returns a rule that accepts packets with a mark.
func (f Family) AcceptMark(mark, mask uint32, comment string) Rule {
	return f.accept(Match("mark", MarkRevision, MarkInfo(mark, mask)), comment)
}

// accept returns a rule with these matches and a comment.
func (f Family) accept(matches []byte, comment string) Rule {
	data := slices.Concat(make([]byte, f.matches), matches, make([]byte, commentBytes+verdictBytes))
	native.PutUint16(data[f.selectors+4:], uint16(len(data)-verdictBytes))
	native.PutUint16(data[f.selectors+6:], uint16(len(data)))
	match, target := data[f.matches+len(matches):], data[len(data)-verdictBytes:]
	native.PutUint16(match, commentBytes)
	copy(match[2:], "comment")
	copy(match[headerBytes:commentBytes-1], comment)
	native.PutUint16(target, verdictBytes)
	verdict := int32(verdictAccept)
	native.PutUint32(target[headerBytes:], uint32(verdict))
	return Rule{family: f, data: data, index: -1}
}

func text(b []byte) string {
	before, _, _ := bytes.Cut(b, []byte{0})
	return string(before)
}

func nameOf(part []byte) string { return text(part[2 : headerBytes-1]) }

func (r Rule) target() []byte { return r.data[native.Uint16(r.data[r.family.selectors+4:]):] }

// verdict returns the verdict, unless the target has a name.
func (r Rule) verdict() (verdict int32, ok bool) {
	if nameOf(r.target()) != "" {
		return 0, false
	}
	return int32(native.Uint32(r.target()[headerBytes:])), true
}

// comment returns the rule's comment, and whether it has no other matches.
func (r Rule) comment() (comment string, alone bool) {
	alone = true
	for rest := r.data[r.family.matches : len(r.data)-len(r.target())]; len(rest) > 0; rest = rest[native.Uint16(rest):] {
		if nameOf(rest) == "comment" {
			comment = text(rest[headerBytes:commentBytes])
		} else {
			alone = false
		}
	}
	return comment, alone
}

// Comment returns the rule's comment; empty: it has none.
func (r Rule) Comment() string {
	comment, _ := r.comment()
	return comment
}

// Accepts reports whether the rule's target is ACCEPT.
func (r Rule) Accepts() bool {
	verdict, _ := r.verdict()
	return verdict == verdictAccept
}

// DropsAll reports whether the rule drops every packet that reaches it.
func (r Rule) DropsAll() bool {
	_, alone := r.comment()
	verdict, _ := r.verdict()
	selects := slices.ContainsFunc(r.data[:r.family.selectors], func(b byte) bool { return b != 0 })
	takesAll := alone && !selects
	return takesAll && (verdict == verdictDrop || nameOf(r.target()) == "REJECT")
}

// table is one of the kernel's tables.
type table struct {
	name       string
	family     Family
	socket     int
	info       info
	rules      []Rule
	hook       Hook
	start, end int // rules[start:end] is the hook's chain with its policy
}

// Chain returns the rules of a chain. The last one is its policy. The table filter must exist, or else
// the kernel makes it.
func (f Family) Chain(hook Hook) (rules []Rule, err error) {
	err = f.withTable("filter", hook, func(t *table) error {
		rules = t.rules[t.start:t.end]
		return nil
	})
	return rules, err
}

// Edit replaces the rules of a chain at once, and keeps all counters. edit gets them as from
// [Family.Chain], and must keep the last one. It may be called several times.
func (f Family) Edit(hook Hook, edit func([]Rule) []Rule) error {
	unlock, err := lock()
	if err != nil {
		return err
	}
	defer unlock()
	return f.withTable("filter", hook, func(t *table) error {
		return t.replace(slices.Concat(t.rules[:t.start], edit(slices.Clone(t.rules[t.start:t.end])), t.rules[t.end:]))
	})
}

// lock takes the lock of the command iptables-legacy, so that neither undoes a change of the other.
func lock() (unlock func(), err error) {
	const path, patience = "/run/xtables.lock", 5 * time.Second
	file, err := os.OpenFile(path, os.O_RDONLY|os.O_CREATE, 0o600)
	if errors.Is(err, unix.EROFS) || errors.Is(err, unix.ENOENT) {
		return func() {}, nil // no command that shares this file system can have it
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := filelock.Wait(ctx, file); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), file.Close())
	}
	return func() { _ = file.Close() }, nil // nothing was written
}

// withTable reads the table and calls use. It repeats that if another program changes the table meanwhile.
func (f Family) withTable(name string, hook Hook, use func(*table) error) error {
	const tries = 8
	return f.withSocket(func(socket int) (err error) {
		for range tries {
			t := &table{name: name, family: f, socket: socket, hook: hook}
			if err = t.read(); err == nil {
				err = use(t)
			}
			if !errors.Is(err, unix.EAGAIN) {
				break
			}
		}
		return err
	})
}

func (f Family) withSocket(use func(socket int) error) error {
	socket, err := unix.Socket(f.domain, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	defer unix.Close(socket)
	return use(socket)
}

func (t *table) get(option int, value unsafe.Pointer, size uint32) error {
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(t.socket), uintptr(t.family.level), uintptr(option),
		uintptr(value), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return fmt.Errorf("table %s: read: %w", t.name, errno)
	}
	return nil
}

func (t *table) set(option int, value []byte) error {
	if err := unix.SetsockoptString(t.socket, t.family.level, option, string(value)); err != nil {
		return fmt.Errorf("table filter: write: %w", err)
	}
	return nil
}

// request returns struct ipt_get_entries or xt_counters_info: the table's name, a number, and room for data.
func (t *table) request(number uint32, room int) (all, data []byte) {
	const head = 40
	all = make([]byte, head+room)
	native.PutUint32(all[copy(all, t.info.Name[:]):], number)
	return all, all[head:]
}

func (t *table) readInfo() error {
	copy(t.info.Name[:], t.name)
	return t.get(getInfo, unsafe.Pointer(&t.info), uint32(unsafe.Sizeof(t.info)))
}

func (t *table) read() error {
	if err := t.readInfo(); err != nil {
		return err
	}
	all, data := t.request(t.info.Size, int(t.info.Size))
	if err := t.get(getEntries, unsafe.Pointer(&all[0]), uint32(len(all))); err != nil {
		return err
	}
	return t.parse(data)
}

// parse splits the entries of the table into rules, and finds the chain of the hook.
func (t *table) parse(data []byte) error {
	t.start = -1
	for offset := uint32(0); int(offset) < len(data); {
		entry, ok := t.family.firstEntry(data[offset:])
		if !ok {
			return fmt.Errorf("table %s: the rule at offset %d has an unknown layout", t.name, offset)
		}
		if offset == t.info.First[t.hook] {
			t.start = len(t.rules)
		}
		t.rules = append(t.rules, Rule{t.family, entry, len(t.rules), offset})
		if offset == t.info.Policy[t.hook] {
			t.end = len(t.rules)
		}
		offset += uint32(len(entry))
	}
	if t.start < 0 || t.end <= t.start {
		return fmt.Errorf("table %s: it has changed: %w", t.name, unix.EAGAIN)
	}
	return nil
}

// firstEntry returns the rule with which data begins. It checks all sizes on which the methods of [Rule] rely.
func (f Family) firstEntry(data []byte) (entry []byte, ok bool) {
	if len(data) < f.matches {
		return nil, false
	}
	target, size := int(native.Uint16(data[f.selectors+4:])), int(native.Uint16(data[f.selectors+6:]))
	inBounds := f.matches <= target && target+headerBytes <= size && size <= len(data)
	if !inBounds || (nameOf(data[target:]) == "" && target+verdictBytes > size) {
		return nil, false
	}
	for rest := data[f.matches:target]; len(rest) > 0; {
		if len(rest) < headerBytes {
			return nil, false
		}
		n := int(native.Uint16(rest))
		fits := headerBytes <= n && n <= len(rest)
		if !fits || (nameOf(rest) == "comment" && n < commentBytes) {
			return nil, false
		}
		rest = rest[n:]
	}
	return data[:size], true
}

// replace gives the table these rules. Rules name each other by offset, so it computes all offsets again.
func (t *table) replace(rules []Rule) error {
	moved := map[uint32]uint32{}
	var size uint32
	for _, r := range rules {
		if r.index >= 0 {
			moved[r.offset] = size
		}
		size += uint32(len(r.data))
	}
	next := t.info
	next.Count, next.Size = uint32(len(rules)), size
	for hook := range next.First {
		if next.Hooks&(1<<hook) == 0 {
			continue
		}
		if Hook(hook) != t.hook { // the rules before this chain are the same
			next.First[hook] = moved[next.First[hook]]
		}
		next.Policy[hook] = moved[next.Policy[hook]]
	}
	var data []byte
	for _, r := range rules {
		r.data = slices.Clone(r.data)
		if to, ok := r.verdict(); ok && to >= 0 {
			now := moved[uint32(to)]
			if uint32(to) == r.offset+uint32(len(r.data)) { // a rule without a target goes on with the next one
				now = uint32(len(data) + len(r.data))
			}
			native.PutUint32(r.target()[headerBytes:], now)
		}
		data = append(data, r.data...)
	}

	// The kernel writes the counters of the old rules to an address in struct ipt_replace.
	old := make([]byte, counterBytes*len(t.rules))
	var pin runtime.Pinner
	pin.Pin(&old[0])
	defer pin.Unpin()
	head, err := binary.Append(nil, native, struct {
		Name               [32]byte
		Hooks, Count, Size uint32
		First, Policy      [5]uint32
		OldCount           uint32
		OldCounters        uint64
	}{next.Name, next.Hooks, next.Count, next.Size, next.First, next.Policy, t.info.Count, uint64(uintptr(unsafe.Pointer(&old[0])))})
	if err != nil {
		return fmt.Errorf("table filter: %w", err)
	}
	if err := t.set(setReplace, append(head, data...)); err != nil {
		return err
	}
	all, counters := t.request(next.Count, counterBytes*len(rules))
	for i, r := range rules {
		if r.index >= 0 {
			copy(counters[i*counterBytes:], old[r.index*counterBytes:][:counterBytes])
		}
	}
	return t.set(addCounters, all)
}
