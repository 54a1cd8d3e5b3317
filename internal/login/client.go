package login

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// renewAfter leaves time for several attempts within Lifetime.
	renewAfter = 20 * time.Second
	retryAfter = 5 * time.Second
)

// Client is the transport of a user who logs in. Start must succeed before any other use.
type Client struct {
	// Transport leads to the [Server].
	Transport http.RoundTripper
	// Prove creates the CertificateSigningRequest with a name.
	Prove func(ctx context.Context, name string) error
	// Namespaces are those that the user has named.
	Namespaces []string
	// Warn reports a problem that does not end the login at once.
	Warn func(string)

	secret string
	stop   context.CancelFunc
	done   chan struct{}
}

var _ http.RoundTripper = (*Client)(nil)

// Start logs in, and then renews the login until Close.
func (c *Client) Start(ctx context.Context) error {
	c.secret = rand.Text()
	answer, err := c.logIn(ctx)
	if err != nil {
		return fmt.Errorf("login: %w", err)
	}
	if answer.Unreviewed > 0 {
		c.Warn(fmt.Sprintf("your rights in %d namespaces are not reviewed yet; name yours with -n", answer.Unreviewed))
	}
	ctx, c.stop = context.WithCancel(context.WithoutCancel(ctx))
	c.done = make(chan struct{})
	go c.renew(ctx)
	return nil
}

// Close logs out.
func (c *Client) Close() {
	c.stop()
	<-c.done
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.post(ctx, endPath, struct{}{}, new(struct{})) // the login also ends by itself
}

// RoundTrip sends a request as the user.
func (c *Client) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Authorization", "Bearer "+c.secret)
	return c.Transport.RoundTrip(r)
}

func (c *Client) renew(ctx context.Context) {
	defer close(c.done)
	pause := renewAfter
	for timing.Sleep(ctx, pause) {
		began := time.Now()
		_, err := c.logIn(ctx)
		if err == nil {
			pause = max(renewAfter-time.Since(began), renewalPause)
			continue
		}
		if pause != retryAfter && ctx.Err() == nil {
			c.Warn("the login was not renewed: " + err.Error())
		}
		pause = retryAfter
	}
}

func (c *Client) logIn(ctx context.Context) (answer finishResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, renewAfter)
	defer cancel()
	hash := sha256.Sum256([]byte(c.secret))
	var begun beginResponse
	if err := c.post(ctx, beginPath, beginRequest{Hash: hash[:]}, &begun); err != nil {
		return answer, err
	}
	if err := c.Prove(ctx, begun.Name); err != nil {
		return answer, err
	}
	err = c.post(ctx, finishPath, finishRequest{Name: begun.Name, Namespaces: c.Namespaces}, &answer)
	return answer, err
}

func (c *Client) post(ctx context.Context, path string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://varve"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxRequestBytes))
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(text)))
	}
	return json.Unmarshal(text, answer)
}
