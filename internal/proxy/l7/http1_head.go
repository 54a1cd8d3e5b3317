package l7

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The code in http1*.go reads HTTP/1.1 messages (RFC 9112) strictly, as a proxy must: it refuses every
// message that client and server could understand differently. It changes no byte, so that a
// message can be passed on as it came.

// MaxHead is the largest head of a message, in bytes.
const MaxHead = 64 << 10

// maxFields is how many header fields a message may have. A short field needs more memory than its length.
const maxFields = 1000

// ErrMalformed is wrapped by all errors about invalid messages.
var ErrMalformed = errors.New("malformed HTTP")

// MalformedError is [ErrMalformed] with what is wrong.
type MalformedError struct{ Problem string }

func (e MalformedError) Error() string { return ErrMalformed.Error() + ": " + e.Problem }

// Unwrap returns [ErrMalformed].
func (MalformedError) Unwrap() error { return ErrMalformed }

func malformed(format string, args ...any) error {
	return MalformedError{fmt.Sprintf(format, args...)}
}

// Field is a header field. Name and Value point into the message.
type Field struct {
	Name, Value []byte
	line        []byte // with its end
}

// Is compares the field's name with a name in lower case.
func (f *Field) Is(name string) bool { return equalFold(f.Name, name) }

// Head is the head of a message. It refers to the bytes from which it was parsed.
type Head struct {
	first  []byte // the first line, with its line end
	Fields []Field

	Method, Target string // of a request
	Status         int    // of a response
	Host           string // the field, or the target of CONNECT; a Target that is a URL overrides it

	Length  int64 // length of the body; NoLength: not given
	Chunked bool
	HTTP10  bool // HTTP/1.0
	// Upgrade has the protocols in the field Upgrade, in lower case, each followed by a comma.
	Upgrade string
	// ExpectsContinue says that the client waits for an answer before it sends the body.
	ExpectsContinue bool
}

// NoLength is the Length of a head without one.
const NoLength = -1

// Size returns the length of the head at the beginning of b, or 0 if it is incomplete. If a line ends with LF
// alone, the head is invalid, and Size returns its length up to there, so that the sender gets an answer at
// once.
func Size(b []byte) int {
	if i := bytes.Index(b, []byte("\r\n\r\n")); i >= 0 {
		return i + 4
	}
	for i := 1; i < len(b); i++ {
		if b[i] == '\n' && b[i-1] != '\r' {
			return i + 1
		}
	}
	return 0
}

// ParseRequest parses a complete head into h, and uses the memory of h again.
func ParseRequest(b []byte, h *Head) error {
	line, rest, err := cutLine(b)
	if err != nil {
		return err
	}
	*h = Head{first: b[:len(b)-len(rest)], Fields: h.Fields[:0], Length: NoLength}
	method, line, ok := bytes.Cut(line, []byte(" "))
	if !ok || !IsToken(method) {
		return malformed("no request")
	}
	target, version, ok := bytes.Cut(line, []byte(" "))
	if !ok || len(target) == 0 {
		return malformed("no request")
	}
	for _, c := range target {
		if c <= ' ' || c == 127 {
			return malformed("a control character in the path")
		}
	}
	if h.HTTP10, err = parseVersion(version); err != nil {
		return err
	}
	h.Method, h.Target = methodName(method), string(target)
	if err := h.parseFields(rest); err != nil {
		return err
	}
	return h.checkRequest()
}

func (h *Head) checkRequest() error {
	hosts := 0
	for i := range h.Fields {
		if f := &h.Fields[i]; f.Is("host") {
			hosts++
			h.Host = string(f.Value)
		}
	}
	switch {
	case hosts > 1, hosts == 0 && !h.HTTP10:
		return malformed("%d Host fields", hosts)
	case strings.ContainsAny(h.Host, " \t"):
		return malformed("a space in the field Host: %.80q", h.Host)
	case h.Chunked && h.HTTP10:
		return malformed("chunks in HTTP/1.0")
	case h.Method == "CONNECT":
		h.Host = h.Target // a proxy connects to the target, whatever the field Host says
		if !IsHost(h.Host) {
			return malformed("CONNECT to no plain host: %.80q", h.Target)
		}
	case h.Target[0] != '/' && (h.Target != "*" || h.Method != "OPTIONS") && !strings.Contains(h.Target, "://"):
		return malformed("the request is for no path: %.80q", h.Target)
	}
	return nil
}

// IsHost reports whether a text has no character that could make a server see another host in it.
func IsHost(s string) bool { return !strings.ContainsAny(s, " \t,/@?#") }

// ParseResponse is like ParseRequest, for a response.
func ParseResponse(b []byte, h *Head) error {
	line, rest, err := cutLine(b)
	if err != nil {
		return err
	}
	*h = Head{first: b[:len(b)-len(rest)], Fields: h.Fields[:0], Length: NoLength}
	if len(line) < len("HTTP/1.1 200") || line[8] != ' ' || len(line) > 12 && line[12] != ' ' {
		return malformed("no response: %.40q", line)
	}
	if h.HTTP10, err = parseVersion(line[:8]); err != nil {
		return err
	}
	for _, c := range line[9:12] {
		if c < '0' || c > '9' {
			return malformed("an invalid status: %q", line[9:12])
		}
		h.Status = 10*h.Status + int(c-'0')
	}
	if h.Status < 100 {
		return malformed("status %d", h.Status)
	}
	return h.parseFields(rest)
}

// HasBody returns whether a response to a request with this method can have a body.
func (h *Head) HasBody(method string) bool {
	return method != "HEAD" && h.Status >= 200 && h.Status != 204 && h.Status != 304 &&
		(method != "CONNECT" || h.Status >= 300)
}

// HasOddBody returns whether a request has a body although its method gives the body no meaning (RFC 9110,
// 9.3).
func (h *Head) HasOddBody() bool {
	return (h.Length > 0 || h.Chunked) && (h.Method == "GET" || h.Method == "HEAD" || h.Method == "DELETE")
}

// Values returns the values of all fields with a name, which must be in lower case.
func (h *Head) Values(name string) (out []string) {
	for i := range h.Fields {
		if f := &h.Fields[i]; f.Is(name) {
			out = append(out, string(f.Value))
		}
	}
	return out
}

// Append appends the head to b, without the fields in drop (names in lower case), and with the lines in more,
// which must have their line ends.
func (h *Head) Append(b []byte, drop []string, more []string) []byte {
	b = append(b, h.first...)
	for i := range h.Fields {
		f := &h.Fields[i]
		if !slices.ContainsFunc(drop, f.Is) {
			b = append(b, f.line...)
		}
	}
	for _, line := range more {
		b = append(b, line...)
	}
	return append(b, "\r\n"...)
}

func parseVersion(b []byte) (old bool, err error) {
	switch string(b) {
	case "HTTP/1.1":
		return false, nil
	case "HTTP/1.0":
		return true, nil
	}
	return false, malformed("no version of HTTP/1 after the path: %.20q", b)
}

// cutLine splits b after the first line, which must end with CR and LF.
func cutLine(b []byte) (line, rest []byte, err error) {
	i := bytes.IndexByte(b, '\n')
	if i < 1 || b[i-1] != '\r' {
		return nil, nil, malformed("a line does not end in CR and LF")
	}
	line = b[:i-1]
	if bytes.IndexByte(line, '\r') >= 0 {
		return nil, nil, malformed("CR in a line")
	}
	return line, b[i+1:], nil
}

func (h *Head) parseFields(b []byte) error {
	for {
		line, rest, err := cutLine(b)
		if err != nil {
			return err
		}
		if len(line) == 0 {
			if len(rest) > 0 {
				return malformed("the head goes on after its end")
			}
			break
		}
		if len(h.Fields) == maxFields {
			return malformed("more than %d fields", maxFields)
		}
		f, err := parseField(line)
		if err != nil {
			return err
		}
		f.line = b[:len(b)-len(rest)]
		if err := h.note(&f); err != nil {
			return err
		}
		h.Fields = append(h.Fields, f)
		b = rest
	}
	if h.Chunked && h.Length != NoLength {
		return malformed("both Content-Length and Transfer-Encoding")
	}
	return nil
}

func parseField(line []byte) (Field, error) {
	colon := bytes.IndexByte(line, ':')
	if colon < 1 || !IsToken(line[:colon]) {
		return Field{}, malformed("a line that is no field: %.40q", line)
	}
	value := bytes.Trim(line[colon+1:], " \t")
	for _, c := range value {
		if c < ' ' && c != '\t' || c == 127 {
			return Field{}, malformed("a control character in %s", line[:colon])
		}
	}
	return Field{Name: line[:colon], Value: value}, nil
}

// note evaluates fields that are about the length and form of the message.
func (h *Head) note(f *Field) error {
	switch len(f.Name) {
	case len("content-length"):
		if !f.Is("content-length") {
			return nil
		}
		if h.Length != NoLength {
			return malformed("two Content-Length fields")
		}
		if len(f.Value) == 0 || len(f.Value) > 18 {
			return malformed("an invalid Content-Length: %q", f.Value)
		}
		h.Length = 0
		for _, c := range f.Value {
			if c < '0' || c > '9' {
				return malformed("an invalid Content-Length: %q", f.Value)
			}
			h.Length = 10*h.Length + int64(c-'0')
		}
	case len("transfer-encoding"):
		if !f.Is("transfer-encoding") {
			return nil
		}
		if h.Chunked || !equalFold(f.Value, "chunked") {
			return malformed("an unknown Transfer-Encoding: %q", f.Value)
		}
		h.Chunked = true
	case len("connection"):
		if !f.Is("connection") {
			return nil
		}
		for name := range bytes.SplitSeq(f.Value, []byte(",")) {
			name = bytes.Trim(name, " \t")
			if equalFold(name, "host") || equalFold(name, "content-length") || equalFold(name, "transfer-encoding") {
				return malformed("Connection: %s", name)
			}
		}
	case len("upgrade"):
		if f.Is("upgrade") {
			// Several fields are one list.
			h.Upgrade += strings.ToLower(string(f.Value)) + ","
		}
	case len("expect"):
		h.ExpectsContinue = h.ExpectsContinue || f.Is("expect")
	}
	return nil
}

// methodName returns b as a string. For common methods it allocates nothing.
func methodName(b []byte) string {
	for _, m := range [...]string{"GET", "POST", "PUT", "HEAD", "DELETE", "PATCH", "OPTIONS"} {
		if string(b) == m {
			return m
		}
	}
	return string(b)
}

// equalFold compares b with a text in lower case, without regard to the case of b.
func equalFold(b []byte, lower string) bool {
	if len(b) != len(lower) {
		return false
	}
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			c |= 0x20
		}
		if c != lower[i] {
			return false
		}
	}
	return true
}

// token has the characters that names may contain (RFC 9110, 5.6.2).
var token = func() (t [256]bool) {
	for c := range t {
		t[c] = '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || strings.IndexByte("!#$%&'*+-.^_`|~", byte(c)) >= 0
	}
	return t
}()

func IsToken(b []byte) bool {
	for _, c := range b {
		if !token[c] {
			return false
		}
	}
	return len(b) > 0
}
