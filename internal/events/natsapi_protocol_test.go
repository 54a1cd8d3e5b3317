package events

import (
	"bufio"
	"errors"
	"strings"
	"testing"
)

func read(text string) (operation, error) {
	return readOperation(bufio.NewReaderSize(strings.NewReader(text), maxLine))
}

func TestBadOperations(t *testing.T) {
	for _, text := range []string{
		"\r\n", "GET / HTTP/1.1\r\n", "SUB a\r\n", "UNSUB 1 x\r\n", "PUB a -1\r\n",
		"PUB a 1048577\r\n", "PUB a 1\r\nxyz\r\n", "HPUB a 3 1\r\nx\r\n",
		strings.Repeat("x", maxLine+1),
	} {
		if _, err := read(text); !errors.Is(err, errProtocol) {
			t.Errorf("%.40q: %v", text, err)
		}
	}
}

func TestMatches(t *testing.T) {
	for pattern, want := range map[string]bool{
		"a.b": true, "a.*": true, "*.*": true, ">": true, "a.>": true,
		"a": false, "*": false, "a.c": false, "a.b.>": false, "a.b.*": false, ">.b": false,
	} {
		if got := matches(pattern, "a.b"); got != want {
			t.Errorf("%s: %v", pattern, got)
		}
	}
}

// What a client sends cannot break the line of an answer.
func FuzzReadOperation(f *testing.F) {
	for _, seed := range []string{
		"CONNECT {}\r\n", "sub a q 1\r\n", "UNSUB 1 5\r\n", "PUB a b 2\r\n{}\r\n", "HPUB a b 18 20\r\nNATS/1.0\r\nA: 1\r\n\r\n{}\r\n",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		op, err := read(text)
		if err == nil && (strings.ContainsAny(op.subject+op.reply+op.sid, " \t\r\n") || !strings.Contains(text, op.headers+string(op.payload))) {
			t.Errorf("%q: %+v", text, op)
		}
	})
}
