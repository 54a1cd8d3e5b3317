package l7

// This file rewrites heads of HTTP/1 messages that clients and servers commonly accept, but that a proxy must
// not pass on as they are. The caller must parse the result strictly, and pass on the result, not the original.

import (
	"bytes"
	"slices"
	"strings"
)

// headSize returns the length of the head at the beginning of b, or 0 if it is incomplete. Lines may end in LF alone.
func headSize(b []byte) int {
	for i := 0; ; {
		n := bytes.IndexByte(b[i:], '\n')
		if n < 0 {
			return 0
		}
		switch i += n + 1; {
		case i < len(b) && b[i] == '\n':
			return i + 1
		case i+1 < len(b) && b[i] == '\r' && b[i+1] == '\n':
			return i + 2
		}
	}
}

// repairRequest repairs a head in which all lines end in LF alone, as scripts send it (RFC 9112, 2.2). It returns nil for
// any other head: if line ends are mixed, a proxy in front may have seen other fields.
func repairRequest(head []byte) []byte {
	if bytes.IndexByte(head, '\r') >= 0 {
		return nil
	}
	return bytes.ReplaceAll(head, []byte("\n"), []byte("\r\n"))
}

// repairResponse repairs the head of a response as RFC 9112 asks of a proxy: line ends (2.2), space before a colon (5.1),
// folded lines (5.2), and repeated or overridden lengths (6.3). Control characters become spaces, and lines that are
// no fields are left out.
//
// A strict parser knows no transfer coding but "chunked". So the result has at most that one. If the server has
// named others, codings is the line that the client must get instead, with its line end.
func repairResponse(head []byte) (repaired []byte, codings string) {
	text := strings.ReplaceAll(string(head), "\r\n", "\n")
	clean := []byte(strings.NewReplacer("\n ", " ", "\n\t", " ").Replace(text))
	for i, c := range clean {
		if (c < ' ' && c != '\n') || c == 127 {
			clean[i] = ' '
		}
	}
	lines := strings.Split(string(clean), "\n")
	out := []string{lines[0]}
	var lengths, coded []string
	for _, line := range lines[1:] {
		name, value, ok := strings.Cut(line, ":")
		name = strings.TrimRight(name, " ")
		if !ok || !IsToken([]byte(name)) {
			continue
		}
		switch strings.ToLower(name) {
		case "content-length":
			lengths = append(lengths, fieldValues(value)...)
		case "transfer-encoding":
			coded = append(coded, fieldValues(value, "identity")...)
		case "connection":
			if options := fieldValues(value, "host", "content-length", "transfer-encoding"); len(options) > 0 {
				out = append(out, name+": "+strings.Join(options, ", "))
			}
		default:
			out = append(out, name+":"+value)
		}
	}
	switch coded = slices.Compact(coded); {
	case len(coded) == 0 && len(lengths) > 0: // different lengths stay an error
		out = append(out, "Content-Length: "+strings.Join(slices.Compact(lengths), ", "))
	case len(coded) > 0 && coded[len(coded)-1] == "chunked":
		out = append(out, "Transfer-Encoding: chunked")
	}
	if len(coded) > 1 || (len(coded) == 1 && coded[0] != "chunked") {
		codings = "Transfer-Encoding: " + strings.Join(coded, ", ") + "\r\n"
	}
	return []byte(strings.Join(out, "\r\n") + "\r\n\r\n"), codings
}

// fieldValues returns the elements of a field's value in lower case, without the given ones.
func fieldValues(value string, without ...string) (out []string) {
	for element := range strings.SplitSeq(strings.ToLower(value), ",") {
		element = strings.Trim(element, " ")
		if element != "" && !slices.Contains(without, element) {
			out = append(out, element)
		}
	}
	return out
}
