package speakerlink

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
)

// Paths of the speaker's calls. Each is a POST, with JSON in both directions.
const (
	PathStatus  = "/status"
	PathUpdate  = "/update"
	PathBeat    = "/beat"
	PathSent    = "/sent"
	PathUpgrade = "/upgrade"
)

// Client calls a speaker. It is safe for concurrent use.
type Client struct{ http http.Client }

// NewClient does not connect yet.
func NewClient(f Folder) *Client {
	return &Client{http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, // each call finds the process that has the socket now
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", f.Socket())
		},
	}}}
}

// Status returns the speaker's state.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return call[Status](ctx, c, PathStatus, nil)
}

// Update returns the state after the update. The messages to the peers are then queued.
func (c *Client) Update(ctx context.Context, u Update) (Status, error) {
	return call[Status](ctx, c, PathUpdate, u)
}

// Beat tells the speaker that the agent runs.
func (c *Client) Beat(ctx context.Context, b Beat) error {
	_, err := call[bool](ctx, c, PathBeat, b)
	return err
}

// Ask puts a question to the voter that h connects to.
func Ask(ctx context.Context, h *http.Client, q Query) (Answer, error) {
	return post[Answer](ctx, h, PathStale, q)
}

// Sent returns the routes that peers have got in their current sessions.
func (c *Client) Sent(ctx context.Context) ([]Key, error) { return call[[]Key](ctx, c, PathSent, nil) }

// Upgrade makes the speaker end for a graceful restart if its program file was replaced, and reports whether it does.
// If program is not empty, the speaker must be that file.
func (c *Client) Upgrade(ctx context.Context, program string) (bool, error) {
	return call[bool](ctx, c, PathUpgrade, program)
}

func call[T any](ctx context.Context, c *Client, path string, in any) (T, error) {
	return post[T](ctx, &c.http, path, in)
}

func post[T any](ctx context.Context, h *http.Client, path string, in any) (out T, err error) {
	body, err := json.Marshal(in)
	if err != nil {
		return out, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://speaker"+path, bytes.NewReader(body))
	if err != nil {
		return out, err
	}
	resp, err := h.Do(req)
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		return out, wrapped.Err // the URL means nothing to users
	} else if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	if err != nil {
		return out, err
	}
	if resp.StatusCode != http.StatusOK {
		return out, fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(body))
	}
	return out, json.Unmarshal(body, &out)
}
