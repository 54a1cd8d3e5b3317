package history

import (
	"encoding/binary"
	"fmt"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

const (
	magic = "VARVEHST"
	// A segment is plain while it is written to, and can be packed later.
	versionPlain  = 1
	versionPacked = 2
	headerSize    = 64
	fixedBody     = 8 + 8 + 1 + 4 + 32       // size of a body without reason and event
	minRecord     = frame.Header + fixedBody // size of the smallest record in the file
	// maxBody limits the length that a record can claim, so that a flipped bit in it cannot
	// ask for gigabytes. It is much larger than any Raft entry.
	maxBody = 64 << 20

	suffix = ".history"
)

// segmentName returns the name of the segment that begins with a revision.
func segmentName(first log.Revision) string {
	return durable.Name(uint64(first), suffix)
}

// parseName parses the result of segmentName.
func parseName(name string) (log.Revision, bool) { return parseRevision(name, suffix) }

func parseRevision(name, suffix string) (log.Revision, bool) {
	n, ok := durable.Number(name, suffix)
	return log.Revision(n), ok
}

func appendHeader(b []byte, version uint32, first log.Revision, before log.Hash) []byte {
	fields := binary.LittleEndian.AppendUint64(make([]byte, 4), uint64(first))
	b = frame.AppendFileHeader(b, magic, version, append(fields, before[:]...))
	return binary.LittleEndian.AppendUint32(b, 0)
}

// parseHeader parses a header. problem describes an error; empty: there is none. For a
// valid header of another version, only the field version is set.
func parseHeader(b []byte) (header, string) {
	if len(b) < headerSize {
		return header{}, fmt.Sprintf("the header has %d bytes instead of %d", len(b), headerSize)
	}
	version, fields, problem := frame.ParseFileHeader(b, magic, headerSize-4) // zeros follow the CRC
	if version == 0 || version > versionPacked {
		return header{version: version}, problem
	}
	return header{version, log.Revision(binary.LittleEndian.Uint64(fields[4:])), log.Hash(fields[12:])}, ""
}

type header struct {
	version uint32
	first   log.Revision
	before  log.Hash // chain value at revision first-1
}

func recordSize(r *log.Record) int { return minRecord + len(r.Reason) + len(r.Event) }

func appendRecord(b []byte, r *log.Record) []byte {
	start := len(b)
	b = frame.Begin(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.Revision))
	b = binary.LittleEndian.AppendUint64(b, uint64(r.TimeNS))
	b = append(b, byte(r.Outcome))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(r.Reason)))
	b = append(b, r.Reason...)
	b = append(b, r.Event...)
	b = append(b, r.Chain[:]...)
	return frame.Plain.End(b, start)
}

// bodyLength reads the length field of a frame. It returns false if no record can have this
// length.
func bodyLength(header []byte) (int, bool) {
	n := frame.Plain.Size(header) - frame.Header
	return n, n >= fixedBody && n <= maxBody
}

// parseRecord parses a complete frame. The record's Event points into it. problem describes
// an error; empty: there is none.
func parseRecord(whole []byte) (log.Record, string) {
	if problem := frame.Plain.Check(whole); problem != "" {
		return log.Record{}, problem
	}
	body := whole[frame.Header:]
	reason := int(binary.LittleEndian.Uint32(body[17:]))
	if reason > len(body)-fixedBody {
		return log.Record{}, fmt.Sprintf("a reason of %d bytes in a record of %d", reason, len(body))
	}
	r := log.Record{
		Revision: log.Revision(binary.LittleEndian.Uint64(body)),
		TimeNS:   int64(binary.LittleEndian.Uint64(body[8:])),
		Outcome:  log.Outcome(body[16]),
		Reason:   string(body[21 : 21+reason]),
		Event:    body[21+reason : len(body)-32],
	}
	copy(r.Chain[:], body[len(body)-32:])
	return r, ""
}
