package main

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"
)

// showsRefusals makes typos in an HTTP rule and in a DNS rule. The page must call both connections broken, and
// say what is refused since which change.
func (w *liveCluster) showsRefusals(b *browser) {
	w.Helper()
	w.apply("images")
	w.fetches("shop/frontend", "shop/images", "http://images/logo")
	b.run(`location.hash = "flows&text=logo"`)
	b.hasRows("shop/frontend", "shop/images", "GET /logo")
	b.sees("GET /logo → 404")

	b.run(`location.hash = ""`)
	w.applyChanged("images", "/logo", "/lgoo")
	b.clicks(".card", "shop/frontend can’t send GET images/logo to shop/images")
	b.sees("changed policy shop/images")
	b.sees("--method GET --path /logo")
	b.photographs("request")

	b.run(`location.hash = ""`)
	w.applyChanged("names", `{matchPattern: "*"}`, `{matchName: mial.example}, {matchName: cardpay.example}, {matchName: stats.example}`)
	b.clicks(".card", "can’t look up mail.example")
	b.sees("changed policy names")
	b.sees("--dns-name mail.example")
	b.photographs("name")
}

// applyChanged applies a policy of testdata, in which one text is replaced.
func (w *liveCluster) applyChanged(policy, old, changed string) {
	w.Helper()
	text, err := os.ReadFile("testdata/" + policy + ".yaml")
	w.Must(err)
	file := w.File("policy.yaml", strings.Replace(string(text), old, changed, 1))
	w.Varve(w.nodes["n1"], "policy", "apply", "-f", file)
}

// fetches lets a client send a request to port 80 of a server, until the test ends.
func (w *liveCluster) fetches(from, to, url string) {
	w.Helper()
	at := netip.AddrPortFrom(w.addrs[to], 80)
	var listener net.Listener
	err := w.homes[to].Do(func() (err error) {
		listener, err = net.Listen("tcp", at.String())
		return err
	})
	w.Must(err)
	server := &http.Server{Handler: http.NotFoundHandler()}
	go server.Serve(listener)
	w.Cleanup(func() { server.Close() })
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return w.homes[from].DialTCP(ctx, at)
		},
	}}
	w.talks.Go(func() {
		for ; w.Context().Err() == nil; time.Sleep(300 * time.Millisecond) {
			if answer, err := client.Get(url); err == nil {
				answer.Body.Close()
			}
		}
	})
}
