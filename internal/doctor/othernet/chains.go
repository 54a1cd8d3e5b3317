package othernet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/cniconf"
	"github.com/varve-net/varve/internal/x/xtables"
)

// iptablesTables are the tables in which networks have chains.
var iptablesTables = []string{"raw", "mangle", "nat", "filter"}

// Chains of the portmap plugin: the first has a jump for each container, and the others begin with the second name.
const hostPortsChain, hostPortPrefix = "CNI-HOSTPORT-DNAT", "CNI-DN-"

// table is a table of iptables, in either of its backends.
type table struct {
	command, name string
	// chain reads one chain. One that does not exist has no rules.
	chain func(name string) (xtables.Chain, error)
	// outdated says that the table has changed since it was read.
	outdated bool
}

// findChains reads only the built-in chains and those of networks to which they jump, because kube-proxy may have
// a hundred thousand rules in the same tables.
func (s *survey) findChains(ctx context.Context) error {
	tables, err := s.legacyTables()
	if s.Nftables {
		more, failed := s.nftablesTables()
		tables, err = append(tables, more...), errors.Join(err, failed)
	}
	for _, t := range tables {
		failed := s.findJumps(t)
		if t.name == "nat" && s.Containers != nil {
			failed = errors.Join(failed, s.findHostPorts(ctx, t))
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("%s -t %s: %w", t.command, t.name, failed))
		}
	}
	return err
}

// ofChain returns the network that has made a chain, or nil.
func ofChain(name string) *Network {
	for _, n := range networks {
		if n.chains != "" && strings.HasPrefix(name, n.chains) {
			return n
		}
	}
	return nil
}

// findJumps notes the rules of networks in the built-in chains.
func (s *survey) findJumps(t table) error {
	targets := map[*Network][]string{}
	for _, name := range xtables.BuiltIn {
		builtIn, err := t.chain(name)
		if err != nil {
			return err
		}
		for _, r := range builtIn.Rules {
			n := ofChain(r.Target)
			if n == nil {
				continue
			}
			chain, err := t.chain(r.Target)
			if err != nil {
				return err
			}
			o := s.chainObject(n, chain)
			o.Name = "chain " + r.Target
			onlyAccepts := n == Flannel && t.name == "filter"
			o.Idle = o.Idle || (onlyAccepts && !builtIn.Drops)
			o.Commands = []string{t.deleteJump(n, name, r)}
			s.add(n, o)
			targets[n] = append(targets[n], r.Target)
		}
	}
	for n, chains := range targets { // after all jumps of the table
		s.add(n, Object{Kind: ChainKind, Name: t.command + " " + t.name, Commands: t.deleteChains(n, chains), Idle: true})
	}
	return nil
}

// chainObject describes a chain of a network, and notes the CIDRs in it.
func (s *survey) chainObject(n *Network, chain xtables.Chain) Object {
	o := Object{Kind: ChainKind, Idle: len(chain.Rules) == 0}
	p := s.of(n)
	for _, r := range chain.Rules {
		p.CIDRs = append(p.CIDRs, r.Addresses...)
		if r.Target == "MASQUERADE" || r.Target == "SNAT" {
			o.Covers = append(o.Covers, r.Addresses...)
		}
	}
	slices.SortStableFunc(p.CIDRs, func(a, b netip.Prefix) int { return a.Bits() - b.Bits() }) // the whole network comes first
	return o
}

func (t table) run(args string) string { return fmt.Sprintf("%s -w -t %s %s", t.command, t.name, args) }

// edit returns a command that makes commands of iptables from the table's listing, with a script of sed, and runs them
// at once. Other rules stay as they are, also if they change meanwhile.
func (t table) edit(script string) string {
	return fmt.Sprintf(`%s-save -t %s | sed -n '/^[*C]/p; %s' | %[1]s-restore -w --noflush`, t.command, t.name, script)
}

// deleteRules returns a command that deletes the rules of built-in chains in which a text occurs.
func (t table) deleteRules(text string) string {
	return t.edit(`/^-A [A-Z]* .*` + text + `/s/^-A/-D/p`)
}

func (t table) deleteJump(n *Network, from string, r xtables.Summary) string {
	if n.comments != "" {
		return t.deleteRules(`\(` + n.comments + `\|` + n.chains + `\)`)
	}
	if !isPlainName(r.Target) {
		return t.deleteRules(n.chains)
	}
	if r.Selects || strings.ContainsAny(strings.Join(r.Comments, ""), "'\n") {
		return t.deleteRules(" " + r.Target + "$")
	}
	args := "-D " + from
	for _, comment := range r.Comments {
		args += " -m comment --comment '" + comment + "'"
	}
	return t.run(args + " -j " + r.Target)
}

func (t table) deleteChains(n *Network, chains []string) (commands []string) {
	if n.nested || slices.ContainsFunc(chains, func(name string) bool { return !isPlainName(name) }) {
		each := `s/^:\(` + n.chains + `[^ ]*\).*/%s \1/p`
		return []string{t.edit(fmt.Sprintf(each, "-F")), t.edit(fmt.Sprintf(each, "-X"))}
	}
	for _, name := range chains {
		commands = append(commands, t.run("-F "+name), t.run("-X "+name))
	}
	return commands
}

// isPlainName reports whether a name means only itself to a shell and to sed.
func isPlainName(name string) bool {
	return strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_-") == ""
}

// findHostPorts notes the DNAT rules of the portmap plugin whose containers are gone. After a move, the runtime sends
// DEL to varve's configuration, so the plugin never hears of them.
func (s *survey) findHostPorts(ctx context.Context, t table) error {
	if !t.outdated { // old rules must not be compared with new containers
		stale, err := s.staleHostPorts(ctx, t)
		if err != nil {
			return err
		}
		if s.hostPorts == nil {
			s.hostPorts = map[string][]Object{}
		}
		s.hostPorts[t.command] = stale
	}
	for _, o := range s.hostPorts[t.command] {
		s.add(Portmap, o)
	}
	return nil
}

func (s *survey) staleHostPorts(ctx context.Context, t table) (stale []Object, err error) {
	jumps, err := t.chain(hostPortsChain)
	if err != nil {
		return nil, err
	}
	var containers map[netip.Addr]string
	for _, jump := range jumps.Rules {
		ofVarve := strings.Contains(strings.Join(jump.Comments, ""), `name: "`+cniconf.Network+`"`)
		if ofVarve || !strings.HasPrefix(jump.Target, hostPortPrefix) || !isPlainName(jump.Target) {
			continue
		}
		// The plugin runs after a container gets its address, and before it loses it. So the addresses are read after
		// the jump, and before the chain.
		if containers == nil {
			containers, err = s.Containers(ctx)
			if err != nil {
				return nil, err
			}
		}
		chain, err := t.chain(jump.Target)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(chain.Rules, func(r xtables.Summary) bool { return r.DNAT.IsValid() && containers[r.DNAT] == "" })
		if i >= 0 {
			deleteJump := t.edit(`/^-A ` + hostPortsChain + ` .*` + jump.Target + `/s/^-A/-D/p`)
			stale = append(stale, Object{
				Kind:     ChainKind,
				Name:     fmt.Sprintf("host ports in %s for %s", hostPortsChain, chain.Rules[i].DNAT),
				Commands: append([]string{deleteJump}, t.deleteChains(Portmap, []string{jump.Target})...),
			})
		}
	}
	return stale, nil
}
