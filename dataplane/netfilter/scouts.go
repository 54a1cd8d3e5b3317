package netfilter

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// A scout is the untranslated copy of a packet for a published port, see bpf/include/uplink/scout.h. Its priority is
// arrivalTag with a number for the service. The translated packet follows it, with scoutedTag and the same number.
const (
	scoutedTag = 0xea000000 // SCOUTED_TAG
	// scoutLifetime is how long a scout that has passed lets packets follow.
	scoutLifetime = time.Second
	// maxScouts is more than the connections that a node can open in that time.
	maxScouts = 1 << 20
)

// needScouts reports whether a rule that comes before the DNAT may drop a packet for its destination.
func needScouts(rules []hostRule) bool {
	return slices.ContainsFunc(rules, func(r hostRule) bool {
		asksForMore := r.narrower || r.inverted || r.tracked
		asksForServer := r.dst.IsValid() || r.protocol != 0 || r.port != 0
		bySenderOnly := !asksForMore && !asksForServer && !r.isEnd()
		dropsNew := r.action == drops && !r.notNew
		return dropsNew && r.early && !bySenderOnly
	})
}

// addScouts adds the chains that note the scouts which the host's rules let pass, and drop the packets of all others.
func addScouts(conn *nftables.Conn, table *nftables.Table) error {
	base := func(name string, priority *nftables.ChainPriority) rule {
		return addChain(conn, &nftables.Chain{
			Name: name, Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting, Priority: priority,
		})
	}
	first := base("scouted", nftables.ChainPriorityRef(*nftables.ChainPriorityConntrackDefrag-1))
	last := base("scouts", nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest-1))
	first(tagged(expr.CmpOpNeq, scoutedTag), verdict(expr.VerdictAccept))
	first(masked(expr.MetaKeyPRIORITY, interfaceMask, arrivalTag), store(expr.MetaKeyPRIORITY))
	last(masked(expr.MetaKeyMARK, abi.MarkMask, 0), compare(expr.CmpOpNeq, abi.MarkScout), verdict(expr.VerdictAccept))
	last(tagged(expr.CmpOpNeq, arrivalTag), verdict(expr.VerdictAccept)) // another program has set that mark
	for i, family := range families {
		kind := []nftables.SetDatatype{nftables.TypeIPAddr, nftables.TypeIP6Addr}[i]
		set := &nftables.Set{
			Table: table, Name: fmt.Sprint("passed", []int{4, 6}[i]), KeyType: nftables.MustConcatSetType(kind, nftables.TypeClassID),
			Dynamic: true, HasTimeout: true, Timeout: scoutLifetime, Size: maxScouts,
		}
		if err := conn.AddSet(set, nil); err != nil {
			return fmt.Errorf("set %s: %w", set.Name, err)
		}
		const start = unix.NFT_REG32_00
		key := append(matchFamily(family),
			&expr.Payload{DestRegister: start, Base: expr.PayloadBaseNetworkHeader, Offset: []uint32{12, 8}[i], Len: kind.Bytes},
			&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: start + kind.Bytes/4})
		last(key, []expr.Any{&expr.Dynset{SrcRegKey: start, SetName: set.Name, SetID: set.ID, Operation: unix.NFT_DYNSET_OP_UPDATE}})
		first(key, []expr.Any{&expr.Lookup{SourceRegister: start, SetName: set.Name, SetID: set.ID}}, setPriority(0), verdict(expr.VerdictAccept))
	}
	last(verdict(expr.VerdictDrop))
	first([]expr.Any{&expr.Counter{}}, verdict(expr.VerdictDrop))
	return nil
}

// Scouts reports whether our table has the chains for scouts.
func (r *Rules) Scouts() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.scouts
}
