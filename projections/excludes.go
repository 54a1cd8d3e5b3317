package projections

import "github.com/varve-net/varve/bpf/abi"

// excludesFlags are in no digest, because released versions have signed rows without them. They follow from the
// rules, and so from the table's id, which is in the digest.
const excludesFlags = abi.PolicyExcludesIPv4 | abi.PolicyExcludesIPv6

// excludes returns the flags of the families in which r keeps out a range, although the family as a whole may pass: a
// deny for a part of it, or an allow for all of it with exceptions.
func (r *rule) excludes(rs *ruleSet) (flags uint32) {
	if r.audit {
		return 0
	}
	for _, key := range r.items {
		p := rs.items[key].peer
		if !p.CIDR.IsValid() {
			continue
		}
		whole, excepts := p.CIDR.Bits() == 0, len(p.Except) > 0
		if excludes := (r.deny && !whole) || (!r.deny && whole && excepts); !excludes {
			continue
		}
		if p.CIDR.Addr().Is4() {
			flags |= abi.PolicyExcludesIPv4
		} else {
			flags |= abi.PolicyExcludesIPv6
		}
	}
	return flags
}
