package jetstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
)

// CheckURLs checks a list of servers. The error never has a password.
func CheckURLs(list string) error {
	if strings.Contains(list, "@") {
		return errors.New(
			"the URL has credentials, which every user of the machine could read; put them into the folder of --jetstream-credentials",
		)
	}
	for text := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || !slices.Contains([]string{"nats", "tls", "ws", "wss"}, u.Scheme) || u.Hostname() == "" {
			return fmt.Errorf("%q is no URL of a NATS server; give nats://HOST:4222 or tls://HOST:4222, and separate several with commas", text)
		}
	}
	return nil
}

// dialer makes connections that close when its context ends. So a server that hangs does not delay the agent's stop.
type dialer struct {
	ctx context.Context
	err error // of the last failed call; nats.go reports only "no servers available"
}

// Dial implements [nats.CustomDialer].
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	c, err := (&net.Dialer{Timeout: answerTimeout}).DialContext(d.ctx, network, address)
	if err != nil {
		d.err = err
		return nil, err
	}
	context.AfterFunc(d.ctx, func() { c.Close() })
	return c, nil
}

// connect opens a connection, which ends with ctx. It never reconnects: after a failure, the feed must first ask
// the stream what has arrived.
func (f *Feed) connect(ctx context.Context) (*nats.Conn, error) {
	options, err := f.options.Get()
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	d := &dialer{ctx: ctx}
	conn, err := nats.Connect(f.URLs, append(slices.Clip(options),
		nats.Name("varve "+f.Node), nats.NoReconnect(), nats.SetCustomDialer(d), nats.SkipHostLookup(),
		nats.Timeout(answerTimeout), nats.FlusherTimeout(answerTimeout),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // request reads LastError
	)...)
	switch {
	case errors.Is(err, nats.ErrNoServers) && d.err != nil:
		return nil, d.err
	case errors.Is(err, nats.ErrAuthorization):
		return nil, fmt.Errorf("%w; check the files in the folder of --jetstream-credentials", err)
	case err != nil:
		return nil, err
	}
	var major, minor int
	version := conn.ConnectedServerVersion()
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && major == 2 && minor < 11 {
		conn.Close()
		return nil, fmt.Errorf("nats-server %s cannot check the order of messages on several subjects; upgrade it to 2.11 or newer", version)
	}
	return conn, nil
}
