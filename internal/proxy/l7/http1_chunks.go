package l7

import "bytes"

// Chunks finds the end of a chunked body (RFC 9112, 7.1). The zero Chunks is at the beginning of the body.
type Chunks struct {
	// Lenient accepts what clients accept in a response: lines that end in LF alone, space after a size, and any
	// trailer. It must not be set for a request.
	Lenient bool

	part part
	size uint64 // rest of the current chunk
	line []byte // an incomplete line with a trailer or extension
}

type part uint8

const (
	partSize part = iota
	partData
	partDataEnd
	partTrailer
	partDone
)

// maxLine is the longest extension or trailer.
const maxLine = 8 << 10

// Next reads more of the body. The first n bytes of b belong to it. If done is true, the body ends there.
func (c *Chunks) Next(b []byte) (n int, done bool, err error) {
	for n < len(b) && c.part != partDone {
		if c.part == partData {
			take := min(c.size, uint64(len(b)-n))
			n += int(take)
			if c.size -= take; c.size == 0 {
				c.part = partDataEnd
			}
			continue
		}
		end := bytes.IndexByte(b[n:], '\n')
		piece := b[n:]
		if end >= 0 {
			piece = b[n : n+end+1]
		}
		if len(c.line)+len(piece) > maxLine {
			return n, false, malformed("a line of chunks is too long")
		}
		n += len(piece)
		c.line = append(c.line, piece...)
		if end < 0 {
			return n, false, nil
		}
		line, _, err := cutLine(c.line)
		if c.Lenient {
			line, err = bytes.TrimSuffix(c.line[:len(c.line)-1], []byte("\r")), nil
		}
		if err == nil {
			err = c.take(line)
		}
		if err != nil {
			return n, false, err
		}
		c.line = c.line[:0]
	}
	return n, c.part == partDone, nil
}

// take parses a complete line.
func (c *Chunks) take(line []byte) error {
	switch c.part {
	case partDataEnd:
		if len(line) != 0 {
			return malformed("a chunk is longer than it says")
		}
		c.part = partSize
	case partTrailer:
		if len(line) == 0 {
			c.part = partDone
			return nil
		}
		if c.Lenient {
			return nil
		}
		f, err := parseField(line)
		if err == nil && (f.Is("content-length") || f.Is("transfer-encoding") || f.Is("host")) {
			err = malformed("%s after the body", f.Name)
		}
		return err
	default:
		return c.takeSize(line)
	}
	return nil
}

func (c *Chunks) takeSize(line []byte) error {
	size, extension, extended := bytes.Cut(line, []byte(";"))
	if c.Lenient {
		size = bytes.TrimRight(size, " \t")
	}
	if len(size) == 16 && size[0] == '0' { // some senders fill 64 bits with zeros
		size = size[1:]
	}
	if len(size) == 0 || len(size) > 15 {
		return malformed("an invalid size of a chunk: %.20q", size)
	}
	c.size = 0
	for _, d := range size {
		switch {
		case '0' <= d && d <= '9':
			d -= '0'
		case 'a' <= d|0x20 && d|0x20 <= 'f':
			d = d | 0x20 - 'a' + 10
		default:
			return malformed("an invalid size of a chunk: %.20q", size)
		}
		c.size = c.size<<4 | uint64(d)
	}
	if extended {
		for _, x := range extension {
			if x < ' ' && x != '\t' || x == 127 {
				return malformed("a control character after the size of a chunk")
			}
		}
	}
	c.part = partData
	if c.size == 0 {
		c.part = partTrailer
	}
	return nil
}
