package audit

import (
	"slices"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// This file says what the flows of another CNI mean for an answer. That CNI follows a change of the verdict late:
//
//	          change                    change + cniDelay
//	------------|-------------------------------|---------------->
//	 the earlier  the earlier verdict is the      the earlier verdict
//	 verdict      CNI's delay                     is a mismatch

const cniDelay = int64(recorded.CNIDelay)

// isInDelay reports whether another CNI may not have followed the last change of the verdict at a time.
func (s *SeenEvidence) isInDelay(ns int64) bool {
	return recorded.Log(s.q.View) && ns <= s.q.SinceNS+cniDelay
}

// isOutdated reports whether a packet has got the earlier verdict, and the CNI has had the time to follow since.
// A new pod has had no earlier verdict.
func (s *SeenEvidence) isOutdated(packetNS int64) bool {
	return s.q.Reversed && s.isInDelay(packetNS) && !s.isInDelay(s.q.UntilNS)
}

// stillPasses reports whether the answered connections of a row are the last thing that another CNI has done.
func (s *SeenEvidence) stillPasses(passed row) bool {
	droppedLater := func(r row) bool {
		hasSameEnds := r.Own == passed.Own && r.Server == passed.Server
		return hasSameEnds && r.Reason.ByPolicy() && r.Dropped.LastNS > passed.Answered.LastNS
	}
	return !s.isOutdated(passed.Answered.LastNS) && !slices.ContainsFunc(s.rows, droppedLater)
}

// addPassing says that a denied connection was answered. Beside another CNI, the denial is then not certain.
func (s *SeenEvidence) addPassing(r *EvidenceReport, passed row) {
	f := finding.PassesDenied{TimeNS: passed.Answered.LastNS}
	f.Server, f.Port = serverAndPort(passed.Pod, passed.Server)
	switch {
	case !recorded.Log(s.q.View):
		f.Nodes = s.Nodes()
		r.Disagrees = true
		r.Explain(f)
	case s.isInDelay(s.q.UntilNS):
		r.Explain(finding.ServerFault{Kind: finding.CNIStillPasses, Server: f.Server, Port: f.Port}, finding.Gap{Kind: finding.PacketsPass})
	default:
		r.Disagrees = true
		r.Explain(f, finding.Gap{Kind: finding.PacketsPass})
	}
}

// lacksReplies reports whether Hubble has shown allowed TCP connections, and nothing that has become of them.
func (s *SeenEvidence) lacksReplies(sum *EvidenceGroup) bool {
	expectsReplies := s.q.Answer.Protocol == policy.ProtoTCP && s.q.Answer.Allowed()
	onlyOpened := sum.Opened > 0 && sum.lastResult() == None
	return recorded.Log(s.q.View) && expectsReplies && onlyOpened
}
