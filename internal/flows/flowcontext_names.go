package flows

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// LogDelay is how much later than the kernel the log may get an address, while an agent runs.
const LogDelay = time.Minute

// learnedBy returns the names of an endpoint by their addresses.
func (t *ContextTracker) learnedBy(ref fsm.EndpointRef) map[netip.Addr][]verdict.LearnedAddress {
	all := t.learned[ref]
	if all != nil {
		return all
	}
	all = map[netip.Addr][]verdict.LearnedAddress{}
	for n := range t.view.NamesOf(ref) {
		for _, a := range n.Addresses {
			all[a.Addr] = append(all[a.Addr], verdict.LearnedAddress{Name: n.Name, ExpiresNS: a.ExpiresNS})
		}
	}
	t.learned[ref] = all
	return all
}

// openNames returns the sorted names that have not expired at a time.
func openNames(all []verdict.LearnedAddress, nowNS int64) (names []string) {
	for _, l := range all {
		if l.ExpiresNS > nowNS {
			names = append(names, l.Name)
		}
	}
	slices.Sort(names)
	return names
}

// ContextLog has the records after Oldest, up to Newest.
type ContextLog interface {
	Oldest() log.Revision
	Newest() log.Revision
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

var errLate = errors.New("the record is too late for all flows")

// AddNames adds to a node's flows the names that the log got shortly after them. A replay counts those too. If the log
// cannot be read, each flow that may lack a name gets a context of its own, so that a summary does not join it.
func AddNames(ctx context.Context, l ContextLog, node string, all []Flow) {
	type destination struct {
		client string
		addr   netip.Addr
	}
	outside, streams := map[destination][]*Flow{}, map[string]bool{node: true}
	newest := l.Newest()
	first, lastNS := newest, int64(0)
	for i := range all {
		f := &all[i]
		if f.SrcName != "" && f.DstName == "" {
			key := destination{f.SrcName, f.Dst}
			outside[key], streams[f.SrcName] = append(outside[key], f), true
			first, lastNS = min(first, f.FirstRevision), max(lastNS, f.FirstNS)
		}
	}
	if first == newest || first < l.Oldest() {
		return
	}
	err := l.Read(ctx, first+1, newest, func(r log.Record) error {
		if r.TimeNS > lastNS+int64(LogDelay) {
			return errLate
		}
		subject, isDNS := bytes.CutPrefix(log.PeekStream(r.Event), []byte("dns/"))
		if !isDNS || !streams[string(subject)] || r.Outcome != log.OutcomeApplied {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		for _, o := range Openings(e, r.Revision) {
			for _, f := range outside[destination{o.Endpoint, o.Learned.Addr}] {
				if r.Revision > f.FirstRevision && r.TimeNS-f.FirstNS <= int64(LogDelay) {
					addName(f, o.Learned.Name)
				}
			}
		}
		return err
	})
	if err == nil || errors.Is(err, errLate) {
		return
	}
	for _, some := range outside {
		for _, f := range some {
			f.Context = max(1, hash(f.Context, f.SrcName, f.FirstNS))
		}
	}
}

func addName(f *Flow, name string) {
	at, has := slices.BinarySearch(f.DstNames, name)
	if has {
		return
	}
	f.DstNames = slices.Insert(slices.Clone(f.DstNames), at, name)
	if f.Context != 0 { // the client may also have dialled before it asked
		f.Context = max(1, hash(f.Context, name))
	}
}

// Opening is an address that an endpoint learned, as an event reports it.
type Opening struct {
	Endpoint string // namespace/name
	Learned  verdict.LearnedAddress
}

// Openings returns all learned addresses of an event.
func Openings(e *eventpb.Event, revision log.Revision) (out []Opening) {
	add := func(ref *eventpb.EndpointRef, name string, chain []string, addr []byte, expires int64) {
		if a, ok := netip.AddrFromSlice(addr); ok {
			out = append(out, Opening{ref.GetNamespace() + "/" + ref.GetName(), verdict.LearnedAddress{
				Name:      name,
				Addr:      a,
				Chain:     chain,
				ExpiresNS: expires,
				Revision:  revision,
			}})
		}
	}
	o := e.GetDnsObserved()
	for _, x := range o.GetAddresses() {
		add(o.GetRef(), o.GetName(), o.GetChain(), x.GetAddress(), x.GetExpiresUnixNs())
	}
	for _, x := range e.GetDnsChanged().GetEndpoints() {
		for _, n := range x.GetNames() {
			for _, a := range n.GetOpened() {
				add(x.GetRef(), n.GetName(), n.GetChain(), a, fsm.UntilClosed)
			}
		}
	}
	return out
}
