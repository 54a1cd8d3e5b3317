// Package middleware has what stands between a connection and the handlers of all services: size limits, JSON for curl,
// the end of streams, and the refusals of an archive.
package middleware

import (
	"fmt"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/input"
)

// maxManifestRequestBytes is the largest size of a message with a manifest. It leaves room for the escapes of JSON.
const maxManifestRequestBytes = input.MaxBytes + input.MaxBytes/2

// ErrTooLarge is the error for a message above the size limit. It does not have the usual code
// resource_exhausted, because here that means a full disk.
func ErrTooLarge(limit int) error {
	return connect.NewError(connect.CodeOutOfRange,
		fmt.Errorf("the message is too large: it has more than %d bytes; send less at once", limit))
}

// LimitMessages returns ErrTooLarge for requests above the size limit. For unary calls it limits the body,
// for streams each message.
func LimitMessages(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case varvev1connect.LogServiceAppendStreamProcedure, varvev1connect.SnapshotServiceRestoreProcedure:
		case varvev1connect.PolicyServiceApplyProcedure, varvev1connect.PolicyServiceValidateProcedure,
			varvev1connect.ServiceServiceApplyProcedure, varvev1connect.AuditServiceReplayProcedure,
			varvev1connect.WhatIfServiceReplayProcedure, varvev1connect.WhatIfServiceReplayNodeProcedure,
			varvev1connect.ObjectServiceApplyProcedure, varvev1connect.ObjectServicePlanProcedure:
			r.Body = &limitedBody{ReadCloser: r.Body, limit: maxManifestRequestBytes}
		default:
			r.Body = &limitedBody{ReadCloser: r.Body, limit: MaxRequestBytes}
		}
		h.ServeHTTP(w, r)
	})
}

type limitedBody struct {
	io.ReadCloser
	limit, read int
}

func (b *limitedBody) Read(p []byte) (int, error) {
	if b.read > b.limit {
		return 0, ErrTooLarge(b.limit)
	}
	n, err := b.ReadCloser.Read(p[:min(len(p), b.limit+1-b.read)])
	b.read += n
	return n, err
}

// MaxRequestBytes is the largest size of a client's message, unless it has a manifest.
const MaxRequestBytes = 16 << 20

// MaxJoinBytes is the size limit for a request to join, since anybody can send one.
const MaxJoinBytes = 64 << 10
