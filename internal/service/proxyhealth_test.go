//go:build linux

package service

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
)

func TestMain(m *testing.M) { os.Exit(testns.Main(testleak.Tests{M: m}, "proxyhealth")) }

func TestServer(t *testing.T) {
	var sick atomic.Bool
	leaving, failure := false, error(nil)
	s := &ProxyHealthServer{
		Address: DefaultAddress, Healthy: func() bool { return !sick.Load() }, Logger: slog.New(slog.DiscardHandler),
		Leaving: func(context.Context) (bool, error) { return leaving, failure },
	}
	defer s.close()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	expect := func(path string, code int, text string) {
		t.Helper()
		resp, err := client.Get("http://127.0.0.1:10256" + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != code || !strings.Contains(string(body), text) {
			t.Errorf("%s: %d %s, want %d with %s", path, resp.StatusCode, body, code, text)
		}
	}
	listen := func(address string) net.Listener {
		t.Helper()
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	s.round(t.Context())
	expect("/healthz", 200, `"nodeEligible":true,"healthy":true`)
	leaving = true
	s.round(t.Context())
	expect("/healthz", 503, `"nodeEligible":false`)
	leaving, failure = false, errors.New("no API server")
	s.round(t.Context())
	expect("/healthz", 503, `"nodeEligible":false`)
	expect("/livez", 200, `","healthy":true`)
	sick.Store(true)
	expect("/livez", 503, `"healthy":false`)

	// kube-proxy starts, gets its port, and keeps it over a restart.
	metrics := listen("127.0.0.1:10249")
	s.round(t.Context())
	metrics.Close()
	for range restartRounds {
		s.round(t.Context())
		listen(DefaultAddress).Close()
	}
	other := listen(DefaultAddress)
	s.round(t.Context())
	other.Close()
	for range restartRounds + 1 {
		s.round(t.Context())
	}
	expect("/livez", 503, `"currentTime"`)
}
