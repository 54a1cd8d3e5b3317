package middleware

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// In a Connect stream, each message has a header: one byte with flags, and four with the length, big endian.
const (
	frameHeader = 5
	endOfStream = 0x02 // flag: the last message, which is {} or {"error":...}
)

// JSONLines lets curl read streams: a request in plain JSON is answered with a line of JSON
// for each message. If the stream fails, the last line is {"error":...}.
func JSONLines(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m := access.MethodOf(r.URL.Path)
		if r.Header.Get("Content-Type") != "application/json" || m == nil || !m.IsStreamingServer() || m.IsStreamingClient() {
			h.ServeHTTP(w, r)
			return
		}
		body, err := plainBody(r)
		if err != nil {
			_ = connect.NewErrorWriter().Write(w, r, err) // fails only if the client has gone
			return
		}
		framed := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body)))
		r = r.Clone(r.Context())
		r.Header.Set("Content-Type", "application/connect+json")
		r.Header.Del("Content-Encoding")
		r.Header.Del("Connect-Accept-Encoding") // lineWriter needs plain messages
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(append(framed, body...))), -1
		h.ServeHTTP(&lineWriter{ResponseWriter: w}, r)
	})
}

// plainBody reads the body of a request, with the encodings and limits that a unary call has.
func plainBody(r *http.Request) (body []byte, err error) {
	switch encoding := r.Header.Get("Content-Encoding"); encoding {
	case "", "identity":
		body, err = io.ReadAll(r.Body)
	case "gzip":
		var z *gzip.Reader
		if z, err = gzip.NewReader(r.Body); err == nil {
			body, err = io.ReadAll(&limitedBody{ReadCloser: z, limit: 4 * MaxRequestBytes})
		}
	default:
		return nil, connect.NewError(connect.CodeUnimplemented, fmt.Errorf("unknown compression %q; use gzip, or none", encoding))
	}
	if err != nil && apierr.As(err) == nil {
		return nil, apierr.Invalid("read the request: %w", err)
	}
	return body, err
}

// lineWriter writes the messages of a Connect stream as lines.
type lineWriter struct {
	http.ResponseWriter
	frame []byte // the incomplete message
}

// WriteHeader implements http.ResponseWriter.
func (w *lineWriter) WriteHeader(status int) {
	w.Header().Set("Content-Type", "application/json")
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *lineWriter) Write(p []byte) (int, error) {
	w.frame = append(w.frame, p...)
	for len(w.frame) >= frameHeader {
		end := frameHeader + int(binary.BigEndian.Uint32(w.frame[1:]))
		if len(w.frame) < end {
			break
		}
		message := w.frame[frameHeader:end]
		if w.frame[0]&endOfStream == 0 || bytes.HasPrefix(message, []byte(`{"error"`)) {
			if _, err := w.ResponseWriter.Write(append(bytes.Clone(message), '\n')); err != nil {
				return 0, err
			}
		}
		w.frame = append(w.frame[:0], w.frame[end:]...)
	}
	return len(p), nil
}

// Flush implements http.Flusher.
func (w *lineWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }
