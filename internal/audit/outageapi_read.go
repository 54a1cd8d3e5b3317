package audit

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

const (
	outageDNSPort = 53
	// maxUnworked limits the links of a node's answer that have only failed, as in a port scan.
	maxUnworked = 10_000
)

// reader adds up a period of one node's flows.
type reader struct {
	record *flows.NodeRecord
	store  *flows.Store // knows what worked before the period; nil for a record in the archive
	links  map[readKey]*varvev1.LinkHistory
}

type readKey struct {
	flows.Link
	request string
}

func (s *OutageService) read(ctx context.Context, record *flows.NodeRecord) (*varvev1.LinksResponse, error) {
	r := &reader{record: record, links: map[readKey]*varvev1.LinkHistory{}}
	if record.Node == s.Records.Node {
		r.store = s.Records.Flows
	}
	record.WithAllReplies()
	if err := record.Read(ctx, record.FromNS, record.ToNS, func(f *flows.Flow) error { r.add(f); return nil }, nil); err != nil {
		return nil, err
	}
	if r.store != nil {
		r.store.Outages(record.FromNS, record.ToNS, func(link flows.Link, o flows.Outage) {
			link.Called = 0
			if l := r.links[readKey{link, requestKey(&o.Request)}]; l != nil {
				l.AllowedUnixNs = earlier(l.AllowedUnixNs, o.WorkedNS)
			}
		})
	}
	return r.answer(), nil
}

func (r *reader) add(f *flows.Flow) {
	if !f.Dst.IsValid() || IsStray(f) {
		return
	}
	if f.Verdict == flows.Dropped {
		r.addRun(f, &varvev1.FailureRun{FromUnixNs: f.FirstNS, LastUnixNs: f.LastNS, Dropped: f.Count, ByLog: LogKnows(f.Reason)})
		return
	}
	l := r.link(f, "")
	l.AllowedUnixNs = earlier(l.AllowedUnixNs, f.FirstNS)
	if f.Replies.AtServer { // the client's node knows better
		return
	}
	answered, failed := f.Replies.Answered, f.Replies.Failed()
	if answered.Count > 0 {
		l.FirstAnsweredUnixNs = earlier(l.FirstAnsweredUnixNs, answered.LastNS)
		l.LastAnsweredUnixNs = max(l.LastAnsweredUnixNs, answered.LastNS)
	}
	needsNoReply := f.Protocol == policy.ProtoUDP && f.Port != outageDNSPort
	if needsNoReply && l.FirstAnsweredUnixNs == 0 {
		failed = f.Replies.Refused
	}
	if failed.Count == 0 {
		return
	}
	run := &varvev1.FailureRun{FromUnixNs: failed.LastNS, LastUnixNs: failed.LastNS, Failed: failed.Count}
	if answered.Count == 0 {
		run.FromUnixNs = min(f.FirstNS, failed.LastNS)
	}
	r.addRun(f, run)
}

// addRun makes a flow the sample of its failures, and adds these.
func (r *reader) addRun(f *flows.Flow, run *varvev1.FailureRun) {
	run.FromUnixNs, run.LastUnixNs = max(run.FromUnixNs, r.record.FromNS), min(run.LastUnixNs, r.record.ToNS)
	if run.FromUnixNs > run.LastUnixNs {
		return
	}
	run.Client, run.Server, run.Address = cmp.Or(f.SrcName, f.Src.String()), f.DstName, f.Dst.String()
	run.Revision = uint64(f.LastRevision)
	if len(f.DstNames) > 0 {
		run.Name = strings.TrimSuffix(f.DstNames[0], ".")
	}
	request := ""
	if f.Verdict == flows.Dropped && f.Request.Kind() != "" {
		request, run.Refusal = neverWorked, RefusalProto(&f.Request)
		if r.store != nil && r.store.Broken(f) {
			request = requestKey(&f.Request)
		}
	}
	addRun(r.link(f, request), run)
}

// neverWorked is the key that all refused requests of a link share if they are not known to have worked.
const neverWorked = "*"

// requestKey is equal for requests that one rule is likely to decide.
func requestKey(r *flows.Request) string {
	if r.Method == "" {
		return r.Host
	}
	folder, _, _ := strings.Cut(strings.TrimPrefix(r.Path, "/"), "/")
	return r.Method + " /" + folder
}

func (r *reader) link(f *flows.Flow, request string) *varvev1.LinkHistory {
	key := readKey{f.Link(), request}
	key.Called = 0 // it changes if a rule for the address does
	l := r.links[key]
	if l == nil {
		l = &varvev1.LinkHistory{From: key.From, To: key.To, Protocol: uint32(key.Protocol), Port: uint32(key.Port), Request: request}
		if l.From == "" {
			l.From = strconv.FormatUint(uint64(key.Caller), 10)
		}
		if l.To == "" {
			l.To = key.Peer.String()
		}
		r.links[key] = l
	}
	return l
}

func (r *reader) answer() *varvev1.LinksResponse {
	out := &varvev1.LinksResponse{Coverage: r.record.Coverage, HasFlows: len(r.links) > 0}
	dnsFails := map[string]bool{}
	for _, l := range r.links {
		if l.Port == outageDNSPort && len(l.Runs) > 0 {
			dnsFails[l.From] = true
		}
	}
	unworked := 0
	for _, l := range r.links {
		switch {
		case len(l.Runs) == 0:
			if dnsFails[l.From] {
				out.Links = append(out.Links, l)
			}
		case hasWorked(l):
			out.Links = append(out.Links, l)
		case unworked < maxUnworked || attemptsOf(l.Runs) > 2*minAttempts: // a scanner tries each port once or twice
			out.Links = append(out.Links, l)
			unworked++
		default:
			out.Omitted++
		}
	}
	return out
}
