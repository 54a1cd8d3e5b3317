package l7

import (
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/varve-net/varve/l7/http1"
	"github.com/varve-net/varve/policy"
)

// request judges a request and passes it on, or passes on the trailers of one.
func (s *h2Session) request(f *http2.MetaHeadersFrame) error {
	id := f.StreamID
	if x := s.call(id); x != nil { // trailers
		if !f.StreamEnded() || x.clientEnded || len(f.PseudoFields()) > 0 || !x.take(0, true) {
			return s.reset(id, http2.ErrCodeProtocol)
		}
		err := s.upstream.write(func() error { return s.upstream.headers(id, f.Fields, true) })
		s.ended(id, x, true)
		return err
	}
	if id <= s.last.Load() {
		return nil // the stream was denied, or has ended
	}
	if id%2 == 0 {
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	s.last.Store(id)
	asked, problem := requestOf(f)
	x := &call{clientEnded: f.StreamEnded(), left: lengthOf(f)}
	if problem == "" && !x.take(0, x.clientEnded) {
		problem = "the body is not as long as the request says"
	}
	if problem != "" {
		e := &Entry{Verdict: VerdictMalformed, Problem: problem, Protocol: protocolHTTP2}
		s.complete(e)
		s.proxy.observe(e)
		return s.writeToClient(func() error { return s.downstream.WriteRSTStream(id, http2.ErrCodeProtocol) })
	}
	start := time.Now()
	ruling := s.proxy.policy.Rule(s.from.Addr(), s.to)
	answer := ruling.Request(&asked)
	entry := s.entry(start, protocolHTTP2, &asked, ruling, &answer)
	if !answer.Allowed {
		entry.Status = 403
		entry.LatencyNS = time.Since(start).Nanoseconds()
		s.proxy.observe(entry)
		return s.deny(f)
	}
	x.exchange = exchange{entry: entry, start: start}
	s.mu.Lock()
	many := len(s.calls) >= maxStreams
	if !many {
		s.calls[id] = x
		s.memoryBytes.Add(exchangeSize)
	}
	s.mu.Unlock()
	if many {
		entry.Problem = "the client has too many streams open"
		s.finish(x)
		return s.writeToClient(func() error { return s.downstream.WriteRSTStream(id, http2.ErrCodeRefusedStream) })
	}
	fields := f.Fields
	for _, e := range answer.Edits {
		fields = edit(fields, e)
	}
	return s.upstream.write(func() error { return s.upstream.headers(id, fields, f.StreamEnded()) })
}

func edit(fields []hpack.HeaderField, e policy.HTTPEdit) []hpack.HeaderField {
	var out []hpack.HeaderField
	for _, f := range fields {
		if !e.Remove || f.Name != e.Name {
			out = append(out, f)
		}
	}
	if e.Add != "" {
		out = append(out, hpack.HeaderField{Name: e.Name, Value: e.Add})
	}
	return out
}

// deny answers a request that policy denies. A gRPC call gets PERMISSION_DENIED.
func (s *h2Session) deny(f *http2.MetaHeadersFrame) error {
	id := f.StreamID
	return s.writeToClient(func() error {
		var err error
		if strings.HasPrefix(regular(f, "content-type"), "application/grpc") {
			err = s.downstream.headers(id, []hpack.HeaderField{
				{Name: ":status", Value: "200"}, {Name: "content-type", Value: "application/grpc"},
				{Name: "grpc-status", Value: "7"}, {Name: "grpc-message", Value: deniedText},
			}, true)
		} else {
			// Without a body, because flow control may not allow one yet.
			err = s.downstream.headers(id, []hpack.HeaderField{{Name: ":status", Value: "403"}, {Name: "server", Value: "varve"}, {Name: "content-length", Value: "0"}}, true)
		}
		return err
	})
}

// lengthOf returns the length of the body according to the request's headers. It returns less than
// http1.NoLength if they are invalid.
func lengthOf(f *http2.MetaHeadersFrame) int64 {
	length := int64(http1.NoLength)
	for _, x := range f.RegularFields() {
		if x.Name != "content-length" {
			continue
		}
		n, err := strconv.ParseUint(x.Value, 10, 62)
		if err != nil || length != http1.NoLength {
			return http1.NoLength - 1
		}
		length = int64(n)
	}
	return length
}

func regular(f *http2.MetaHeadersFrame, name string) string {
	for _, x := range f.RegularFields() {
		if x.Name == name {
			return x.Value
		}
	}
	return ""
}

// requestOf returns the request for the rules, or why it is invalid.
func requestOf(f *http2.MetaHeadersFrame) (r policy.HTTPRequest, problem string) {
	r = policy.HTTPRequest{Method: f.PseudoValue("method"), Path: f.PseudoValue("path"), Host: f.PseudoValue("authority")}
	if f.Truncated {
		return r, "the head is too long"
	}
	hosts := 0
	for _, x := range f.RegularFields() {
		switch x.Name {
		case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
			return r, "a field " + x.Name + " in HTTP/2"
		case "te":
			if x.Value != "trailers" {
				return r, "a field te in HTTP/2"
			}
		case "host":
			if hosts++; hosts > 1 || r.Host != "" && r.Host != x.Value {
				return r, "two hosts"
			}
			r.Host = x.Value
		}
	}
	tunnel := r.Method == "CONNECT" && f.PseudoValue("protocol") == ""
	switch {
	case r.Method == "":
		return r, "no method"
	case !http1.IsToken([]byte(r.Method)), !http1.IsHost(r.Host): // a later hop may convert the request to HTTP/1
		return r, "a character that is not allowed in the method or the host"
	case strings.ContainsFunc(r.Path, func(c rune) bool { return c <= ' ' || c == 127 }):
		return r, "a control character in the path"
	case tunnel && r.Path != "", !tunnel && !strings.HasPrefix(r.Path, "/") && (r.Path != "*" || r.Method != "OPTIONS"):
		return r, "the request is for no path"
	}
	fields := append([]hpack.HeaderField(nil), f.RegularFields()...)
	r.Header = func(name string) (out []string) {
		for _, x := range fields {
			if x.Name == name {
				out = append(out, x.Value)
			}
		}
		return out
	}
	return r, ""
}
