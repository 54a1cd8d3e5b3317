package log

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Limits in bytes, for notes and for names that clients choose.
const (
	MaxNoteBytes       = 64 << 10 // Note.json
	MaxNoteStreamBytes = 256      // Note.stream
	maxNameBytes       = 64       // SessionOpened.client, CredentialIssued.id
)

// CheckNoteStream checks Note.stream. The error is ErrInvalid.
func CheckNoteStream(name string) error {
	if len(name) > MaxNoteStreamBytes {
		return fmt.Errorf("%w: note.stream: %d bytes, at most %d are allowed", ErrInvalid, len(name), MaxNoteStreamBytes)
	}
	for part := range strings.SplitSeq(name, "/") {
		if !plainName(part) {
			return fmt.Errorf("%w: note.stream: %.80q: want names of a-z, A-Z, 0-9, '.', '_' and '-', separated by slashes, such as deploy/shop", ErrInvalid, name)
		}
	}
	return nil
}

// noteStream returns the stream of a note. No event of another kind has a stream that
// begins with "note".
func noteStream(n *eventpb.Note) (streamName, error) {
	if err := CheckNoteStream(n.GetStream()); err != nil {
		return streamName{}, err
	}
	switch {
	case len(n.GetJson()) > MaxNoteBytes:
		return streamName{}, fmt.Errorf("%w: note.json: %d bytes, at most %d are allowed; store the rest elsewhere and write only its location into the note", ErrInvalid, len(n.GetJson()), MaxNoteBytes)
	case !json.Valid([]byte(n.GetJson())):
		return streamName{}, fmt.Errorf(`%w: note.json: is not valid JSON; a plain text needs quotes: "..."`, ErrInvalid)
	}
	return streamName{prefix: "note", first: n.GetStream()}, nil
}

func sessionStream(o *eventpb.SessionOpened) (streamName, error) {
	return shortStream("session", "session_opened.client", o.GetClient())
}

func credentialStream(id string) (streamName, error) {
	return shortStream("credential", "credential.id", id)
}

func shortStream(prefix, field, name string) (streamName, error) {
	if len(name) > maxNameBytes || !plainName(name) {
		return streamName{}, fmt.Errorf("%w: %s: %.80q: want 1 to %d of a-z, A-Z, 0-9, '.', '_' and '-'", ErrInvalid, field, name, maxNameBytes)
	}
	return streamName{prefix: prefix, first: name}, nil
}

func plainName(s string) bool {
	for i := range len(s) {
		switch c := s[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '.', c == '_', c == '-':
		default:
			return false
		}
	}
	return s != ""
}
