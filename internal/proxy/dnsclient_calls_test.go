//go:build linux

package proxy

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// serveProxyWithout serves the routes of a proxy, except for the one that lacks points to. It returns the socket.
func serveProxyWithout(t *testing.T, lacks *atomic.Value) string {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle(NewHandler(&moody{}))
	mux.Handle(varvev1connect.NewFQDNServiceHandler(varvev1connect.UnimplementedFQDNServiceHandler{}))
	mux.Handle(varvev1connect.NewHTTPServiceHandler(varvev1connect.UnimplementedHTTPServiceHandler{}))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == lacks.Load() {
			http.NotFound(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})}
	socket := filepath.Join(t.TempDir(), "dns.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return socket
}

// Whichever call an older or a newer proxy lacks, the check must name it, and the process to restart.
func TestProxyLacksACall(t *testing.T) {
	var lacks atomic.Value
	socket := serveProxyWithout(t, &lacks)
	client := NewLinkClient(socket)
	defer client.Close()
	now := time.Unix(1e9, 0)
	h := newDNSHealth(t.TempDir(), client)
	h.socket, h.now = socket, func() time.Time { return now }
	want := func(text string) {
		t.Helper()
		h.ask(t.Context())
		if err := h.Err(); (err == nil) != (text == "") || (err != nil && !strings.Contains(err.Error(), text)) {
			t.Errorf("without %q: got %v, want %q", lacks.Load(), err, text)
		}
	}
	for _, call := range proxyCalls {
		lacks.Store(call)
		want(fmt.Sprintf("calls of the agent: %s; restart the DNS proxy (process %d)", path.Base(call), os.Getpid()))
		lacks.Store("")
		want("")
	}

	h.child = true
	lacks.Store(varvev1connect.DNSProxyServiceSeedProcedure)
	want("") // the agent has some time to replace its own proxy
	now = now.Add(unhealthyAfter + time.Second)
	want(fmt.Sprintf("calls of the agent: Seed; restart the agent (process %d)", os.Getpid()))
}

// A new call of the proxy must be added to proxyCalls.
func TestProxyCallsAreComplete(t *testing.T) {
	betweenProxies := []string{varvev1connect.DNSProxyServiceHandOverProcedure, varvev1connect.DNSProxyServiceLearnProcedure}
	for _, file := range []protoreflect.FileDescriptor{
		varvev1.File_api_varve_v1_dns_proto, varvev1.File_api_varve_v1_fqdn_proto, varvev1.File_api_varve_v1_http_proto,
	} {
		service := file.Services().Get(0)
		for i := range service.Methods().Len() {
			call := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(i).Name())
			if !slices.Contains(proxyCalls, call) && !slices.Contains(betweenProxies, call) {
				t.Errorf("proxyCalls lacks %s", call)
			}
		}
	}
}
