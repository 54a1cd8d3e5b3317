package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

const (
	// packetsPeriod is how old the last attempt of a connection may be.
	packetsPeriod = 5 * time.Minute
	// namedMismatches limits the connections that the check names.
	namedMismatches = 5
	// packetsAskTime limits the time for queries. `varve status` waits 5 s for a check.
	packetsAskTime = 3 * time.Second
)

// packetsCheck is a recorder's check `packets`. It finds suspects in the recent flows, and puts each to `audit why`.
// So the two cannot disagree.
type packetsCheck struct {
	flows flows.Recording
	view  func() fsm.View
	now   func() time.Time
	why   func(ctx context.Context, req *varvev1.WhyRequest, atNS int64) (*varvev1.WhyResponse, error)
}

// attemptKey is a client with a port of a server. The names are those of pods, or empty.
type attemptKey struct {
	client, server string
	src, dst       netip.Addr
	protocol       uint8
	port           uint16
}

// lastAttempts has the time of the last connection with each result.
type lastAttempts struct {
	attemptKey
	answeredNS, refusedNS, droppedNS, unansweredNS int64
}

func (a *lastAttempts) lastNS() int64 {
	return max(a.answeredNS, a.refusedNS, a.droppedNS, a.unansweredNS)
}

func (c packetsCheck) run(ctx context.Context) (string, error) {
	nowNS := c.now().UnixNano()
	all, err := c.read(ctx, nowNS)
	if err != nil || len(all) == 0 {
		return "", err
	}
	asking, cancel := context.WithTimeout(ctx, packetsAskTime)
	defer cancel()
	var named []string
	suspects := suspectsAmong(c.view(), all)
	for len(suspects) > 0 && len(named) < namedMismatches {
		text, err := c.confirm(asking, suspects[0], nowNS)
		if asking.Err() != nil {
			break
		}
		if err != nil {
			return "", err
		}
		if text != "" {
			named = append(named, text)
		}
		suspects = suspects[1:]
	}
	return packetsStatus(named, len(suspects))
}

// packetsStatus takes the confirmed mismatches, and the number of suspects that were not asked about.
func packetsStatus(named []string, unasked int) (string, error) {
	switch {
	case len(named) > 0 && unasked > 0:
		named = append(named, fmt.Sprintf("perhaps %d more", unasked))
	case unasked > 0:
		return socket.Warning + fmt.Sprintf("there was no time to examine %d connections; see `varve audit outages`", unasked), nil
	case len(named) == 0:
		return fmt.Sprintf("no flow of the last %.0f minutes contradicts a verdict", packetsPeriod.Minutes()), nil
	}
	return "", fmt.Errorf("the packets contradict the verdict: %s; `varve audit why` explains each", strings.Join(named, ", "))
}

// read returns the recent connections, the newest first.
func (c packetsCheck) read(ctx context.Context, nowNS int64) ([]*lastAttempts, error) {
	found := map[attemptKey]*lastAttempts{}
	add := func(f *flows.Flow) error {
		if f.Request.Protocol != "" || IsStray(f) || f.Spread.Varies != 0 {
			return nil
		}
		key := attemptKey{f.SrcName, f.DstName, f.Src, f.Dst, f.Protocol, f.Port}
		if found[key] == nil {
			found[key] = &lastAttempts{attemptKey: key}
		}
		found[key].add(f)
		return nil
	}
	err := c.flows.Read(ctx, nowNS-int64(packetsPeriod), nowNS, add, func(flows.Gap) error { return nil })
	return slices.SortedFunc(maps.Values(found), func(a, b *lastAttempts) int { return cmp.Compare(b.lastNS(), a.lastNS()) }), err
}

func (a *lastAttempts) add(f *flows.Flow) {
	if f.Verdict == flows.Dropped && f.Reason.ByPolicy() {
		a.droppedNS = max(a.droppedNS, f.LastNS)
	}
	a.answeredNS = max(a.answeredNS, f.Replies.Answered.LastNS)
	a.refusedNS = max(a.refusedNS, f.Replies.Refused.LastNS)
	a.unansweredNS = max(a.unansweredNS, f.Replies.Unanswered.LastNS)
}

// suspectsAmong returns the connections whose last result is not what the present policies give.
func suspectsAmong(view fsm.View, all []*lastAttempts) []*lastAttempts {
	verdicts := verdict.NewCache()
	verdicts.Follow(view)
	return slices.DeleteFunc(all, func(a *lastAttempts) bool {
		allowed, exists := a.isAllowed(view, verdicts)
		switch last := a.lastNS(); {
		case !exists, last == 0, last == a.refusedNS:
			return true
		case last == a.answeredNS:
			return allowed
		}
		return !allowed
	})
}

// isAllowed returns the present verdict. exists is false if a pod is gone, or the connection has no verdict.
func (k attemptKey) isAllowed(view fsm.View, verdicts *verdict.Cache) (allowed, exists bool) {
	from, hasClient := presentParty(view, k.client, k.src)
	to, hasServer := presentParty(view, k.server, k.dst)
	if !hasClient || !hasServer {
		return false, false
	}
	q := &verdict.Question{From: from, To: to, Protocol: k.protocol, Port: k.port, TimeNS: view.TimeNS()}
	for _, d := range []policy.Direction{policy.Egress, policy.Ingress} {
		side, err := verdicts.Side(d, q)
		if err != nil || !side.Allowed {
			return false, err == nil
		}
	}
	return true, true
}

// presentParty is false if an address no longer belongs to the pod, or to no pod, as it did.
func presentParty(view fsm.View, pod string, addr netip.Addr) (verdict.Party, bool) {
	e, isPod := view.EndpointAt(addr)
	if !isPod {
		return verdict.Party{Addr: addr}, pod == ""
	}
	return verdict.Party{Endpoint: e, Addr: addr}, e.Ref.String() == pod
}

// confirm describes the mismatch of a connection; "" if it has none that has outlasted the CNI's delay.
func (c packetsCheck) confirm(ctx context.Context, a *lastAttempts, nowNS int64) (string, error) {
	req := &varvev1.WhyRequest{From: a.src.String(), To: a.dst.String(), Port: convert.PortText(a.protocol, a.port)}
	w, err := c.why(ctx, req, nowNS)
	if errors.Is(err, past.ErrAbsent) {
		return "", nil
	}
	link := fmt.Sprintf("%s -> %s:%s", cmp.Or(a.client, req.From), cmp.Or(a.server, req.To), strings.TrimSuffix(req.Port, "/tcp"))
	if err != nil {
		return "", fmt.Errorf("%s: %w", link, err)
	}
	e := w.Evidence
	isUnanswered := e.GetFailing() && e.Finding == string(Unanswered)
	switch {
	case e.GetDisagrees() && e.Failing:
		return link + " (allowed, but dropped for a policy)", nil
	case e.GetDisagrees():
		return link + " (denied, but answered)", nil
	case isUnanswered && a.unansweredNS-e.FailingSinceUnixNs > cniDelay:
		return link + " (allowed, but unanswered)", nil
	}
	return "", nil
}
