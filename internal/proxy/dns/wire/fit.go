package wire

import "github.com/miekg/dns"

// Fit shortens a reply to size bytes. If compress is set, it first compresses the names. If that is not
// enough, it removes records and marks the reply as truncated, so that the client asks again over TCP. An
// unreadable reply is reduced to its question.
func Fit(msg []byte, size int, compress bool) []byte {
	if len(msg) <= size {
		return msg
	}
	var m dns.Msg
	if m.Unpack(msg) != nil {
		m = dns.Msg{MsgHdr: m.MsgHdr, Question: m.Question}
		m.Truncated = true
	}
	m.Compress = compress
	if compress {
		if out, err := m.Pack(); err == nil && len(out) <= size {
			return out
		}
	}
	m.Truncate(size)
	m.Compress = m.Compress && compress
	out, err := m.Pack()
	if err != nil || len(out) > size {
		short := dns.Msg{MsgHdr: m.MsgHdr, Question: m.Question}
		short.Truncated = true
		if out, err = short.Pack(); err != nil {
			return nil
		}
	}
	return out
}
