package netfilter

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/nftcomment"
	"github.com/varve-net/varve/internal/x/xtables"
)

// comment marks our rules in the chains of other firewalls.
const comment = "varve: policy is enforced at the container"

// listChains returns all chains of the host; none if conn is nil, since then the kernel lacks nftables.
func listChains(conn *nftables.Conn) ([]*nftables.Chain, error) {
	if conn == nil {
		return nil, nil
	}
	chains, err := conn.ListChains()
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("nftables: chains: %w", err)
	}
	return chains, nil
}

// foreignChains returns the chains of other firewalls that may drop packets at one of these hooks.
func foreignChains(conn *nftables.Conn, own string, hooks ...*nftables.ChainHook) ([]*nftables.Chain, error) {
	chains, err := listChains(conn)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(chains, func(c *nftables.Chain) bool {
		return c.Type != nftables.ChainTypeFilter || c.Hooknum == nil || c.Table.Name == own ||
			!slices.ContainsFunc(hooks, func(h *nftables.ChainHook) bool { return *h == *c.Hooknum }) ||
			!slices.Contains([]nftables.TableFamily{nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6}, c.Table.Family)
	}), nil
}

func chainName(c *nftables.Chain) string {
	family := map[nftables.TableFamily]string{nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6"}
	family[nftables.TableFamilyNetdev] = "netdev"
	return "chain " + family[c.Table.Family] + " " + c.Table.Name + " " + c.Name
}

func isOurs(r *nftables.Rule) bool { return nftcomment.Of(r.UserData) == comment }

// allowByNFT adds our rules to each chain that drops packets by default. They come after
// the specific rules of the chain's owner. admitted are the chains that need our rules, and opened the base
// chains whose ends all have them.
func allowByNFT(conn *nftables.Conn, c Config) (admitted, opened, added []string, err error) {
	chains, err := foreignChains(conn, c.Table, nftables.ChainHookForward)
	if err != nil {
		return nil, nil, nil, err
	}
	var refused error
	for _, base := range chains {
		ends, err := endsOf(conn, base)
		if err != nil {
			return nil, nil, nil, err
		}
		var ours [][]expr.Any
		for _, o := range openingsOf(c) {
			ours = append(ours, o.matches(base.Table.Family != nftables.TableFamilyINet && base.Name == "FORWARD")...)
		}
		isOpen := len(ends) > 0
		for _, e := range ends {
			name := chainName(e.chain)
			if slices.Contains(admitted, name) {
				continue
			}
			admitted = append(admitted, name)
			complete, last := placeOf(e.rules[:e.index], len(ours), isOurs, onlyAccepts)
			if complete && last {
				continue
			}
			if err := e.put(conn, ours); err != nil {
				isOpen = false
				refused = errors.Join(refused, fmt.Errorf(refusal, name, err))
				continue // other chains may need the rules, too
			}
			if !complete {
				added = append(added, name)
			}
		}
		if isOpen {
			opened = append(opened, chainName(base))
		}
	}
	return admitted, opened, added, refused
}

// placeOf looks at the rules before an end. complete says that they have as many of ours as there should be, and last
// that none behind ours may drop a packet. Others, such as Calico, keep a rule that accepts at the end themselves.
func placeOf[R any](rules []R, want int, isOurs, accepts func(R) bool) (complete, last bool) {
	have := 0
	last = true
	for _, r := range rules {
		if isOurs(r) {
			have++
		} else if have > 0 && !accepts(r) {
			last = false
		}
	}
	return have == want, last
}

func onlyAccepts(r *nftables.Rule) bool {
	v := verdictOf(r)
	return v != nil && v.Kind == expr.VerdictAccept
}

// refusal is the error for a chain whose owner lets nobody else change it. A trusted zone is no remedy: it opens the
// host's own ports to the containers, and cannot tell a published port from another one.
const refusal = "nftables: %s drops packets of containers and of published ports, and varve cannot add a rule to it: %w; " +
	"if it belongs to firewalld, set NftablesTableOwner=no in /etc/firewalld/firewalld.conf, and run `systemctl restart firewalld`"

// put replaces our rules in the chain of an end by rules that accept these matches.
func (e end) put(conn *nftables.Conn, matches [][]expr.Any) error {
	for _, r := range e.rules {
		if !isOurs(r) {
			continue
		}
		if err := conn.DelRule(r); err != nil {
			return err
		}
	}
	for _, match := range matches {
		rule := &nftables.Rule{
			Table: e.chain.Table, Chain: e.chain, UserData: userdata.AppendString(nil, userdata.TypeComment, comment),
			Exprs: slices.Concat(match, []expr.Any{&expr.Counter{}}, verdict(expr.VerdictAccept)),
		}
		if e.index < len(e.rules) {
			rule.Position = e.rules[e.index].Handle
			conn.InsertRule(rule)
		} else {
			conn.AddRule(rule)
		}
	}
	return conn.Flush()
}

// ForeignForwardChains returns the chains and tables of other firewalls that filter forwarded packets,
// one list for each address family. Their owners need forwarding on this node.
func (r *Rules) ForeignForwardChains(c Config) (ipv4, ipv6 []string, err error) {
	err = r.inNetns(func(conn *nftables.Conn) error {
		chains, err := listChains(conn)
		if err != nil {
			return err
		}
		for _, ch := range chains {
			if ch.Table.Name != c.Table && ch.Hooknum != nil && (*ch.Hooknum == *nftables.ChainHookForward || ch.Type == nftables.ChainTypeNAT) {
				if ch.Table.Family != nftables.TableFamilyIPv6 {
					ipv4 = append(ipv4, chainName(ch))
				}
				if ch.Table.Family != nftables.TableFamilyIPv4 {
					ipv6 = append(ipv6, chainName(ch))
				}
			}
		}
		for _, f := range legacyTables() {
			names := &ipv4
			if f.family == unix.AF_INET6 {
				names = &ipv6
			}
			*names = append(*names, legacyChain{f, xtables.Forward}.String())
		}
		return nil
	})
	return ipv4, ipv6, err
}
