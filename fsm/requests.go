package fsm

import "github.com/varve-net/varve/log"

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
