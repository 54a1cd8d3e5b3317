package server

import (
	"fmt"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// errTooLarge is the error for a message above the size limit. It does not have the usual code
// resource_exhausted, because here that means a full disk.
var errTooLarge = connect.NewError(connect.CodeOutOfRange, fmt.Errorf("the message is too large: it has more than %d bytes; send less at once", maxRequestBytes))

// limitMessages returns errTooLarge for requests above the size limit. For unary calls it limits the body,
// for streams each message.
func limitMessages(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != varvev1connect.LogServiceAppendStreamProcedure && r.URL.Path != varvev1connect.SnapshotServiceRestoreProcedure {
			r.Body = &limitedBody{r.Body, maxRequestBytes + 1}
		}
		h.ServeHTTP(w, r)
	})
}

type limitedBody struct {
	io.ReadCloser
	left int
}

func (b *limitedBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		return 0, errTooLarge
	}
	n, err := b.ReadCloser.Read(p[:min(len(p), b.left)])
	b.left -= n
	return n, err
}
