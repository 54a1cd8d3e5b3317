//go:build linux

package demo

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

const (
	carrier = "www.carriers.example"
	// reportedDropLimit can be short, since a drop counts only if the datapath reports it.
	reportedDropLimit = 100 * time.Millisecond
)

// wantDatabaseFor checks with packets that only these containers reach the database, and that shipping reaches its carrier.
func (t *story) wantDatabaseFor(ctx context.Context, allowed ...string) error {
	if _, err := t.awaitAgent(ctx, t.agent); err != nil {
		return err
	}
	var results []string
	passed := true
	note := func(connection, result string, err error) {
		t.record(err == nil, connection+errSuffix(err))
		if err != nil {
			passed = false
			result = t.out.paint(red, "FAILED ")
		}
		results = append(results, connection+" "+result)
	}
	works := t.out.paint(green, "works  ")
	for _, from := range []string{"backend", "frontend"} {
		q := question{from: from, to: "db", protocol: "TCP", port: t.service.Port(), because: "policy default deny at shop/db"}
		q.allowed = slices.Contains(allowed, from)
		result := works
		if !q.allowed {
			result = t.out.paint(yellow, "DROPPED")
		}
		note(from+" → Service db", result, t.callService(ctx, q))
	}
	note(dnsClient+" → "+carrier, works, t.callCarrier(ctx))
	t.out.printf(" %s %s\n", t.out.mark(passed), strings.TrimSpace(strings.Join(results, " | ")))
	return nil
}

// callService connects to the Service's address. It returns an error unless the result is what q expects.
func (t *story) callService(ctx context.Context, q question) error {
	client := t.actors[q.from].ns
	if q.allowed {
		return client.ExchangeTCP(t.service, allowLimit)
	}
	after := t.watch.position()
	err := client.ExchangeTCP(t.service, reportedDropLimit)
	a := answer{reached: err == nil, err: err}
	if !a.reached {
		a.event = t.watch.find(ctx, after, "drop", t.tupleOf(q, v4), eventLimit)
	}
	return a.check(q, false, true)
}

// callCarrier resolves the carrier's name, and connects to the address in the response.
func (t *story) callCarrier(ctx context.Context) error {
	response, err := t.query(ctx, dns.Fqdn(carrier))
	if err != nil {
		return err
	}
	result := addressOrCode(response)
	addr, err := netip.ParseAddr(result)
	if err != nil {
		return fmt.Errorf("the DNS response has no address: %s", result)
	}
	return t.reaches(addr)
}
