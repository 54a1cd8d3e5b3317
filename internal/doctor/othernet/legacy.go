package othernet

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/xtables"
)

// The kernel gives a table of iptables-legacy only as a whole. So it is read again only if its size has changed, and a
// large one only after pausePerRule for each rule: five minutes for 100,000.
const (
	largeTable   = 1000
	pausePerRule = 3 * time.Millisecond
)

// legacyTable has those chains of a table that a survey may ask for.
type legacyTable struct {
	chains       map[string]xtables.Chain
	rules, bytes uint32
	readAt       time.Time
}

func (s *survey) legacyTables() (tables []table, err error) {
	before := s.legacy
	s.legacy = map[string]legacyTable{}
	for i, family := range []xtables.Family{xtables.IPv4, xtables.IPv6} {
		prefix := [...]string{"ip", "ip6"}[i]
		// A question for another table would make the kernel create it.
		names, err := os.ReadFile("/proc/thread-self/net/" + prefix + "_tables_names")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return tables, err
		}
		for _, name := range iptablesTables {
			if !slices.Contains(strings.Fields(string(names)), name) {
				continue
			}
			t := table{command: prefix + "tables-legacy", name: name}
			read := before[t.command+name]
			t.outdated, err = read.update(family, name)
			if errors.Is(err, unix.EAFNOSUPPORT) { // a kernel without IPv6 can still have its tables
				continue
			}
			if err != nil {
				return tables, fmt.Errorf("%s: %w", t.command, err)
			}
			s.legacy[t.command+name] = read
			t.chain = func(name string) (xtables.Chain, error) { return read.chains[name], nil }
			tables = append(tables, t)
		}
	}
	return tables, nil
}

func (t *legacyTable) update(family xtables.Family, name string) (outdated bool, err error) {
	rules, bytes, err := family.Size(name)
	if err != nil {
		return false, err
	}
	if rules >= largeTable && t.chains != nil {
		changed := rules != t.rules || bytes != t.bytes
		if !changed || time.Since(t.readAt) < time.Duration(rules)*pausePerRule {
			return changed, nil
		}
	}
	t.rules, t.bytes, t.readAt = rules, bytes, time.Now()
	t.chains, err = family.Chains(name, func(chain string) bool {
		ofPortmap := chain == hostPortsChain || strings.HasPrefix(chain, hostPortPrefix)
		return ofPortmap || ofChain(chain) != nil || slices.Contains(xtables.BuiltIn[:], chain)
	})
	return false, err
}
