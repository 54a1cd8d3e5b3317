package events

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// errProtocol is the error for bytes that are not NATS' client protocol.
var errProtocol = errors.New("protocol violation")

// operation is one message of a client (https://docs.nats.io/reference/reference-protocols/nats-protocol).
type operation struct {
	name    string // in upper case; "PUB" also for HPUB
	options string // of CONNECT, as JSON
	subject string // of PUB and SUB
	reply   string // of PUB
	headers string // of PUB
	payload []byte // of PUB
	sid     string // of SUB and UNSUB
	limit   uint64 // of UNSUB: the subscription ends when it has got this many messages
}

// readOperation reads from a reader whose buffer has maxLine bytes.
func readOperation(r *bufio.Reader) (op operation, err error) {
	line, err := r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		return op, fmt.Errorf("%w: a line has more than %d bytes", errProtocol, maxLine)
	}
	if err != nil {
		return op, err
	}
	text := strings.TrimSpace(string(line))
	args := strings.Fields(text)
	if len(args) > 0 {
		op.name, op.options, args = strings.ToUpper(args[0]), text[len(args[0]):], args[1:]
	}
	switch n := len(args); {
	case op.name == "CONNECT", op.name == "PING", op.name == "PONG":
	case op.name == "SUB" && (n == 2 || n == 3): // a queue group changes nothing within one connection
		op.subject, op.sid = args[0], args[n-1]
	case op.name == "UNSUB" && n == 1:
		op.sid = args[0]
	case op.name == "UNSUB" && n == 2:
		op.sid = args[0]
		op.limit, err = number(args[1])
	case op.name == "PUB" && (n == 2 || n == 3):
		err = op.readMessage(r, args[:n-1], "0", args[n-1])
	case op.name == "HPUB" && (n == 3 || n == 4):
		err = op.readMessage(r, args[:n-2], args[n-2], args[n-1])
	default:
		err = fmt.Errorf("%w: unknown operation %.40q", errProtocol, text)
	}
	return op, err
}

// readMessage reads what follows the line of PUB or HPUB. subjects are the subject and perhaps the reply subject.
func (op *operation) readMessage(r io.Reader, subjects []string, headerBytes, allBytes string) error {
	op.name, op.subject = "PUB", subjects[0]
	if len(subjects) == 2 {
		op.reply = subjects[1]
	}
	head, err := number(headerBytes)
	if err != nil {
		return err
	}
	size, err := number(allBytes)
	if err != nil {
		return err
	}
	if size > maxPayload {
		return fmt.Errorf("%w: a message has %d bytes, at most %d are allowed", errProtocol, size, maxPayload)
	}
	b := make([]byte, size+2)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	if head > size || string(b[size:]) != "\r\n" {
		return fmt.Errorf("%w: a message does not have the size that its line says", errProtocol)
	}
	op.headers, op.payload = string(b[:head]), b[head:size]
	return nil
}

func number(text string) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: %.40q is no number", errProtocol, text)
	}
	return n, nil
}

// header returns the value of a message's header.
func (op *operation) header(name string) (string, bool) {
	for line := range strings.Lines(op.headers) {
		if key, value, _ := strings.Cut(line, ":"); strings.EqualFold(key, name) {
			return strings.TrimSpace(value), true
		}
	}
	return "", false
}

// matches reports whether a subscription's subject, which may have wildcards, matches that of a message.
func matches(pattern, subject string) bool {
	for {
		want, patternRest, patternMore := strings.Cut(pattern, ".")
		have, subjectRest, subjectMore := strings.Cut(subject, ".")
		switch {
		case want == ">" && !patternMore:
			return true
		case want != "*" && want != have, patternMore != subjectMore:
			return false
		case !patternMore:
			return true
		}
		pattern, subject = patternRest, subjectRest
	}
}
