package ui

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/reload"
)

// This file serves the web page to browsers from a node.

// WebConfig says where the page is served. On the loopback address it uses HTTP, on all others HTTPS.
type WebConfig struct {
	Address string
	Listen  net.ListenConfig
	// CertFile and KeyFile have the certificate. If they are empty, it is the one that Own returns.
	CertFile, KeyFile string
	Own               func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	Logger            *slog.Logger
}

// WebServer is the part.
type WebServer struct {
	listener net.Listener
	scheme   string
	page     *Server
	logger   *slog.Logger
	keyPair  reload.Value[*tls.Certificate] // unused without CertFile
}

// OpenWeb opens the port.
func OpenWeb(ctx context.Context, c WebConfig) (*WebServer, error) {
	secure := !Loopback(c.Address)
	l, err := c.Listen.Listen(ctx, "tcp", c.Address)
	if err != nil {
		return nil, fmt.Errorf("%w: ui-serve-addr: %w", component.ErrConfig, err)
	}
	s := &WebServer{listener: l, scheme: "http", page: New(l.Addr().String(), secure), logger: c.Logger}
	if secure {
		certificate, err := s.certificate(c)
		if err != nil {
			l.Close()
			return nil, err
		}
		s.scheme = "https"
		s.listener = tls.NewListener(l, &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: certificate, NextProtos: []string{"http/1.1"}})
	}
	return s, nil
}

// Run implements [component.Component].
func (s *WebServer) Run(ctx context.Context) error {
	return serving.ServeHTTP(ctx, &http.Server{
		Handler:           s.page.Handler(),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		ErrorLog:          slog.NewLogLogger(s.logger.Handler(), slog.LevelDebug),
	}, s.listener)
}

// Close closes the port. Usually Run has done that already.
func (s *WebServer) Close() error { s.listener.Close(); return nil }

// Link is for [feature.APIConfig.Page].
func (s *WebServer) Link(api http.Handler, allowChanges bool) string {
	return s.scheme + "://" + s.listener.Addr().String() + s.page.Link(Rights{API: api, Changes: allowChanges})
}

// CredentialsErr returns an error while the certificate's files are bad, so that an older certificate is in use.
func (s *WebServer) CredentialsErr() error { return s.keyPair.Err() }

// certificate returns the source of the page's certificate.
func (s *WebServer) certificate(c WebConfig) (func(*tls.ClientHelloInfo) (*tls.Certificate, error), error) {
	if c.CertFile == "" {
		return c.Own, nil
	}
	s.keyPair.Paths = []string{c.CertFile, c.KeyFile}
	s.keyPair.Load = func() (*tls.Certificate, error) { return reload.ReadKeyPair(c.CertFile, c.KeyFile) }
	if _, err := s.keyPair.Get(); err != nil {
		return nil, fmt.Errorf("%w: ui-tls-cert-file: %w", component.ErrConfig, err)
	}
	return func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.keyPair.Get() }, nil
}
