package blame

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/timing"
)

// Each client of the drill is a process of the test binary. So it can be in the cgroup of its node, and use socket LB.

const (
	// clientEnv makes the test binary a client. Its value is the HOST:PORT to dial.
	clientEnv = "VARVE_DRILL_DIALS"
	// A client begins a request at this interval, also while others hang.
	requestEvery = 200 * time.Millisecond
	requestLimit = 3 * time.Second
	// requestBytes is more than fits into one packet.
	requestBytes = 2000
	clusterDNSIP = "10.96.0.53"
)

// runClient sends requests until standard input ends. It prints a line for each one, with its times and its result.
func runClient(target string) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends the client
		stop()
	}()
	for timing.Sleep(ctx, requestEvery) {
		go func() {
			began := time.Now()
			err := sendRequest(context.WithoutCancel(ctx), target)
			fmt.Println(began.UnixNano(), time.Now().UnixNano(), err != nil)
		}()
	}
}

// sendRequest looks up the host if it is a name, and sends one request over a new connection.
func sendRequest(ctx context.Context, target string) error {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	host, port, err := net.SplitHostPort(target)
	if err == nil && net.ParseIP(host) == nil {
		host, err = resolve(ctx, host)
	}
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+host+":"+port, bytes.NewReader(make([]byte, requestBytes)))
	if err != nil {
		return err
	}
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address) // the transport's own context outlasts the request
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, DialContext: dial}).RoundTrip(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}

func resolve(ctx context.Context, name string) (address string, err error) {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA)
	response, _, err := (&dns.Client{Timeout: requestLimit}).ExchangeContext(ctx, query, clusterDNSIP+":53")
	if err != nil {
		return "", err
	}
	for _, record := range response.Answer {
		if a, ok := record.(*dns.A); ok {
			return a.A.String(), nil
		}
	}
	return "", errRefused
}

// attempt is a request, as its client has seen it.
type attempt struct {
	began, ended time.Time
	failed       bool
}

// countingClient controls the process of a client, and keeps its attempts.
type countingClient struct {
	name   string // of its pod, "node:NAME" or "outside"
	ns     *testns.NS
	node   *testcluster.Machine // nil outside the cluster
	target string
	stop   func() // nil while no process runs

	mu       sync.Mutex
	attempts []attempt
}

// startClients starts the processes of the scene's clients.
func (s *scene) startClients() {
	self, err := os.Executable()
	s.Must(err)
	for _, c := range s.clients {
		cmd := c.ns.Command(s.Context(), self)
		cmd.Env, cmd.Stderr = append(os.Environ(), clientEnv+"="+c.target, "GOMAXPROCS=1"), os.Stderr
		if c.node != nil {
			cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(s.drill.cgroups[c.node].Fd())}
		}
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		s.Must(inErr, outErr)
		s.Must(cmd.Start())
		read := make(chan error, 1)
		go func() { read <- c.record(out) }()
		c.stop = func() {
			if err := errors.Join(in.Close(), <-read, cmd.Wait()); err != nil {
				s.Errorf("client %s: %v", c.name, err)
			}
		}
	}
}

func (s *scene) stopClients() {
	for _, c := range s.clients {
		if c.stop != nil {
			c.stop()
			c.stop = nil
		}
	}
}

// record keeps what [runClient] prints.
func (c *countingClient) record(out io.Reader) error {
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		var began, ended int64
		var failed bool
		if _, err := fmt.Sscan(lines.Text(), &began, &ended, &failed); err != nil {
			return fmt.Errorf("line %q: %w", lines.Text(), err)
		}
		c.mu.Lock()
		c.attempts = append(c.attempts, attempt{time.Unix(0, began), time.Unix(0, ended), failed})
		c.mu.Unlock()
	}
	return lines.Err()
}

// requestCounts sums up attempts. The times are those at which clients have noticed a failure.
type requestCounts struct {
	failed, succeeded         int
	firstFailure, lastFailure time.Time
}

func (n requestCounts) String() string {
	return fmt.Sprintf("%d of %d requests failed", n.failed, n.failed+n.succeeded)
}

// countRequests counts the attempts of some clients that began after a time, and have ended.
func countRequests(after time.Time, clients ...*countingClient) (n requestCounts) {
	var failures []time.Time
	for _, c := range clients {
		c.mu.Lock()
		for _, a := range c.attempts {
			switch {
			case a.began.Before(after):
			case a.failed:
				failures = append(failures, a.ended)
			default:
				n.succeeded++
			}
		}
		c.mu.Unlock()
	}
	n.failed = len(failures)
	if n.failed > 0 {
		n.firstFailure, n.lastFailure = slices.MinFunc(failures, time.Time.Compare), slices.MaxFunc(failures, time.Time.Compare)
	}
	return n
}
