package api

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"sync"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
)

// failoverStream is a stream of a client with several servers. It keeps the messages of the request, and sends them when
// the request is complete. It goes to another server only before it has delivered a message.
//
// A bidirectional stream keeps nothing, and stays with its first server.
type failoverStream struct {
	servers *servers
	ctx     context.Context
	spec    connect.Spec
	next    connect.StreamingClientFunc
	header  http.Header
	request []proto.Message

	opening   sync.Once
	call      *call
	conn      connect.StreamingClientConn // of the last attempt; nil if there was none
	cancel    context.CancelFunc          // of conn
	err       error                       // ends the stream
	delivered bool
}

var _ connect.StreamingClientConn = (*failoverStream)(nil)

func (s *failoverStream) Spec() connect.Spec         { return s.spec }
func (s *failoverStream) Peer() connect.Peer         { return connect.Peer{} }
func (s *failoverStream) RequestHeader() http.Header { return s.header }

func (s *failoverStream) isBidi() bool { return s.spec.StreamType == connect.StreamTypeBidi }

// open makes the first attempt, unless that is done. It reports whether a server was chosen.
func (s *failoverStream) open() bool {
	s.opening.Do(func() {
		var first proto.Message
		if len(s.request) > 0 {
			first = s.request[0]
		}
		s.call = s.servers.newCall(s.spec.Procedure, s.header, first)
		if s.call.kind == changesWithID {
			addIDs(first)
		}
		s.err = s.attempt()
	})
	return s.conn != nil
}

// attempt sends the request to the next server. Receive gets the errors of that server.
func (s *failoverStream) attempt() error {
	there, err := s.call.begin(s.ctx)
	if err != nil {
		return err
	}
	there, cancel := context.WithCancel(there)
	s.conn = s.next(there, s.spec)
	s.cancel = cancel
	maps.Copy(s.conn.RequestHeader(), s.header)
	if s.isBidi() {
		return nil
	}
	for _, m := range s.request {
		err = s.conn.Send(m)
		if errors.Is(err, io.EOF) {
			s.call.unsent = true
			break // Receive has the reason
		}
		if err != nil {
			cancel() // a server must not take a part of the request for all of it
			return err
		}
	}
	return s.conn.CloseRequest()
}

func (s *failoverStream) Send(message any) error {
	if !s.isBidi() {
		if m, ok := message.(proto.Message); ok { // nil sends only the headers
			s.request = append(s.request, proto.Clone(m))
		}
		return nil
	}
	if !s.open() {
		return io.EOF // Receive has the reason
	}
	return s.conn.Send(message)
}

func (s *failoverStream) CloseRequest() error {
	if s.open() && s.isBidi() {
		return s.conn.CloseRequest()
	}
	return nil
}

func (s *failoverStream) Receive(message any) error {
	s.open()
	for s.err == nil {
		err := s.conn.Receive(message)
		if err != nil && !errors.Is(err, io.EOF) {
			s.err = s.retry(err)
			continue
		}
		// Each answer of a bidirectional stream may acknowledge a write.
		if !s.delivered || s.isBidi() {
			_, _ = s.call.end(s.ctx, nil) // returns its argument
		}
		s.delivered = true
		return err
	}
	return s.err
}

// retry makes another attempt after an error, or returns the error of the stream.
func (s *failoverStream) retry(err error) error {
	if s.delivered {
		return s.call.broke(s.ctx, err)
	}
	again, final := s.call.end(s.ctx, err)
	switch {
	case !again:
		return final
	case s.isBidi():
		return err
	}
	_ = s.CloseResponse() // the stream has failed already
	return s.attempt()
}

func (s *failoverStream) ResponseHeader() http.Header {
	if !s.open() {
		return http.Header{}
	}
	return s.conn.ResponseHeader()
}

func (s *failoverStream) ResponseTrailer() http.Header {
	if !s.open() {
		return http.Header{}
	}
	return s.conn.ResponseTrailer()
}

func (s *failoverStream) CloseResponse() error {
	s.opening.Do(func() { s.err = connect.NewError(connect.CodeCanceled, errors.New("the stream is closed")) })
	if s.conn == nil {
		return nil
	}
	defer s.cancel()
	return s.conn.CloseResponse()
}
