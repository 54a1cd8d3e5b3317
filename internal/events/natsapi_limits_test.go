package events

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
)

func TestLimits(t *testing.T) {
	t.Parallel()
	connect := func(id func(int) string) func(int) error {
		all := &holders{byID: map[string]*holder{}}
		return func(i int) error { _, err := all.add(id(i)); return err }
	}
	c := &conn{subscriptions: map[string]*subscription{}}
	for _, c := range []struct {
		limit int
		add   func(i int) error
		want  string
	}{
		{maxConnections, connect(strconv.Itoa), "has 512 NATS clients"},
		{maxHolderConnections, connect(func(int) string { return "one" }), "has 32 connections"},
		{maxSubscriptions, func(i int) error {
			if why := c.subscribe(operation{subject: "inbox", sid: strconv.Itoa(i)}); why != "" {
				return errors.New(why)
			}
			return nil
		}, "Maximum Subscriptions Exceeded: this connection has 64 subscriptions"},
		{1, func(i int) error {
			_, err := read(fmt.Sprintf("PUB a %d\r\n%s\r\n", maxPayload+i, strings.Repeat("x", maxPayload+i)))
			return err
		}, "at most 1048576"},
	} {
		for i := range c.limit {
			if err := c.add(i); err != nil {
				t.Fatalf("number %d of %d: %v", i+1, c.limit, err)
			}
		}
		if err := c.add(c.limit); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}
