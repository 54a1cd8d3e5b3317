//go:build linux

package service

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file answers load balancers that ask kube-proxy whether a node can take connections.

// DefaultAddress is where kube-proxy answers.
const DefaultAddress = ":10256"

const (
	// metricsPort is kube-proxy's other port. It shows that kube-proxy runs, also while we have its health port.
	metricsPort = 10249
	// interval is how often the server looks for kube-proxy, which tries to get its port just as often.
	interval = 5 * time.Second
	// restartRounds is how many intervals the port is left to a kube-proxy that has ended, since it may come back.
	restartRounds = 6
)

// ProxyHealthServer serves /healthz and /livez like kube-proxy. It leaves the port to a kube-proxy that runs.
type ProxyHealthServer struct {
	Address string
	// Healthy reports whether the node balances connections.
	Healthy func() bool
	// Leaving reports whether the node is about to be removed; nil: it never is. It is called only while somebody
	// asks, and the last answer counts if it fails.
	Leaving func(context.Context) (bool, error)
	Logger  *slog.Logger

	server         *http.Server // nil: the port is not ours
	pause          int          // rounds until the next attempt
	warned         bool
	asked, leaving atomic.Bool
}

// Run serves until ctx ends.
func (s *ProxyHealthServer) Run(ctx context.Context) {
	defer s.close()
	s.asked.Store(true)
	for range timing.Every(ctx, interval) {
		s.round(ctx)
	}
}

func (s *ProxyHealthServer) close() {
	if s.server != nil {
		s.server.Close()
		s.server = nil
	}
}

func (s *ProxyHealthServer) round(ctx context.Context) {
	if s.Leaving != nil && s.asked.Swap(false) {
		asking, cancel := context.WithTimeout(ctx, interval)
		defer cancel()
		if leaving, err := s.Leaving(asking); err == nil {
			s.leaving.Store(leaving)
		} else if ctx.Err() == nil {
			s.Logger.Debug("load balancers get the last known state of this node", "error", err)
		}
	}
	switch {
	case strings.HasSuffix(s.Address, DefaultAddress) && doctor.Listens(metricsPort):
		s.close()
		s.leave("kube-proxy runs")
	case s.pause > 0:
		s.pause--
	case s.server == nil:
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", s.Address)
		if err != nil {
			s.leave(err.Error())
			return
		}
		mux := http.NewServeMux()
		mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) {
			s.asked.Store(true)
			s.answer(w, new(!s.leaving.Load()))
		})
		mux.HandleFunc("/livez", func(w http.ResponseWriter, _ *http.Request) { s.answer(w, nil) })
		server := &http.Server{Handler: mux, ReadHeaderTimeout: interval, IdleTimeout: time.Minute}
		s.server, s.warned = server, false
		go func() { _ = server.Serve(l) }() // it ends only with Close
		s.Logger.Info("answering load balancers in the place of kube-proxy", "address", s.Address)
	}
}

func (s *ProxyHealthServer) leave(reason string) {
	if !s.warned {
		s.Logger.Warn("load balancers get no answer from varve until kube-proxy's health port is free", "address", s.Address, "reason", reason)
	}
	s.pause, s.warned = restartRounds, true
}

// answer writes kube-proxy's format. eligible is nil for /livez.
func (s *ProxyHealthServer) answer(w http.ResponseWriter, eligible *bool) {
	now, healthy := time.Now(), s.Healthy()
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if !healthy || (eligible != nil && !*eligible) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(struct { // fails only if the client has gone
		LastUpdated  time.Time `json:"lastUpdated"`
		CurrentTime  time.Time `json:"currentTime"`
		NodeEligible *bool     `json:"nodeEligible,omitempty"`
		Healthy      bool      `json:"healthy"`
	}{now, now, eligible, healthy})
}
