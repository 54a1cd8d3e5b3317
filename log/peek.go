package log

import "google.golang.org/protobuf/encoding/protowire"

// PeekStream finds the stream of an encoded event without decoding the rest; nil if there
// is none. The result aliases event.
func PeekStream(event []byte) []byte {
	for len(event) > 0 {
		num, typ, n := protowire.ConsumeTag(event)
		if n < 0 {
			return nil
		}
		event = event[n:]
		if num == fieldStream && typ == protowire.BytesType {
			stream, n := protowire.ConsumeBytes(event)
			if n < 0 {
				return nil
			}
			return stream
		}
		if n = protowire.ConsumeFieldValue(num, typ, event); n < 0 {
			return nil
		}
		event = event[n:]
	}
	return nil
}

// PeekKind finds the kind of an encoded event without decoding the rest; 0 if there is none, or if the bytes are not an
// event.
func PeekKind(event []byte) Kind {
	for len(event) > 0 {
		num, typ, n := protowire.ConsumeTag(event)
		if n < 0 {
			return 0
		}
		if num >= firstKind {
			return Kind(num)
		}
		event = event[n:]
		if n = protowire.ConsumeFieldValue(num, typ, event); n < 0 {
			return 0
		}
		event = event[n:]
	}
	return 0
}
