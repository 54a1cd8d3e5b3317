package netfilter

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/nftcomment"
	"github.com/varve-net/varve/internal/xtables"
)

// comment marks our rules in the chains of other firewalls.
const comment = "varve: policy is enforced at the container"

// side selects packets that a chain must accept.
type side struct {
	out  bool   // to the interface, not from it
	name string // of the interface, as for matchIfname
}

// sidesOf returns the rules for a chain: for packets from and to containers, and the same for the tunnel, through
// which the host forwards clients to containers of other nodes.
func sidesOf(c Config) []side {
	sides := []side{{false, c.Interfaces}, {true, c.Interfaces}}
	if c.Tunnel != "" {
		sides = append(sides, side{false, c.Tunnel + "\x00"}, side{true, c.Tunnel + "\x00"})
	}
	return sides
}

func (s side) match() []expr.Any {
	if s.out {
		return matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, s.name)
	}
	return matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, s.name)
}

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
	return "chain " + family[c.Table.Family] + " " + c.Table.Name + " " + c.Name
}

func isOurs(r *nftables.Rule) bool { return nftcomment.Of(r.UserData) == comment }

// allowByNFT adds our rules to each chain that drops packets by default. They come after
// the specific rules of the chain's owner. They have the same form as those of
// iptables-nft, which otherwise could not list its own table.
func allowByNFT(conn *nftables.Conn, c Config) (admitted, added []string, err error) {
	chains, err := foreignChains(conn, c.Table, nftables.ChainHookForward)
	if err != nil {
		return nil, nil, err
	}
	var ends []end
	for _, ch := range chains {
		more, err := endsOf(conn, ch)
		if err != nil {
			return nil, nil, err
		}
		ends = append(ends, more...)
	}
	var refused error
	sides := sidesOf(c)
	for _, e := range ends {
		ch, rules, end := e.chain, e.rules, e.index
		if slices.Contains(admitted, chainName(ch)) {
			continue
		}
		admitted = append(admitted, chainName(ch))
		if ours := len(slices.DeleteFunc(slices.Clone(rules[:end]), func(r *nftables.Rule) bool { return !isOurs(r) })); ours == len(sides) {
			continue
		}
		for _, r := range rules {
			if isOurs(r) {
				if err := conn.DelRule(r); err != nil {
					return admitted, added, fmt.Errorf("nftables: %s: %w", chainName(ch), err)
				}
			}
		}
		for _, side := range sides {
			rule := &nftables.Rule{
				Table: ch.Table, Chain: ch, UserData: userdata.AppendString(nil, userdata.TypeComment, comment),
				Exprs: slices.Concat(side.match(), []expr.Any{&expr.Counter{}}, verdict(expr.VerdictAccept)),
			}
			if end < len(rules) {
				rule.Position = rules[end].Handle
				conn.InsertRule(rule)
			} else {
				conn.AddRule(rule)
			}
		}
		if err := conn.Flush(); err != nil {
			refused = errors.Join(refused, fmt.Errorf("nftables: %s drops packets of containers, and varve cannot add a rule to it: %w; "+
				"if it belongs to firewalld, add the containers' addresses to a trusted zone: firewall-cmd --permanent --zone=trusted --add-source=%s && firewall-cmd --reload",
				chainName(ch), err, rangesOf(c)))
			continue // other chains may need the rules, too
		}
		added = append(added, chainName(ch))
	}
	return admitted, added, refused
}

func rangesOf(c Config) string {
	var all []string
	for _, r := range c.Ranges {
		all = append(all, r.String())
	}
	return strings.Join(all, " --add-source=")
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
