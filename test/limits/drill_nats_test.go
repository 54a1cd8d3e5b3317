package limits

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// natsClient speaks the protocol of NATS by itself, because stock clients refuse a large request before they send it.
type natsClient struct {
	*tls.Conn
	in *bufio.Reader
}

// newReader returns the settings of TLS for a new certificate.
func (d drill) newReader(name string) *tls.Config {
	d.Helper()
	bundle := []byte(d.VarveLine(d.m, "certificate create --role reader -o - "+name))
	certificate, err := tls.X509KeyPair(bundle, bundle)
	d.Must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	return &tls.Config{
		Certificates: []tls.Certificate{certificate}, RootCAs: roots, ServerName: "localhost", NextProtos: []string{"varve-log"},
	}
}

// dialNATS returns a connection that lasts until the test ends.
func (d drill) dialNATS(ctx context.Context, reader *tls.Config) (*natsClient, error) {
	conn, err := d.m.NS.DialTCP(ctx, netip.AddrPortFrom(d.m.Addr, 4747))
	if err != nil {
		return nil, err
	}
	d.Cleanup(func() { conn.Close() })
	secure := tls.Client(conn, reader)
	c := &natsClient{secure, bufio.NewReader(secure)}
	if err := c.exchange(ctx, "CONNECT {}\r\nPING\r\n", 1, "PONG"); err != nil {
		conn.Close()
		return nil, err
	}
	return c, nil
}

// exchange sends operations, and reads until n lines have the text want. An error of the node without that text ends it.
func (c *natsClient) exchange(ctx context.Context, operations string, n int, want string) error {
	defer context.AfterFunc(ctx, func() { c.NetConn().Close() })()
	go io.WriteString(c, operations) // if it fails, reading says why
	for n > 0 {
		line, err := c.in.ReadString('\n')
		switch {
		case err != nil:
			return fmt.Errorf("%d times %q is missing: %w", n, want, err)
		case strings.Contains(line, want):
			n--
		case strings.HasPrefix(line, "-ERR"), strings.HasPrefix(line, `{"error"`):
			return errors.New(line)
		}
	}
	return nil
}

func natsRequest(method, inbox string, body []byte) string {
	return fmt.Sprintf("PUB varve.v1.%s %s %d\r\n%s\r\n", method, inbox, len(body), body)
}

func TestDrillOfNATSConnections(t *testing.T) {
	d := newDrill(t)
	var clients []*natsClient
	connect := func(reader *tls.Config) func(context.Context) error {
		return func(ctx context.Context) error {
			for range 32 {
				c, err := d.dialNATS(ctx, reader)
				if err != nil {
					return err
				}
				clients = append(clients, c)
			}
			return nil
		}
	}
	wantAllRefused := func(name, want string, n int, reader *tls.Config) {
		d.wantAccepted(name, func(ctx context.Context) error {
			for i := range n {
				if _, err := d.dialNATS(ctx, reader); err == nil || !strings.Contains(err.Error(), want) {
					return fmt.Errorf("connection %d: %w; want %q", i, err, want)
				}
			}
			return nil
		})
	}
	first := d.newReader("first")
	d.wantAccepted("connections of a certificate at the limit", connect(first))
	wantAllRefused("connections of a certificate far above", "has 32 connections", 256, first)
	d.wantAccepted("connections of a node at the limit", func(ctx context.Context) (err error) {
		for len(clients) < 512 && err == nil {
			err = connect(d.newReader(fmt.Sprint("reader-", len(clients))))(ctx)
		}
		return err
	})
	wantAllRefused("connections of a node far above", "has 512 NATS clients", 1024, d.newReader("late"))

	request := "SUB inbox 1\r\n" + natsRequest("EndpointService.List", "inbox", []byte("{}"))
	d.wantAccepted("a request on each connection at once", func(ctx context.Context) error {
		var all errgroup.Group
		for _, c := range clients {
			all.Go(func() error { return c.exchange(ctx, request, 1, `"server"`) })
		}
		return all.Wait()
	})
	d.Healthy(d.m)
}

func TestDrillOfNATSRequests(t *testing.T) {
	d := newDrill(t)
	reader := d.newReader("reader")
	// exchange returns a step on a new connection.
	exchange := func(operations string, n int, want string) func(context.Context) error {
		return func(ctx context.Context) error {
			c, err := d.dialNATS(ctx, reader)
			if err != nil {
				return err
			}
			return c.exchange(ctx, operations, n, want)
		}
	}
	subscribe := func(n int) string { return strings.Join(numberedTexts(n, "SUB inbox.%d %[1]d\r\n"), "") }
	list := func(inbox, size int) string {
		return natsRequest("EndpointService.List", "inbox."+strconv.Itoa(inbox), padded("{}", size))
	}
	d.wantAccepted("subscriptions at the limit", exchange(subscribe(64)+list(63, 2), 1, `"server"`))
	d.wantAccepted("subscriptions far above", exchange(subscribe(64+100_000), 100_000, "has 64 subscriptions"))
	d.wantAccepted("size of a request at the limit", exchange(subscribe(1)+list(0, 1<<20), 1, `"server"`))
	d.wantError("size of a request far above", `\b1048576\b`, exchange(subscribe(1)+list(0, 64<<20), 1, `"server"`))

	// Each of these requests stays open, and gets the record of the first endpoint.
	follow := natsRequest("LogService.Subscribe", "inbox.0", padded(`{"filter":{"streamPrefixes":["endpoint/default/client"]}}`, 1<<20))
	reader = d.newReader("follower")
	d.wantAccepted("open requests at the limit", exchange(subscribe(1)+strings.Repeat(follow, 64), 64, `"endpoint-created"`))
	d.wantAccepted("open requests far above", exchange(subscribe(1)+strings.Repeat(list(0, 2), 100_000), 100_000, "has 64 open requests"))
	reader = d.newReader("other")
	d.wantAccepted("a request of another certificate", exchange(subscribe(1)+list(0, 2), 1, `"server"`))
	d.Healthy(d.m)
}
