package fsm

import (
	"fmt"
	"hash"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
)

// requestWindow is how many request ids are remembered. At 1,000 events a second that
// leaves more than a minute for retries.
const requestWindow = 65536

// maxRequestID limits the length of a request id, in bytes.
const maxRequestID = 64

// request remembers the result of an event that had a request id and took a revision.
// Requests are sorted by revision, and so by age.
type request struct {
	id          requestID
	revision    log.Revision
	outcome     log.Outcome
	reason      string
	fingerprint log.Hash
}

// rememberRequest adds a request to the window, and removes the oldest if the window is full.
func (s *State) rememberRequest(r *request) {
	s.requestIndex.add(&r.id, s.requests.end)
	s.requests.push(r)
	for s.requests.len() > requestWindow {
		oldest := s.requests.first
		s.requestIndex.remove(&s.requests.at(oldest).id, oldest)
		if oldest < s.requestsHashed {
			s.rows.Remove(*s.requests.hash(oldest))
		}
		s.requests.pop(s.requestsHashed)
	}
}

// requestOf finds a request by its id.
func (s *State) requestOf(id *requestID) (*request, bool) {
	position, ok := s.requestIndex.find(&s.requests, id)
	if !ok {
		return nil, false
	}
	return s.requests.at(position), true
}

// RequestRevision returns the revision of the event that had a request id; 0 if the state remembers none. It looks at
// each remembered request.
func (v View) RequestRevision(id string) log.Revision {
	if id == "" || len(id) > maxRequestID {
		return 0
	}
	w, wanted := &v.tables().requests, newRequestID(id)
	for position := w.first; position < w.end; position++ {
		if r := w.at(position); r.id == wanted {
			return r.revision
		}
	}
	return 0
}

// hashPendingRequests adds the requests that are not hashed yet to the digest.
func (s *State) hashPendingRequests() {
	w := &s.requests
	for position := max(w.first, s.requestsHashed); position < w.end; position++ {
		s.scratch = canonRequest(s.scratch[:0], w.at(position))
		h := log.RowHash("request", nil, s.scratch)
		*w.hash(position) = h
		s.rows.Add(h)
	}
	s.requestsHashed = w.end
}

func hashRequests(t *tables, h hash.Hash) {
	for position := t.requests.first; position < t.requests.end; position++ {
		h.Write(t.requests.hash(position)[:])
	}
}

// diffRequests merges two windows by the revisions of their requests.
func diffRequests(was, is *tables, yield func(was, is *Row) bool) {
	a, b := &was.requests, &is.requests
	for i, j, goOn := a.first, b.first, true; goOn && (i < a.end || j < b.end); {
		switch {
		case i < a.end && j < b.end && a.at(i).revision == b.at(j).revision:
			if *a.hash(i) != *b.hash(j) {
				goOn = yield(requestRow(a.at(i)), requestRow(b.at(j)))
			}
			i, j = i+1, j+1
		case j == b.end || i < a.end && a.at(i).revision < b.at(j).revision:
			goOn, i = yield(requestRow(a.at(i)), nil), i+1
		default:
			goOn, j = yield(nil, requestRow(b.at(j))), j+1
		}
	}
}

func requestRow(r *request) *Row {
	return &Row{
		Name:     fmt.Sprint(r.revision),
		Revision: r.revision,
		text:     func(formatTime) string { return fmt.Sprintf("id %q", r.id.String()) },
		message: func() proto.Message {
			pb := requestPB(r)
			pb.Fingerprint = nil // it covers the hash of a token that the event issued
			return pb
		},
	}
}
