package l7

import (
	"bufio"
	"bytes"
	"net/http"
	"strings"
	"testing"
)

// A repaired head that the strict parser accepts is one head. net/http finds the same status and the same end of the body in it.
func FuzzRepairResponse(f *testing.F) {
	for _, head := range []string{
		"HTTP/1.1 200 OK\nContent-Length : 5\nContent-Length: 5\nX: a\n b\n\n",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\nContent-Length: 5\r\nConnection: close, content-length\r\n\r\n",
		"HTTP/1.0 404 \x01\r\nno field\r\n\r\n",
	} {
		f.Add([]byte(head))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		repaired, codings := repairResponse(data[:headSize(data)])
		if strings.ContainsAny(strings.TrimSuffix(codings, "\r\n"), "\r\n") {
			t.Errorf("the codings %q are more than one line", codings)
		}
		var h Head
		if ParseResponse(repaired, &h) != nil {
			return
		}
		if size := headSize(repaired); size != len(repaired) {
			t.Fatalf("%q ends after %d bytes", repaired, size)
		}
		lengths, chunked := h.Values("content-length"), len(h.Values("transfer-encoding")) > 0
		hasCoding := chunked || codings != ""
		if len(lengths) > 1 || (len(lengths) == 1 && hasCoding) {
			t.Errorf("%q and %q give the end of the body twice", repaired, codings)
		}
		theirs, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(repaired)), nil)
		if err != nil {
			return // such a client ends the connection
		}
		defer theirs.Body.Close()
		if theirs.StatusCode != h.Status || (!h.HTTP10 && (len(theirs.TransferEncoding) > 0) != chunked) {
			t.Errorf("%q is %+v, and for net/http %+v", repaired, h, theirs)
		}
	})
}

// The repair of a request changes its line ends, and nothing else.
func FuzzRepairRequest(f *testing.F) {
	f.Add([]byte("GET / HTTP/1.1\nHost: a\n\nbody\n\n"))
	f.Add([]byte("GET / HTTP/1.1\r\nHost: a\n\r\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		head := data[:headSize(data)]
		repaired := repairRequest(head)
		if repaired != nil &&
			(headSize(repaired) != len(repaired) || !bytes.Equal(bytes.ReplaceAll(repaired, []byte("\r\n"), []byte("\n")), head)) {
			t.Errorf("%q became %q", head, repaired)
		}
	})
}
