package l7

import (
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/varve-net/varve/policy"
)

// wrongLength is the problem of a request whose body contradicts its content-length.
const wrongLength = "the body is not as long as the request says"

// request judges a request and passes it on, or passes on the trailers of one.
func (s *h2Session) request(f *http2.MetaHeadersFrame) error {
	id := f.StreamID
	if x := s.call(id); x != nil { // trailers
		switch {
		case x.clientEnded:
			return s.reset(id, http2.ErrCodeStreamClosed)
		case !f.StreamEnded() || len(f.PseudoFields()) > 0 || f.Truncated:
			return s.fail(id, "the trailers are invalid or too long")
		case !x.take(0, true):
			return s.fail(id, wrongLength)
		}
		err := s.upstream.write(func() error { return s.upstream.headers(id, f.Fields, true) })
		s.ended(id, x, true)
		return err
	}
	if id <= s.last.Load() || id%2 == 0 {
		if s.strayFrame(id, f.StreamEnded()) {
			return nil
		}
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	s.last.Store(id)
	asked, problem := requestOf(f)
	x := &call{clientEnded: f.StreamEnded(), left: lengthOf(f)}
	if problem == "" && !x.take(0, x.clientEnded) {
		problem = wrongLength
	}
	if problem != "" {
		return s.malformed(id, problem)
	}
	start := time.Now()
	ruling := s.ruling()
	answer := ruling.Request(&asked)
	entry := s.entry(start, protocolHTTP2, &asked, ruling, &answer)
	if !answer.Allowed {
		entry.Status = 403
		entry.LatencyNS = time.Since(start).Nanoseconds()
		s.proxy.observe(entry)
		s.setCut(id, !f.StreamEnded())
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
		s.setCut(id, !f.StreamEnded())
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
		switch {
		case e.Remove && e.Name == "host" && f.Name == ":authority": // a server prefers it to the field
			if f.Value = e.Add; f.Value != "" {
				out = append(out, f)
			}
		case !e.Remove || f.Name != e.Name:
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
// NoLength if they are invalid.
func lengthOf(f *http2.MetaHeadersFrame) int64 {
	length := int64(NoLength)
	for _, x := range f.RegularFields() {
		if x.Name != "content-length" {
			continue
		}
		n, err := strconv.ParseUint(x.Value, 10, 62)
		if err != nil || length != NoLength {
			return NoLength - 1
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
		return r, headTooLong
	}
	hosts := 0
	for _, x := range f.RegularFields() {
		switch x.Name {
		case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
			return r, "a field " + x.Name + " in HTTP/2"
		case "te":
			if !strings.EqualFold(x.Value, "trailers") {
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
	case tunnel != (r.Path == ""):
		return r, "the request is for no path"
	case !tunnel && !isScheme(f.PseudoValue("scheme")): // a later hop may join scheme, host and path to a URL
		return r, "no valid scheme"
	case f.HasPriority() && f.Priority.StreamDep == f.StreamID:
		return r, "the stream depends on itself"
	}
	if problem := r.Problem(); problem != "" {
		return r, problem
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

// isScheme reports whether s can be the scheme of a URL (RFC 3986, 3.1).
func isScheme(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(c rune) bool {
		return (c|0x20 < 'a' || c|0x20 > 'z') && (c < '0' || c > '9') && c != '+' && c != '-' && c != '.'
	})
}
