package kubernetes

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"
)

// serveWithName starts a server whose certificate has the loopback address and a DNS name, and makes config trust it.
func serveWithName(t *testing.T, config *rest.Config, name string, handler http.HandlerFunc) string {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{name}, IPAddresses: []net.IP{{127, 0, 0, 1}}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	config.CAData = append(config.CAData, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestSeenAddressNeedsTheAPIServersCertificate(t *testing.T) {
	const gone = "127.0.0.1:1"
	config := &rest.Config{Host: "https://" + gone, BearerToken: "secret"}
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == gone {
			return nil, syscall.ECONNREFUSED
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	kubelet := serveWithName(t, config, "node", func(http.ResponseWriter, *http.Request) { t.Error("a kubelet got the token") })
	api := serveWithName(t, config, "kubernetes.default.svc", func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer secret" {
			t.Errorf("%s has no token", r.URL)
		}
	})
	dir := t.TempDir()
	os.WriteFile(filepath.Join(dir, "apiservers.json"), fmt.Appendf(nil, "[%q, %q]", kubelet, api), 0o600)
	router := newRouter(config)
	router.Remember(dir)
	response, err := (&http.Client{Transport: router}).Get(config.Host)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
}
