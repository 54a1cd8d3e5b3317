package service

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"

	"github.com/varve-net/varve/internal/x/mark"
)

// HealthProbe finds out whether a backend answers its check. It must accept a connection or, for
// HTTP, answer a request with a status from 200 to 399. Nodes do not record the connection as traffic.
func HealthProbe(ctx context.Context, t HealthTarget) error {
	conn, err := (&net.Dialer{Control: mark.Socket}).DialContext(ctx, "tcp", t.Addr.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	if t.path == "" {
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.Addr.String()+t.path, nil)
	if err != nil {
		return err
	}
	req.Host = cmp.Or(t.host, t.Addr.String())
	req.Header.Set("User-Agent", "varve-health-check")
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	}
	resp, err := transport.RoundTrip(req) // does not follow redirects
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode < 200 || resp.StatusCode >= 400 {
		return fmt.Errorf("GET %s: status %s", t.path, resp.Status)
	}
	return nil
}

// sortAddresses sorts addresses as events need them: IPv4 first.
func sortAddresses(addrs [][]byte) {
	slices.SortFunc(addrs, func(a, b []byte) int { return cmp.Or(cmp.Compare(len(a), len(b)), bytes.Compare(a, b)) })
}
