package jetstream

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log"
)

// Headers of the feed's messages. Their values are numbers or fixed words, never text of a user.
const (
	headerRevision = "Varve-Revision"
	headerChain    = "Varve-Chain"
	headerEpoch    = "Varve-Epoch"
	headerOmitted  = "Varve-Omitted-Bytes"
	headerNotice   = "Varve-Notice"
)

// noticeKind is the last token of the subject of notices. No kind of event has this name.
const noticeKind = "feed-notice"

// Kinds of notices.
const (
	noticeGap     = "gap"     // retention has deleted events before they were sent
	noticeRewind  = "rewind"  // a restore has dropped events that the stream has
	noticeRestart = "restart" // the stream has lost the last message, so events may come twice
)

// plain reports whether a byte may stand in a token of a subject as it is.
func plain(c byte) bool {
	isLower, isUpper, isDigit := 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9'
	isAlphanumeric := isLower || isUpper || isDigit
	return isAlphanumeric || c == '-' || c == '_'
}

// defaultSubject returns the subject of a cluster. The name becomes one token, and no two names get the same.
func defaultSubject(cluster string) string {
	subject := []byte("varve.")
	for _, c := range []byte(cluster) {
		if plain(c) {
			subject = append(subject, c)
		} else {
			subject = fmt.Appendf(subject, "%%%02X", c)
		}
	}
	return string(subject)
}

// maxSubjectBytes limits a subject that the user gives.
const maxSubjectBytes = 200

// CheckSubject checks a subject that replaces varve.CLUSTER.
func CheckSubject(subject string) error {
	valid := len(subject) <= maxSubjectBytes
	for token := range strings.SplitSeq(subject, ".") {
		valid = valid && token != ""
		for _, c := range []byte(token) {
			valid = valid && plain(c)
		}
	}
	if !valid {
		return fmt.Errorf("%.250q; give up to %d letters, digits, '-' and '_', in tokens separated by dots, such as varve.prod-eu",
			subject, maxSubjectBytes)
	}
	return nil
}

// eventMessage returns the message of a record. If its JSON has more than room bytes, the message has the record
// without event and reason, which is still enough to verify the chain.
func eventMessage(subject string, record *varvev1.Record, epoch uint64, room int) (m *nats.Msg, err error) {
	m = &nats.Msg{Subject: subject + "." + record.Kind, Header: nats.Header{
		headerRevision: {strconv.FormatUint(record.Revision, 10)},
		headerChain:    {log.Hash(record.Chain).String()},
		headerEpoch:    {strconv.FormatUint(epoch, 10)},
	}}
	m.Data, err = pbjson.Marshal(record)
	if err != nil || len(m.Data) <= room {
		return m, err
	}
	if len(record.Changes) > 0 {
		shorten(record)
		return eventMessage(subject, record, epoch, room)
	}
	m.Header.Set(headerOmitted, strconv.Itoa(len(m.Data)))
	record.Event, record.Reason = nil, ""
	m.Data, err = pbjson.Marshal(record)
	return m, err
}

// shorten takes out the values of a record's changes, or else the changes.
func shorten(record *varvev1.Record) {
	if !slices.ContainsFunc(record.Changes, func(c *varvev1.ObjectChange) bool { return c.Object != nil }) {
		record.Changes, record.ChangesUnknown = nil, "too many for one message"
	}
	for _, c := range record.Changes {
		c.Object = nil
	}
}

// position is an event's message in the stream.
type position struct {
	Sequence uint64       `json:"sequence"`
	Stored   time.Time    `json:"stored"`
	Revision log.Revision `json:"revision"`
	Chain    log.Hash     `json:"chain"`
	Epoch    uint64       `json:"epoch"`
}

// positionOf reads the headers of a message. It returns the zero position for a notice, or for a message of others.
func positionOf(header nats.Header, sequence uint64, stored time.Time) position {
	revision, err1 := strconv.ParseUint(header.Get(headerRevision), 10, 64)
	epoch, err2 := strconv.ParseUint(header.Get(headerEpoch), 10, 64)
	chain, err3 := log.ParseHash(header.Get(headerChain))
	if cmp.Or(err1, err2, err3) != nil || revision == 0 {
		return position{}
	}
	return position{Sequence: sequence, Stored: stored, Revision: log.Revision(revision), Chain: chain, Epoch: epoch}
}

// notice tells consumers that the next event does not follow the one before.
type notice struct {
	Kind    string       `json:"notice"`
	Next    log.Revision `json:"nextRevision,string"`
	Message string       `json:"message"`
}

func (n notice) message(subject string, epoch uint64) (*nats.Msg, error) {
	data, err := json.Marshal(n)
	header := nats.Header{headerNotice: {n.Kind}, headerEpoch: {strconv.FormatUint(epoch, 10)}}
	return &nats.Msg{Subject: subject + "." + noticeKind, Header: header, Data: data}, err
}
