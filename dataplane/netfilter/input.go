package netfilter

import (
	"errors"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"

	"github.com/varve-net/varve/bpf/abi"
)

// allowToProxies adds a rule that accepts packets to varve's proxies, to each chain that would stop them. These
// packets are on their way to somewhere else, and the programs have checked their source and policy. The rule comes
// first, because ufw drops packets for addresses that are not local early.
//
// A chain that refuses the rule is no error: the probes of the proxies report it as soon as a policy needs them.
func allowToProxies(conn *nftables.Conn, c Config) (admitted, added []string, err error) {
	chains, err := foreignChains(conn, c.Table, nftables.ChainHookInput, nftables.ChainHookPrerouting)
	if err != nil {
		return nil, nil, err
	}
	for _, ch := range chains {
		rules, failed := rulesOf(conn, ch)
		stops := failed == nil && checksSources(rules)
		if failed == nil && *ch.Hooknum == *nftables.ChainHookInput {
			var ends []end
			ends, failed = endsOf(conn, ch)
			stops = len(ends) > 0
		}
		if failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		if !slices.ContainsFunc(rules, isOurs) {
			if !stops {
				continue
			}
			conn.InsertRule(&nftables.Rule{
				Table: ch.Table, Chain: ch, UserData: userdata.AppendString(nil, userdata.TypeComment, comment),
				Exprs: slices.Concat(matchToProxy(ch), []expr.Any{&expr.Counter{}}, verdict(expr.VerdictAccept)),
			})
			if conn.Flush() != nil {
				continue
			}
			added = append(added, chainName(ch))
		}
		admitted = append(admitted, chainName(ch))
	}
	return admitted, added, err
}

// checksSources reports whether a chain checks source addresses, as firewalld does for IPv6 before routing. Packets of
// a container on a bridge fail that check, since they enter at its port.
func checksSources(rules []*nftables.Rule) bool {
	return slices.ContainsFunc(rules, func(r *nftables.Rule) bool {
		return slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
			fib, ok := e.(*expr.Fib)
			return ok && fib.FlagSADDR && fib.FlagIIF
		})
	})
}

// matchToProxy matches the mark of packets to the proxies. A chain of iptables-nft gets the match of iptables, since
// older versions cannot list a table that has the native one.
func matchToProxy(ch *nftables.Chain) []expr.Any {
	if ch.Table.Family == nftables.TableFamilyINet || ch.Table.Name != "filter" || ch.Name != "INPUT" {
		return marked(abi.MarkToProxy)
	}
	return opening{mark: abi.MarkToProxy, mask: abi.MarkMask}.matches(true)[0]
}
