package wire

import "encoding/binary"

const (
	maxName    = 255 // RFC 1035, section 3.1; in wire format, with the final zero
	headerSize = 12
	// pointerMark are the two top bits of a length that is a pointer (RFC 1035
	// section 4.1.4); the other two values of these bits are no longer in use.
	pointerMark = 0xc0
)

// appendName appends the name at off in presentation format, and returns the offset after it. A pointer must
// point to an earlier place after the header, so that there can be no endless loop.
func appendName(dst, msg []byte, off int) (name []byte, next int, ok bool) {
	size := 0     // in wire form
	before := off // a pointer must point to an offset below this one
	next = -1     // the offset after the first pointer; -1: no pointer yet
	start := len(dst)
	for {
		if off >= len(msg) {
			return dst, 0, false
		}
		c := int(msg[off])
		switch c & pointerMark {
		case 0:
			if size += c + 1; size > maxName {
				return dst, 0, false
			}
			off++
			if c == 0 {
				if next < 0 {
					next = off
				}
				if len(dst) == start {
					dst = append(dst, '.')
				}
				return dst, next, true
			}
			if off+c > len(msg) {
				return dst, 0, false
			}
			dst = append(appendLabel(dst, msg[off:off+c]), '.')
			off += c
		case pointerMark:
			if off+2 > len(msg) {
				return dst, 0, false
			}
			to := int(binary.BigEndian.Uint16(msg[off:]) &^ (pointerMark << 8))
			if next < 0 {
				next = off + 2
			}
			if to >= before || to < headerSize {
				return dst, 0, false
			}
			off, before = to, to
		default:
			return dst, 0, false
		}
	}
}

// skipName returns the offset after the name at off, without following pointers.
func skipName(msg []byte, off int) (next int, ok bool) {
	for size := 0; off < len(msg); {
		c := int(msg[off])
		switch c & pointerMark {
		case 0:
			if size += c + 1; size > maxName {
				return 0, false
			}
			off += c + 1
			if c == 0 {
				return off, true
			}
		case pointerMark:
			return off + 2, off+2 <= len(msg)
		default:
			return 0, false
		}
	}
	return 0, false
}

// appendLabel escapes special and unprintable characters like miekg/dns: `\.` and `\000`. Patterns never
// match the backslash, so a label that contains a dot cannot look like two labels.
func appendLabel(dst, label []byte) []byte {
	for _, b := range label {
		switch class[b] {
		case plain:
			dst = append(dst, b)
		case upper:
			dst = append(dst, b|0x20)
		case special:
			dst = append(dst, '\\', b)
		default:
			dst = append(dst, '\\', '0'+b/100, '0'+b/10%10, '0'+b%10)
		}
	}
	return dst
}

const (
	control = iota
	plain
	upper
	special
)

var class = func() (t [256]byte) {
	for b := '!'; b <= '~'; b++ {
		t[b] = plain
	}
	for b := 'A'; b <= 'Z'; b++ {
		t[b] = upper
	}
	for _, b := range ` .'@;()"\` {
		t[b] = special
	}
	return t
}()

// lower converts an ASCII letter to lower case (RFC 4343).
func lower(b byte) byte {
	if class[b] == upper {
		return b | 0x20
	}
	return b
}

// equalFold compares without regard to the case of ASCII letters.
func equalFold(a, b []byte) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i] != b[i] && lower(a[i]) != lower(b[i]) {
			return false
		}
	}
	return true
}
