package xtables

import (
	"math/bits"
	"net/netip"
	"slices"
)

// Chain is a chain of any table, for a program that only reads it.
type Chain struct {
	Rules []Summary // without the policy
	Drops bool      // its policy is DROP
}

// Summary has the parts of a rule by which one recognises what it does.
type Summary struct {
	// Addresses are the source and the destination, unless the rule lacks or inverts them.
	Addresses []netip.Prefix
	Comments  []string
	// Target is a chain or an extension, such as MASQUERADE; empty for ACCEPT, DROP and RETURN.
	Target string
	// DNAT is the address that the target DNAT gives.
	DNAT netip.Addr
	// Selects says that the rule has a condition.
	Selects bool

	// Verdict is ACCEPT or DROP for a rule that has it as its target.
	Verdict string
	// In and Out begin the names of the interfaces. A whole name ends with a zero byte. Like Source and Destination,
	// they are zero if the rule lacks or inverts them.
	In, Out             string
	Source, Destination netip.Prefix
	Protocol            uint8
	Port                uint16 // the only destination port; 0: any, or several
	Inverted            bool   // the rule inverts an interface, an address or the protocol
	Tracked             bool   // it asks connection tracking
	NotNew              bool   // for a state that the first packet of a connection does not have
	Narrower            bool   // it has any other condition
}

// BuiltIn are the names of the built-in chains, by the numbers of their hooks.
var BuiltIn = [...]string{"PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"}

// output is the hook that all tables have.
const output Hook = 3

// Size returns the number of rules and of bytes in a table, without reading them. The table must exist, or else the
// kernel makes it.
func (f Family) Size(name string) (rules, bytes uint32, err error) {
	err = f.withSocket(func(socket int) error {
		t := &table{family: f, socket: socket, name: name}
		err := t.readInfo()
		rules, bytes = t.info.Count, t.info.Size
		return err
	})
	return rules, bytes, err
}

// Chains returns those chains of a table whose name is wanted. The table must exist.
func (f Family) Chains(name string, wanted func(chain string) bool) (chains map[string]Chain, err error) {
	err = f.withTable(name, output, func(t *table) error {
		chains = t.chains(wanted)
		return nil
	})
	return chains, err
}

func (t *table) chains(wanted func(string) bool) map[string]Chain {
	// A rule with the target ERROR has the name of the chain that follows it.
	names := map[uint32]string{}
	for hook, name := range BuiltIn {
		if t.info.Hooks&(1<<hook) != 0 {
			names[t.info.First[hook]] = name
		}
	}
	isHead := func(r Rule) bool { return nameOf(r.target()) == "ERROR" }
	for _, r := range t.rules {
		if isHead(r) {
			names[r.offset+uint32(len(r.data))] = text(r.target()[headerBytes:])
		}
	}
	chains, name := map[string]Chain{}, ""
	for i, r := range t.rules {
		if begins, ok := names[r.offset]; ok {
			name = begins
		}
		if isHead(r) || i+1 == len(t.rules) || !wanted(name) {
			continue
		}
		chain, next := chains[name], t.rules[i+1]
		_, nextBegins := names[next.offset]
		if nextBegins || isHead(next) { // the last rule of a chain is its policy
			chain.Drops = r.DropsAll()
		} else {
			chain.Rules = append(chain.Rules, r.summary(names))
		}
		chains[name] = chain
	}
	return chains
}

// summary describes a rule. chains has the name of the chain that begins at an offset.
func (r Rule) summary(chains map[uint32]string) Summary {
	// The entry begins with the source, the destination, and their masks.
	const invertSource = 0x08 // the next bit inverts the destination
	size := r.family.names / 4
	field := func(i int) []byte { return r.data[i*size:][:size] }
	s := Summary{Target: nameOf(r.target()), Selects: slices.ContainsFunc(r.data[:r.family.selectors], func(b byte) bool { return b != 0 })}
	s.addEntry(r)
	for i, to := range []*netip.Prefix{&s.Source, &s.Destination} {
		p := MaskedPrefix(field(i), field(i+2))
		if p.Bits() > 0 && r.data[r.family.inversions]&(invertSource<<i) == 0 {
			s.Addresses = append(s.Addresses, p)
			*to = p
		}
	}
	for rest := r.data[r.family.matches : len(r.data)-len(r.target())]; len(rest) > 0; rest = rest[native.Uint16(rest):] {
		if nameOf(rest) == "comment" {
			s.Comments = append(s.Comments, text(rest[headerBytes:commentBytes]))
		} else {
			s.Selects = true
			s.addMatch(rest[:native.Uint16(rest)])
		}
	}
	if to, ok := r.verdict(); ok && to >= 0 && uint32(to) != r.offset+uint32(len(r.data)) {
		s.Target = chains[uint32(to)]
	}
	if verdict, ok := r.verdict(); ok {
		s.Verdict = map[int32]string{verdictAccept: "ACCEPT", verdictDrop: "DROP"}[verdict]
	}
	if nameOf(r.target()) == "DNAT" {
		at := headerBytes + 4 // after the flags of struct nf_nat_range
		if r.target()[headerBytes-1] == 0 {
			at += 4 // revision 0 begins with the number of ranges
		}
		if at+size <= len(r.target()) {
			s.DNAT, _ = netip.AddrFromSlice(r.target()[at:][:size]) // the size is that of an address
		}
	}
	return s
}

// MaskedPrefix returns the prefix for an address and its mask. It is invalid if address has neither 4 nor 16 bytes.
func MaskedPrefix(address, mask []byte) netip.Prefix {
	ones := 0
	for _, b := range mask {
		ones += bits.OnesCount8(b)
	}
	a, _ := netip.AddrFromSlice(address) // then the prefix is invalid too
	return netip.PrefixFrom(a, ones).Masked()
}
