package netfilter

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/xtables"
)

// legacyFamily is iptables-legacy for one address family.
type legacyFamily struct {
	command, names string // names is the file in which the kernel lists the tables
	family, level  int    // of a socket that reads them
	filter         xtables.Family
	protocol       byte // the family for netfilter
}

var legacyFamilies = []legacyFamily{
	{"ip6tables-legacy", "ip6_tables_names", unix.AF_INET6, unix.SOL_IPV6, xtables.IPv6, unix.NFPROTO_IPV6},
	{"iptables-legacy", "ip_tables_names", unix.AF_INET, unix.SOL_IP, xtables.IPv4, unix.NFPROTO_IPV4},
}

// tables returns the names of all tables; none if the kernel has not loaded the modules.
func (f legacyFamily) tables() []string {
	names, err := os.ReadFile("/proc/thread-self/net/" + f.names)
	if err != nil {
		return nil
	}
	return strings.Fields(string(names))
}

// legacyTables returns the families in which iptables-legacy filters packets. It does not ask for the table to
// find out, because that would load unused kernel modules.
func legacyTables() []legacyFamily {
	return slices.DeleteFunc(slices.Clone(legacyFamilies), func(f legacyFamily) bool { return !slices.Contains(f.tables(), "filter") })
}

// eachLegacyTable calls fn for each table that the kernel has.
func eachLegacyTable(withNAT bool, fn func(f legacyFamily, table string) error) error {
	for _, f := range legacyFamilies {
		for _, table := range f.tables() {
			if table == "nat" && !withNAT {
				continue
			}
			err := fn(f, table)
			if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) { // a kernel without IPv6 can still have its tables
				return fmt.Errorf("%s table %s: %w", f.command, table, err)
			}
		}
	}
	return nil
}

// fewLegacyRules is the number of rules up to which each check reads them all.
const fewLegacyRules = 500

// followLegacy reads the rules of iptables-legacy, which does not report changes. It reads many rules only if their
// size has changed, or if all is due. It reports whether they differ from the last ones.
func (r *Rules) followLegacy(due bool) (differ bool, err error) {
	var size [2]uint32
	err = eachLegacyTable(r.config.Transit.Any(), func(f legacyFamily, table string) error {
		rules, bytes, err := f.filter.Size(table)
		size = [2]uint32{size[0] + rules, size[1] + bytes}
		return err
	})
	mayWait := !due && size == r.legacySize && size[0] > fewLegacyRules
	if err != nil || mayWait {
		return false, err
	}
	rules, err := legacyHostRules(r.config.Transit.Any())
	if err != nil {
		return false, err
	}
	differ = size != r.legacySize || !slices.Equal(rules, r.hostLegacy)
	r.hostLegacy, r.legacySize = rules, size
	return differ, nil
}

// legacyChain is a built-in chain of the table filter.
type legacyChain struct {
	legacyFamily
	hook xtables.Hook
}

func (c legacyChain) String() string { return c.command + " chain " + c.hook.String() }

// eachLegacy calls fn with the rules of each chain that can have ours. The last rule is the chain's policy.
func eachLegacy(fn func(legacyChain, []xtables.Rule) error) error {
	for _, f := range legacyTables() {
		for _, c := range []legacyChain{{f, xtables.Forward}, {f, xtables.Input}} {
			rules, err := f.filter.Chain(c.hook)
			if err == nil {
				err = fn(c, rules)
			}
			if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) { // a kernel without IPv6 can still have its tables
				return fmt.Errorf("%s: %w", c, err)
			}
		}
	}
	return nil
}

// put replaces our rules in the chain. In FORWARD they come before the first rule that drops all packets, in INPUT first.
func (c legacyChain) put(ours ...xtables.Rule) error {
	return c.filter.Edit(c.hook, func(rules []xtables.Rule) []xtables.Rule {
		rules = slices.DeleteFunc(rules, isOurLegacy)
		if c.hook == xtables.Input {
			return slices.Insert(rules, 0, ours...)
		}
		if end := slices.IndexFunc(rules, xtables.Rule.DropsAll); end >= 0 {
			return slices.Insert(rules, end, ours...)
		}
		return rules
	})
}

func isOurLegacy(r xtables.Rule) bool { return r.Comment() == comment }

// ensureLegacy does the same as allowByNFT and allowToProxies for iptables-legacy.
func (r *Rules) ensureLegacy(c Config) (added []string, err error) {
	r.legacy, r.openedLegacy = nil, nil
	if c.LeaveOthers {
		return nil, removeLegacy()
	}
	err = eachLegacy(func(chain legacyChain, rules []xtables.Rule) error {
		end := slices.IndexFunc(rules, xtables.Rule.DropsAll)
		if end < 0 {
			return nil
		}
		r.legacy = append(r.legacy, chain.String())
		var ours []xtables.Rule
		if chain.hook == xtables.Input {
			ours = append(ours, chain.filter.AcceptMark(abi.MarkToProxy, abi.MarkMask, comment))
		} else {
			r.openedLegacy = append(r.openedLegacy, chain.String())
			for _, o := range openingsOf(c) {
				ours = append(ours, o.legacy(chain.filter))
			}
		}
		complete, last := placeOf(rules[:end], len(ours), isOurLegacy, xtables.Rule.Accepts)
		if complete && (last || chain.hook == xtables.Input) {
			return nil
		}
		if err := chain.put(ours...); err != nil {
			return err
		}
		if !complete {
			added = append(added, chain.String())
		}
		return nil
	})
	return added, err
}

func findLegacy() (found []string, err error) {
	err = eachLegacy(func(c legacyChain, rules []xtables.Rule) error {
		if slices.ContainsFunc(rules, isOurLegacy) {
			found = append(found, c.String())
		}
		return nil
	})
	return found, err
}

func removeLegacy() error {
	return eachLegacy(func(c legacyChain, rules []xtables.Rule) error {
		if !slices.ContainsFunc(rules, isOurLegacy) {
			return nil
		}
		return c.put()
	})
}
