package policy

// This file lists the ways in which servers may read the path of an HTTP request.
//
// Servers differ in which escapes they decode, in whether they merge slashes and resolve "..", and in the order of
// these steps. Several servers in a row may repeat a step. So a reading is the result of any sequence of steps.

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Limits for the work that one path can cause.
const (
	maxReadings     = 64
	maxReadingBytes = 1 << 20 // of the results of all steps together
)

// pathReadings returns all readings of a path without its query. The first is the path itself. Escapes that all servers treat
// alike, such as %20, stay as they are, because rules spell them so. The error says why the readings are unknown.
func pathReadings(path string) ([]string, error) {
	if err := checkRequestPath(path); err != nil {
		return nil, err
	}
	all, size := []string{path}, 0
	add := func(p string) bool {
		size += len(p)
		if !slices.Contains(all, p) {
			all = append(all, p)
		}
		return len(all) <= maxReadings && size <= maxReadingBytes
	}
	for i := 0; i < len(all); i++ {
		ok := resolveDots(all[i], add)
		for _, step := range readingSteps {
			ok = ok && add(step(all[i]))
		}
		if !ok {
			return nil, errors.New("servers may read the path in too many ways")
		}
	}
	return all, nil
}

// checkRequestPath refuses a path that servers may cut or repair in ways that cannot be listed.
func checkRequestPath(path string) error {
	if !utf8.ValidString(path) || strings.Contains(path, "#") {
		return errors.New("the path has a character that needs to be escaped")
	}
	for i := range len(path) {
		if path[i] != '%' {
			continue
		}
		if c, ok := unescape(path[i:]); !ok {
			return errors.New("the path has a '%' without two hexadecimal digits")
		} else if c < ' ' || c == 127 {
			return errors.New("the path escapes a control character")
		}
	}
	return nil
}

// readingSteps are what servers do to a path, besides resolveDots.
var readingSteps = []func(string) string{
	decoder(func(c byte, _ string) bool { return isUnreserved(c) }),
	decoder(func(c byte, _ string) bool { return c == '/' }),
	decoder(func(c byte, _ string) bool { return c == '\\' }),
	decoder(func(c byte, rest string) bool { return c == '%' && isDoubleEscape(rest) }),
	func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
	escapeUTF8,
	mergeSlashes,
	dropParameters,
	dropAuthority,
}

// isUnreserved reports whether a character needs no escape (RFC 3986, 2.3).
func isUnreserved(c byte) bool {
	isLetter, isDigit := 'a' <= c|0x20 && c|0x20 <= 'z', '0' <= c && c <= '9'
	return isLetter || isDigit || strings.IndexByte("-._~", c) >= 0
}

// isDoubleEscape reports whether an escaped '%' and the text after it become a dot or a slash if a path is decoded
// more than once.
func isDoubleEscape(rest string) bool {
	for strings.HasPrefix(rest, "25") {
		rest = rest[2:]
	}
	return len(rest) >= 2 && slices.Contains([]string{"2e", "2f", "5c"}, strings.ToLower(rest[:2]))
}

// unescape decodes the escape at the beginning of s.
func unescape(s string) (c byte, ok bool) {
	if len(s) < 3 || s[0] != '%' {
		return 0, false
	}
	n, err := strconv.ParseUint(s[1:3], 16, 8)
	return byte(n), err == nil
}

// decoder returns a step that decodes some escapes. rest is the text after the escape.
func decoder(decodes func(c byte, rest string) bool) func(string) string {
	return func(p string) string {
		if !strings.Contains(p, "%") {
			return p
		}
		out := make([]byte, 0, len(p))
		for i := 0; i < len(p); i++ {
			if c, ok := unescape(p[i:]); ok && decodes(c, p[i+3:]) {
				out, i = append(out, c), i+2
			} else {
				out = append(out, p[i])
			}
		}
		return string(out)
	}
}

func escapeUTF8(p string) string {
	out := make([]byte, 0, len(p))
	for _, c := range []byte(p) {
		if c < utf8.RuneSelf {
			out = append(out, c)
		} else {
			out = fmt.Appendf(out, "%%%02X", c)
		}
	}
	return string(out)
}

func mergeSlashes(p string) string {
	for strings.Contains(p, "//") {
		p = strings.ReplaceAll(p, "//", "/")
	}
	return p
}

// dropAuthority reads "//host/path" as a parser of URLs does.
func dropAuthority(p string) string {
	if !strings.HasPrefix(p, "//") {
		return p
	}
	_, path, _ := strings.Cut(strings.TrimLeft(p, "/"), "/")
	return "/" + path
}

// dotSegment returns "." or ".." if a server may take a segment for that, and otherwise "". Some servers remove parameters
// first. A server behind one that decodes the path also takes an escaped ';', '?' or '#' for the end of the name.
func dotSegment(segment string) string {
	rest := strings.TrimPrefix(strings.TrimPrefix(segment, "."), ".")
	c, _ := unescape(rest)
	endsName := c == ';' || c == '?' || c == '#'
	if rest == "" || rest[0] == ';' || endsName {
		return segment[:len(segment)-len(rest)]
	}
	return ""
}

// hasDotSegment reports whether a path has a segment for which [dotSegment] is not empty.
func hasDotSegment(path string) bool {
	return slices.ContainsFunc(strings.Split(path, "/"), func(s string) bool { return dotSegment(s) != "" })
}

// dropParameters removes parameters where that changes the structure of the path.
func dropParameters(p string) string {
	segments := strings.Split(p, "/")
	for i, s := range segments {
		if dots := dotSegment(s); dots != "" || strings.HasPrefix(s, ";") {
			segments[i] = dots
		}
	}
	return strings.Join(segments, "/")
}

// resolveDots calls add with the path without "." and ".." (RFC 3986, 5.2.4). It also calls add with each folder to
// which a ".." leads on the way: a server may cut the path after that, and never come back. It returns false as soon
// as add does.
func resolveDots(p string, add func(string) bool) bool {
	segments := strings.Split(p, "/")
	out := []string{segments[0]}
	for i, s := range segments[1:] {
		switch s {
		case "..":
			out = out[:max(1, len(out)-1)]
			if !add(strings.Join(out, "/") + "/") {
				return false
			}
		case ".":
		default:
			out = append(out, s)
			continue
		}
		if i == len(segments)-2 {
			out = append(out, "")
		}
	}
	return add(strings.Join(out, "/"))
}
