package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/proxy"
)

var httpSection = section{
	name: "http", run: runHTTP, reference: haproxyLogging,
	comparisons: []comparison{
		{"HTTP, 1 connection: requests/s", cell{httpRate, "1 connection", "varve"}, haproxyLogging, more},
		{"64 connections: requests/s", cell{httpRate, "", "varve"}, haproxyLogging, more},
		{"64 connections: 99th percentile, µs", cell{httpP99, "", "varve"}, haproxyLogging, less},
		{"at half of varve's rate: 99th percentile, µs", cell{httpHalfP99, "", "varve"}, haproxyLogging, less},
		{"64 connections, beside a proxy that records nothing: requests/s", cell{httpRate, "", "varve"}, "haproxy", more},
	},
	plots: []table{{httpRate, "HTTP requests per second", "bench-http.svg"}},
}

// httpConnections are the numbers of connections. Each has one request in flight.
var httpConnections = []int{1, 64}

const (
	httpRate    = "requests/s"
	httpMedian  = "median, us"
	httpP99     = "p99, us"
	httpHalfP99 = "p99 at half of varve's rate, us"
	httpAdded   = "added p99, us"
	httpCPU     = "CPU of its processes, us a request"

	haproxyLogging = "haproxy with logging"
)

// httpSubject is a proxy between client and server that checks requests; or none, for comparison.
type httpSubject struct {
	*path
	processes []int
	log       string // the file that must get a line for each request; empty: none
}

// runHTTP sends requests to a server in another namespace, directly and through proxies that apply
// the same rules. Each proxy has the last processor for itself; client and server use the others.
func runHTTP(ctx context.Context, p *plan, out sink) error {
	subjects := p.httpSubjects()
	for _, s := range subjects {
		defer s.remove()
		if err := s.namespaces(ctx); err != nil {
			return err
		}
		down, err := s.setup(ctx, s.path)
		if err != nil {
			return fmt.Errorf("%s: %w", s.label, err)
		}
		defer down()
	}
	for round, out := range p.eachRound(out) {
		var highest float64 // varve's rate with the most connections
		for _, n := range httpConnections {
			column := counted(n, "connection")
			direct, err := p.httpLoad(ctx, subjects[0], n, 0)
			if err != nil {
				return err
			}
			out.add(httpRate, column, subjects[0].label, float64(direct.Requests)/direct.Seconds)
			for i := range subjects[1:] {
				s := subjects[1+(i+round)%(len(subjects)-1)]
				if out.spares(cell{subject: s.label}) {
					continue
				}
				if err := settle(ctx, s.processes); err != nil {
					return err
				}
				before, err := cpuTimeOf(s.processes)
				if err != nil {
					return err
				}
				l, err := p.httpLoad(ctx, s, n, 0)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", s.label, column, err)
				}
				// Work that the processes do later, such as writing logs, counts for these requests, too.
				if err := settle(ctx, s.processes); err != nil {
					return err
				}
				after, err := cpuTimeOf(s.processes)
				if err != nil {
					return err
				}
				if err := s.checkLog(l.All); err != nil {
					return err
				}
				out.add(httpRate, column, s.label, float64(l.Requests)/l.Seconds)
				out.add(httpMedian, column, s.label, l.MedianMicros)
				out.add(httpP99, column, s.label, l.P99Micros)
				out.add(httpAdded, column, s.label, l.P99Micros-direct.P99Micros)
				out.add(httpCPU, column, s.label, (after.processes-before.processes).Seconds()*1e6/float64(l.All))
				if s.label == "varve" {
					highest = float64(l.Requests) / l.Seconds
				}
			}
		}
		if err := p.httpAtRate(ctx, subjects, highest/2, out); err != nil {
			return err
		}
	}
	return nil
}

// httpAtRate gives each subject the same requests, at a rate that does not depend on its answers.
func (p *plan) httpAtRate(ctx context.Context, subjects []*httpSubject, rate float64, out sink) error {
	n := slices.Max(httpConnections)
	for _, s := range subjects {
		if out.spares(cell{metric: httpHalfP99, subject: s.label}) {
			continue
		}
		l, err := p.httpLoad(ctx, s, n, rate)
		if err == nil {
			err = errors.Join(settle(ctx, s.processes), s.checkLog(l.All))
		}
		if err != nil {
			return fmt.Errorf("%s at %.0f requests a second: %w", s.label, rate, err)
		}
		out.add(httpHalfP99, counted(n, "connection"), s.label, l.P99Micros)
	}
	return nil
}

// checkLog returns an error unless the subject's log has a line for each request. It empties the file.
func (s *httpSubject) checkLog(requests int) error {
	if s.log == "" {
		return nil
	}
	text, err := os.ReadFile(s.log)
	if err != nil {
		return err
	}
	if lines := bytes.Count(text, []byte("GET /public/")); lines < requests {
		return fmt.Errorf("%s has logged %d of %d requests", s.label, lines, requests)
	}
	return os.Truncate(s.log, 0)
}

func (p *plan) httpLoad(ctx context.Context, s *httpSubject, connections int, rate float64) (l HTTPLoad, err error) {
	under := []string{"taskset", "-c", otherCPUs(), "nsenter", "--net=/run/netns/" + s.a()}
	err = runSelfUnder(ctx, under, &l, "http-load", "-to", s.to, "-connections", strconv.Itoa(connections), "-rate", fmt.Sprint(rate), "-seconds", fmt.Sprint(p.length.Seconds()))
	if err == nil && l.Requests == 0 {
		err = errors.New("nothing was answered")
	}
	return l, err
}

// otherCPUs are all processors but the last, in the syntax of taskset.
func otherCPUs() string { return fmt.Sprintf("0-%d", max(0, runtime.NumCPU()-2)) }

// onLastCPU calls fn. The processes that fn starts run only on the last processor.
func onLastCPU(fn func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, last unix.CPUSet
	if err := unix.SchedGetaffinity(0, &before); err != nil {
		return err
	}
	last.Set(runtime.NumCPU() - 1)
	if err := unix.SchedSetaffinity(0, &last); err != nil {
		return err
	}
	return errors.Join(fn(), unix.SchedSetaffinity(0, &before))
}

// httpSubjects returns the subjects in the order of the report. The first has no proxy; the report says how much
// time the others add to it.
func (p *plan) httpSubjects() []*httpSubject {
	direct := &httpSubject{path: &path{name: "httpdirect", label: "no proxy", to: addrB}}
	direct.setup = func(ctx context.Context, pt *path) (func() error, error) { return startPages(ctx, pt, routed+forward) }
	varve := &httpSubject{path: &path{name: "httpvarve", label: "varve"}}
	varve.setup = func(ctx context.Context, _ *path) (func() error, error) { return p.startHTTPAgent(ctx, varve) }
	subjects := []*httpSubject{direct, varve}
	for _, f := range httpProxies {
		s := &httpSubject{path: &path{name: "http" + f.name, label: f.label, to: addrNode}}
		s.setup = func(ctx context.Context, pt *path) (func() error, error) {
			stopPages, err := startPages(ctx, pt, routed+forward+"ip -n $N addr add "+addrNode+"/32 dev lo")
			if err != nil {
				return nil, err
			}
			config := filepath.Join(p.dir, f.name+".conf")
			if err := os.WriteFile(config, []byte(f.config), 0o600); err != nil {
				return nil, errors.Join(err, stopPages())
			}
			args := append([]string{"--net=/run/netns/" + pt.node()}, f.command...)
			cmd := exec.CommandContext(ctx, "nsenter", append(args, config)...)
			var log bytes.Buffer
			cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &log, &log, stopGrace
			if f.label == haproxyLogging {
				s.log = filepath.Join(p.dir, f.name+".log")
				file, err := os.OpenFile(s.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
				if err != nil {
					return nil, errors.Join(err, stopPages())
				}
				defer file.Close()
				cmd.Stdout = file
			}
			if err := onLastCPU(cmd.Start); err != nil {
				return nil, errors.Join(err, stopPages())
			}
			down := func() error {
				_ = cmd.Process.Signal(syscall.SIGTERM)
				_ = cmd.Wait() // it was killed, so this is always an error
				return stopPages()
			}
			s.processes = []int{cmd.Process.Pid}
			if err := p.awaitPages(ctx, s); err != nil {
				return nil, fmt.Errorf("%w\n%s", errors.Join(err, down()), &log)
			}
			return down, nil
		}
		subjects = append(subjects, s)
	}
	return subjects
}

// startPages connects the namespaces with a script and starts the web server.
func startPages(ctx context.Context, pt *path, wire string) (stop func() error, err error) {
	if wire != "" {
		if err := pt.shell(ctx, wire); err != nil {
			return nil, err
		}
	}
	s, err := startSelfUnder(ctx, []string{"taskset", "-c", otherCPUs(), "nsenter", "--net=/run/netns/" + pt.b()}, "http-server")
	if err != nil {
		return nil, err
	}
	return func() error { s.kill(); return nil }, nil
}

// awaitPages returns once a request is answered.
func (p *plan) awaitPages(ctx context.Context, s *httpSubject) (err error) {
	short := *p
	short.length = 10 * time.Millisecond
	for end := time.Now().Add(startLimit); time.Now().Before(end); {
		if _, err = short.httpLoad(ctx, s, 1, 0); err == nil {
			return nil
		}
		if serr := sleep(ctx, 50*time.Millisecond); serr != nil {
			return serr
		}
	}
	return fmt.Errorf("does not answer: %w", err)
}

// haproxyConfig returns the configuration of haproxy, with more lines for its defaults.
func haproxyConfig(defaults string) string {
	return fmt.Sprintf(`global
  nbthread 1
  maxconn 4096
defaults
  mode http
%s
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend in
  bind %s:%d
  acl read method GET
  acl public path_reg ^/public/.*$
  acl write method POST
  acl orders path_reg ^/orders$
  http-request deny unless read public or write orders
  default_backend pages
backend pages
  server one %s:%d
`, defaults, addrNode, httpPort, addrB, httpPort)
}

// httpProxies are compared with varve. Each applies the rules of httpPolicy with one thread, and listens at addrNode.
var httpProxies = []struct {
	name, label, config string
	command             []string
}{
	{"haproxy", "haproxy", haproxyConfig(""), []string{"haproxy", "-db", "-f"}},
	// Its standard output is a file. That is cheaper than syslog, which needs a second process.
	{"halog", haproxyLogging, haproxyConfig("  log stdout format raw local0\n  option httplog"), []string{"haproxy", "-db", "-f"}},
	{"nginx", "nginx", fmt.Sprintf(`daemon off;
master_process off;
worker_processes 1;
pid %s;
error_log stderr crit;
events { worker_connections 4096; }
http {
  access_log off;
  keepalive_requests 1000000000;
  upstream pages { server %s:%d; keepalive 256; keepalive_requests 1000000000; }
  server {
    listen %s:%d;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    proxy_set_header Host $host;
    location ~ ^/public/.*$ { limit_except GET { deny all; } proxy_pass http://pages; }
    location ~ ^/orders$ { limit_except POST { deny all; } proxy_pass http://pages; }
    location / { deny all; }
  }
}
`, filepath.Join(os.TempDir(), "varve-bench-nginx.pid"), addrB, httpPort, addrNode, httpPort), []string{"nginx", "-c"}}, // nginx removes its pid file when it ends
}

// httpPolicy replaces benchPolicy.
var httpPolicy = fmt.Sprintf(`
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: both-ends, namespace: default}
spec:
  endpointSelector: {matchLabels: {app: bench}}
  egress: [{toEndpoints: [{matchLabels: {app: bench}}]}]
  ingress:
  - toPorts:
    - ports: [{port: "%d", protocol: TCP}]
      rules: {http: [{method: GET, path: "/public/.*"}, {method: POST, path: /orders}]}
`, httpPort)

// startHTTPAgent starts an agent with its proxy. Client and server are its endpoints.
func (p *plan) startHTTPAgent(ctx context.Context, s *httpSubject) (down func() error, err error) {
	socket := filepath.Join(p.dir, s.name, "d")
	proxy := proxy.NewLinkClient(socket)
	stopAgent := func() error { return nil }
	stopPages := stopAgent
	down = func() error {
		err := errors.Join(stopPages(), stopAgent())
		// The proxy outlives its agent.
		if st, err := proxy.Status(context.WithoutCancel(ctx)); err == nil {
			_ = syscall.Kill(st.PID, syscall.SIGTERM)
		}
		proxy.Close()
		return err
	}
	err = func() error {
		err := onLastCPU(func() (err error) {
			stop, err := p.startVarvePath(ctx, s.path, []string{"--dns-proxy", "child", "--dns-socket", socket})
			if err == nil {
				stopAgent = stop
			}
			return err
		})
		if err != nil {
			return err
		}
		c, err := api.New(filepath.Join(p.dir, s.name, "s"))
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err := c.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: httpPolicy})); err != nil {
			return err
		}
		if stopPages, err = startPages(ctx, s.path, ""); err != nil {
			stopPages = func() error { return nil }
			return err
		}
		if err := p.awaitPages(ctx, s); err != nil {
			return err
		}
		st, err := proxy.Status(ctx)
		if err != nil {
			return err
		}
		s.processes = []int{s.agent, st.PID}
		return nil
	}()
	if err != nil {
		return nil, errors.Join(err, down())
	}
	return down, nil
}
