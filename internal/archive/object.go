package archive

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log"
)

// Kinds of objects, as their names end.
const (
	kindRecords    = "records"
	kindCheckpoint = "checkpoint"
)

const objectFormat = "%020d-%020d-%016x-%d-%d-%08x.%s"

// object is what the name of an object says.
type object struct {
	branch      string
	first, last log.Revision
	chain       uint64 // see short
	raw, size   int64
	crc         uint32
	kind        string
}

func (o object) key() string {
	return o.branch + "/" + fmt.Sprintf(objectFormat, o.first, o.last, o.chain, o.raw, o.size, o.crc, o.kind)
}

func parseObject(branch, name string) (object, bool) {
	o := object{branch: branch}
	_, err := fmt.Sscanf(name, objectFormat, &o.first, &o.last, &o.chain, &o.raw, &o.size, &o.crc, &o.kind)
	parsed := err == nil && o.key() == branch+"/"+name
	validSpan := 0 < o.first && o.first <= o.last && o.last < 1<<63
	knownKind := o.kind == kindRecords || o.kind == kindCheckpoint
	return o, parsed && validSpan && knownKind
}

// short returns the part of a chain value that is in names.
func short(chain log.Hash) uint64 { return binary.BigEndian.Uint64(chain[:]) }

// header is the beginning of an object with records.
type header struct {
	Cluster string   `json:"cluster"`
	Node    string   `json:"node"`   // the writer
	Before  log.Hash `json:"before"` // the chain value before the first record
	// Head is a signed head, of the last revision or an earlier one. Old records are copied without one.
	Head string `json:"head,omitempty"`
}

// content is an object with records, decoded and checked.
type content struct {
	header
	records []log.Record
}

// chainAt returns the chain value at a revision of the object, or at the one before them.
func (c *content) chainAt(revision log.Revision) log.Hash {
	if first := c.records[0].Revision; revision >= first {
		return c.records[revision-first].Chain
	}
	return c.Before
}

func appendRecord(b []byte, r log.Record) []byte {
	b = protowire.AppendVarint(protowire.AppendVarint(b, uint64(r.TimeNS)), uint64(r.Outcome))
	return protowire.AppendBytes(protowire.AppendString(b, r.Reason), r.Event)
}

// consume takes one field from b. If there is none, it returns nil for the rest.
func consume[T any](b []byte, field func([]byte) (T, int)) (value T, rest []byte) {
	value, n := field(b)
	if n < 0 {
		return value, nil
	}
	return value, b[n:]
}

func decode(o object, raw []byte) (*content, error) {
	c := new(content)
	line, rest, _ := bytes.Cut(raw, []byte("\n"))
	if err := json.Unmarshal(line, &c.header); err != nil {
		return nil, err
	}
	chain := c.Before
	for revision := o.first; revision <= o.last; revision++ {
		r := log.Record{Revision: revision}
		var timeNS, outcome uint64
		timeNS, rest = consume(rest, protowire.ConsumeVarint)
		outcome, rest = consume(rest, protowire.ConsumeVarint)
		r.Reason, rest = consume(rest, protowire.ConsumeString)
		r.Event, rest = consume(rest, protowire.ConsumeBytes)
		if rest == nil {
			return nil, fmt.Errorf("it ends before revision %d", revision)
		}
		chain = log.Next(chain, log.Leaf(r.Event))
		r.TimeNS, r.Outcome, r.Chain = int64(timeNS), log.Outcome(outcome), chain
		c.records = append(c.records, r)
	}
	if len(rest) > 0 || short(chain) != o.chain {
		return nil, errors.New("its records are not those that its name says")
	}
	return c, nil
}

// maxRaw limits the memory that an object can claim.
const maxRaw = 2 << 30

var (
	encoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	})
	decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxRaw), zstd.WithDecoderConcurrency(1))
	})
)

const (
	// skippableFrame is a frame of zstd that decoders ignore (RFC 8878, 3.1.2). It gives the same content another name.
	skippableFrame = "\x50\x2a\x4d\x18\x00\x00\x00\x00"
	// maxNames is how many names upload tries, if damaged objects have them and cannot be replaced.
	maxNames = 8
)

// upload compresses and stores an object. It returns the object with sizes and checksum.
func (a *Archive) upload(ctx context.Context, o object, raw []byte) (object, error) {
	z, err := encoder()
	if err != nil {
		return o, err
	}
	data := z.EncodeAll(raw, nil)
	for range maxNames {
		o.raw, o.size, o.crc = int64(len(raw)), int64(len(data)), log.Checksum(data)
		if err = a.create(ctx, o.key(), data); !errors.Is(err, errTaken) {
			break
		}
		data = append(data, skippableFrame...)
	}
	return o, err
}

// fetch returns the decompressed bytes of an object. The error wraps log.ErrCorrupt if it is damaged.
func (a *Archive) fetch(ctx context.Context, o object) ([]byte, error) {
	z, err := decoder()
	if err != nil {
		return nil, err
	}
	data, err := a.get(ctx, o.key(), o.size)
	if errors.Is(err, errCold) {
		return nil, a.damaged(o, errCold)
	}
	if err != nil {
		return nil, err
	}
	if log.Checksum(data) != o.crc {
		return nil, a.damaged(o, errors.New("its checksum is wrong"))
	}
	raw, err := z.DecodeAll(data, nil)
	return raw, a.damaged(o, err)
}

// fetchRecords is like fetch, and decodes the records.
func (a *Archive) fetchRecords(ctx context.Context, o object) (*content, error) {
	raw, err := a.fetch(ctx, o)
	if err != nil {
		return nil, err
	}
	c, err := decode(o, raw)
	return c, a.damaged(o, err)
}

// remedyDamage is what to do about a damaged object.
const remedyDamage = "the leader writes it again if it has its records; else restore it from a copy"

// damaged returns the error for an object that has a problem, or nil.
func (a *Archive) damaged(o object, problem error) error {
	if problem == nil {
		return nil
	}
	return &log.CorruptError{Revision: o.first, What: fmt.Sprintf("%s: %v; %s", a.url(o.key()), problem, remedyDamage)}
}
