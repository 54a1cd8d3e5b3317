package middleware

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

func TestSizeOfAMessage(t *testing.T) {
	t.Parallel()
	for path, limit := range map[string]int{
		varvev1connect.LogServiceAppendProcedure: MaxRequestBytes, varvev1connect.PolicyServiceApplyProcedure: maxManifestRequestBytes,
	} {
		read := func(size int) (err error) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, bytes.NewReader(make([]byte, size)))
			LimitMessages(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, err = io.Copy(io.Discard, r.Body) })).ServeHTTP(nil, r)
			return err
		}
		if err := read(limit); err != nil {
			t.Errorf("%s, at the limit: %v", path, err)
		}
		if err := read(limit + 1); err == nil || !strings.Contains(err.Error(), strconv.Itoa(limit)) {
			t.Errorf("%s, past the limit: %v", path, err)
		}
	}
}
