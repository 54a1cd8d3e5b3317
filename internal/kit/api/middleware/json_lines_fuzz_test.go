package middleware

import (
	"bytes"
	"encoding/binary"
	"net/http/httptest"
	"slices"
	"testing"
)

// Each message of a stream becomes one line, however the handler divides its writes.
func FuzzLineWriter(f *testing.F) {
	f.Add([]byte(`{"a":1}`), []byte(`{}`), uint8(0))
	f.Add([]byte{}, []byte(`{"error":{"code":"internal"}}`), uint8(6))
	f.Fuzz(func(t *testing.T, message, last []byte, size uint8) {
		stream := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
		stream = append(binary.BigEndian.AppendUint32(append(stream, endOfStream), uint32(len(last))), last...)
		got := httptest.NewRecorder()
		w := &lineWriter{ResponseWriter: got}
		for part := range slices.Chunk(stream, int(size)+1) {
			if n, err := w.Write(part); n != len(part) || err != nil {
				t.Fatalf("wrote %d of %d bytes: %v", n, len(part), err)
			}
		}
		want := string(message) + "\n"
		if bytes.HasPrefix(last, []byte(`{"error"`)) {
			want += string(last) + "\n"
		}
		if got.Body.String() != want || len(w.frame) > 0 {
			t.Errorf("wrote %q and kept %q, want %q", got.Body, w.frame, want)
		}
	})
}
