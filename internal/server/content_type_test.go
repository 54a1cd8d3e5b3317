package server

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestEveryHTTPClientGetsTheSameAPI(t *testing.T) {
	k := newKit(t)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", k.socket)
	}}
	defer transport.CloseIdleConnections()
	type client struct{ contentType, encoding, mark string }
	post := func(c client, method, body string) string {
		b := bytes.NewBufferString(c.mark + body)
		if c.encoding == "gzip" {
			b.Reset()
			z := gzip.NewWriter(b)
			_, _ = io.WriteString(z, body)
			_ = z.Close()
		}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://varve/varve.v1."+method, b)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Content-Type": {c.contentType}, "Content-Encoding": {c.encoding}}
		resp, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		answer, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%d %s", resp.StatusCode, answer)
	}
	for _, call := range []struct{ method, body, want string }{
		{"LogService/Append", `{"events":[{"expectedVersion":"0","namespaceSet":{"name":"shop"}}]}`, `400 {"code":"invalid_argument"`},
		{"LogService/Read", `{"last":"1"}`, `200 {"revision":"1",`},
		{"LogService/Read", `{"lats":"1"}`, `200 {"error":{"code":"invalid_argument"`},
		{"NamespaceService/List", `{}`, `200 {"revision":"1"}`},
	} {
		want := post(client{contentType: "application/json"}, call.method, call.body)
		if !strings.HasPrefix(want, call.want) {
			t.Fatalf("%s %s: %s, want %s...", call.method, call.body, want, call.want)
		}
		for _, c := range []client{
			{contentType: "application/json; charset=utf-8"},
			{contentType: "application/json;charset=UTF-8"},
			{contentType: `Application/JSON ; charset="utf-8"`},
			{contentType: "application/json; charset=ISO-8859-1"},
			{contentType: "Application/Json"},
			{contentType: "application/json", mark: "\ufeff"},
			{contentType: "application/json", encoding: "gzip"},
		} {
			if got := post(c, call.method, call.body); got != want {
				t.Errorf("%s %s with %+v: %s, want %s", call.method, call.body, c, got, want)
			}
		}
	}
	got := post(client{contentType: "application/json", encoding: "br"}, "LogService/Read", "{}")
	if !strings.HasPrefix(got, `501 {"code":"unimplemented"`) {
		t.Errorf("an unknown compression: %s", got)
	}
}
