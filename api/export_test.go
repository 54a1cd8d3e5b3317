package api

import "time"

// WithShortTimes makes a client with several servers wait less for a leader and for a server that hangs. A probe's head
// start is long, so that a busy machine does not change the choice.
func WithShortTimes(headStart time.Duration) Option {
	return func(o *options) {
		o.times.headStart = headStart
		o.times.election = 0
		o.times.idle = 100 * time.Millisecond
		o.times.ping = 2 * time.Second
	}
}

// IsClassified reports whether the kind of a call is not only the default.
func IsClassified(procedure string) bool {
	_, listed := callKinds[procedure]
	return listed || describedKind(procedure) != changesOnce
}
