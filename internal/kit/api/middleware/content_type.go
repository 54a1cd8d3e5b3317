package middleware

import (
	"net/http"
	"strings"
)

// PlainContentType takes the parameters out of a request's Content-Type, and writes it in lower case. Many HTTP clients
// add "; charset=utf-8", for which Connect would choose its own codec instead of [JSONCodec]. A charset changes
// nothing: JSON is always UTF-8 (RFC 8259, sections 8.1 and 11).
func PlainContentType(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if given := r.Header.Get("Content-Type"); strings.Contains(given, ";") || given != strings.ToLower(given) {
			r = r.Clone(r.Context())
			plain, _, _ := strings.Cut(given, ";")
			r.Header.Set("Content-Type", strings.ToLower(strings.TrimSpace(plain)))
		}
		h.ServeHTTP(w, r)
	})
}
