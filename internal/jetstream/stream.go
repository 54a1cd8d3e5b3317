package jetstream

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// headerRoom is more than the headers of one message take, apart from the names of subject and stream.
const headerRoom = 512

// apiError is JetStream's refusal of a request or of a message.
type apiError struct {
	Code        int    `json:"err_code"`
	Description string `json:"description"`
}

func (e *apiError) Error() string {
	if e.Code == codeNotStored || e.Code == codeNoResources || e.Code == codeAccountFull {
		return e.Description + "; raise the limits of the stream or its account, or let the stream discard old messages"
	}
	return e.Description
}

// Values of apiError.Code.
const (
	codeAccountFull  = 10002
	codeNoResources  = 10023
	codeNoMessage    = 10037
	codeNotStored    = 10077
	codeWrongLast    = 10071 // another message has become the last one
	codeWrongLastYet = 10164 // another message is becoming the last one
)

func hasCode(err error, codes ...int) bool {
	refusal, ok := errors.AsType[*apiError](err)
	return ok && slices.Contains(codes, refusal.Code)
}

// stream is the user's stream at one moment. Only the stream's leader answers its requests; the direct gets of
// nats.go could return the old data of a replica.
type stream struct {
	conn    *nats.Conn
	subject string // of the cluster; the kind follows

	Created time.Time `json:"created"`
	Config  struct {
		Name       string    `json:"name"`
		Subjects   []string  `json:"subjects"`
		Retention  string    `json:"retention"`
		MaxBytes   int       `json:"max_bytes"`
		MaxMsgSize int       `json:"max_msg_size"`
		NoAck      bool      `json:"no_ack"`
		Atomic     bool      `json:"allow_atomic"`
		Transform  *struct{} `json:"subject_transform"`
	} `json:"config"`
	State struct {
		First   uint64 `json:"first_seq"`
		Last    uint64 `json:"last_seq"`
		Deleted uint64 `json:"num_deleted"` // between First and Last
	} `json:"state"`
}

// openStream finds the stream that stores a cluster's subjects, and checks its settings.
func openStream(ctx context.Context, conn *nats.Conn, subject string) (*stream, error) {
	s := &stream{conn: conn, subject: subject}
	var found struct {
		Streams []string `json:"streams"`
	}
	if err := s.call(ctx, "NAMES", map[string]any{"subject": s.all()}, &found); err != nil {
		return nil, fmt.Errorf("find the stream: %w", err)
	}
	if len(found.Streams) == 0 {
		return nil, fmt.Errorf(
			"no stream has the subjects %s; create one, for example with `nats stream add VARVE --subjects '%[1]s' --allow-batch`", s.all(),
		)
	}
	if err := s.call(ctx, "INFO."+found.Streams[0], struct{}{}, s); err != nil {
		return nil, fmt.Errorf("stream %s: %w", found.Streams[0], err)
	}
	switch c := s.Config; {
	case !slices.ContainsFunc(c.Subjects, func(pattern string) bool { return covers(pattern, s.all()) }):
		return nil, fmt.Errorf("stream %s has only some of the subjects %s; give it all of them", c.Name, s.all())
	case c.Retention != "limits":
		return nil, fmt.Errorf("stream %s has the retention %q, so it does not keep its last message; "+
			"use a stream with \"limits\", and make that the source of this one", c.Name, c.Retention)
	case c.NoAck:
		return nil, fmt.Errorf("stream %s does not acknowledge messages; turn off its no_ack", c.Name)
	case c.Transform != nil:
		return nil, fmt.Errorf("stream %s changes subjects; remove its subject_transform, and give --jetstream-subject instead", c.Name)
	}
	return s, nil
}

// all returns the filter for all messages of the cluster.
func (s *stream) all() string { return s.subject + ".*" }

// covers reports whether a pattern matches every subject that filter does. The filter has no ">".
func covers(pattern, filter string) bool {
	p, f := strings.Split(pattern, "."), strings.Split(filter, ".")
	for i := range min(len(p), len(f)) {
		if p[i] == ">" {
			return true
		}
		if p[i] != "*" && p[i] != f[i] {
			return false
		}
	}
	return len(p) == len(f)
}

// room returns how many bytes of data fit into a message.
func (s *stream) room() int {
	limit := int(s.conn.MaxPayload())
	for _, other := range []int{s.Config.MaxMsgSize, s.Config.MaxBytes} {
		if other > 0 {
			limit = min(limit, other)
		}
	}
	return limit - headerRoom - 2*len(s.subject) - len(s.Config.Name)
}

// request sends a message and decodes the JSON of the response. A refusal is an [apiError].
func (s *stream) request(ctx context.Context, m *nats.Msg, response any) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	reply, err := s.conn.RequestMsgWithContext(ctx, m)
	switch {
	case err == nil:
	case errors.Is(s.conn.LastError(), nats.ErrPermissionViolation): // a server reports it only there
		return fmt.Errorf("%w; give the user the permissions that docs/log/jetstream.md lists", s.conn.LastError())
	case s.conn.LastError() != nil:
		return s.conn.LastError()
	case errors.Is(err, nats.ErrNoResponders):
		return errors.New("JetStream does not respond; it has no leader, or is not enabled for this account")
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("no response within %s; check the network and the quorum of JetStream", answerTimeout)
	default:
		return err
	}
	var failure struct {
		Error *apiError `json:"error"`
	}
	if err := json.Unmarshal(reply.Data, &failure); err != nil {
		return fmt.Errorf("the response is not from JetStream: %w", err)
	}
	if failure.Error != nil {
		return failure.Error
	}
	return json.Unmarshal(reply.Data, response)
}

// call calls a method of JetStream's API for streams.
func (s *stream) call(ctx context.Context, method string, request, response any) error {
	data, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return s.request(ctx, &nats.Msg{Subject: "$JS.API.STREAM." + method, Data: data}, response)
}

// stored is a message in the stream. The zero value means that there is none.
type stored struct {
	Sequence uint64    `json:"seq"`
	Time     time.Time `json:"time"`
	Header   []byte    `json:"hdrs"`
	Data     []byte    `json:"data"`
}

func (m stored) position() position {
	header, err := nats.DecodeHeadersMsg(m.Header) // not a message of varve
	if err != nil {
		return position{}
	}
	return positionOf(header, m.Sequence, m.Time)
}

func (s *stream) get(ctx context.Context, query map[string]any) (stored, error) {
	var response struct {
		Message stored `json:"message"`
	}
	if err := s.call(ctx, "MSG.GET."+s.Config.Name, query, &response); err != nil && !hasCode(err, codeNoMessage) {
		return stored{}, fmt.Errorf("read stream %s: %w", s.Config.Name, err)
	}
	return response.Message, nil
}

// last returns the last message that matches a filter.
func (s *stream) last(ctx context.Context, filter string) (stored, error) {
	return s.get(ctx, map[string]any{"last_by_subj": filter})
}

// firstEvent returns the cluster's first event with a sequence from from to before end, or the zero position.
func (s *stream) firstEvent(ctx context.Context, from, end uint64) (position, error) {
	for from < end {
		m, err := s.get(ctx, map[string]any{"seq": from, "next_by_subj": s.all()})
		if err != nil || m.Sequence == 0 || m.Sequence >= end {
			return position{}, err
		}
		if p := m.position(); p.Revision != 0 {
			return p, nil
		}
		from = m.Sequence + 1
	}
	return position{}, nil
}

// lastEvent returns the cluster's last event before the sequence end for which ok is true, or the zero position.
// It bisects, so ok must also be true for all earlier events.
func (s *stream) lastEvent(ctx context.Context, end uint64, ok func(position) (bool, error)) (found position, err error) {
	for from := max(s.State.First, 1); from < end; {
		middle := from + (end-from)/2
		p, err := s.firstEvent(ctx, middle, end)
		good := p.Revision != 0
		if good {
			good, err = ok(p)
		}
		switch {
		case err != nil:
			return position{}, err
		case good:
			found, from = p, p.Sequence+1
		default:
			end = middle
		}
	}
	return found, nil
}

// publish stores all messages or none, and only if after is still the sequence of the last message on the cluster's
// subjects. It returns the new last sequence. Several messages need a stream that allows atomic batches.
func (s *stream) publish(ctx context.Context, after uint64, messages ...*nats.Msg) (uint64, error) {
	first, last := messages[0], messages[len(messages)-1]
	first.Header.Set("Nats-Expected-Stream", s.Config.Name)
	first.Header.Set("Nats-Expected-Last-Subject-Sequence", strconv.FormatUint(after, 10))
	first.Header.Set("Nats-Expected-Last-Subject-Sequence-Subject", s.all())
	if len(messages) > 1 {
		id := rand.Text()
		for i, m := range messages {
			m.Header.Set("Nats-Batch-Id", id)
			m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		}
		last.Header.Set("Nats-Batch-Commit", "1")
	}
	var ack struct {
		Sequence uint64 `json:"seq"`
	}
	var err error
	for i := 0; i < len(messages)-1 && err == nil; i++ {
		err = s.conn.PublishMsg(messages[i])
	}
	if err == nil {
		err = s.request(ctx, last, &ack)
	}
	if err == nil && ack.Sequence <= after {
		err = fmt.Errorf("the response is not from JetStream; no other subscriber may respond to %s", last.Subject)
	}
	if err != nil {
		return 0, fmt.Errorf("publish to stream %s: %w", s.Config.Name, err)
	}
	return ack.Sequence, nil
}
