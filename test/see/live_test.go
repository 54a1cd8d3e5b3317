package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"flag"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/internal/testkit/testbin"
)

var stay = flag.Duration("stay", 0, "how long the cluster is left as it is, to look at, before its agents are killed")

// A browser and a client of Hubble watch while a policy blocks a connection, and while agents are killed.
// Both must continue to work, and show which node does not answer.
func TestWhileAgentsDie(t *testing.T) {
	t.Parallel()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := openTown(t, binary)
	w.observed.waits("flows of the node that joined later", func(r *observer.GetFlowsResponse) bool { return r.NodeName == "ams/n2" && r.GetFlow() != nil })

	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.sees("Nothing is broken")
	b.sees("Covers 2 nodes (n1, n2)")
	b.sees("analytics") // only n2 sees this namespace
	b.waits(`document.querySelectorAll(".line.ok").length > 15`, "to have lines")
	b.clicks("button", "Flows")
	b.types("source", "analytics")
	b.hasRows("n2", "analytics/")
	b.run(`location.hash = ""`)

	w.applyAs("gitops", "testdata/db-strict.yaml")
	b.sees("can’t reach shop/db")
	b.sees("when gitops changed policy shop/db")
	w.observed.waits("a drop", func(r *observer.GetFlowsResponse) bool {
		return r.GetFlow().GetVerdict() == flow.Verdict_DROPPED && strings.HasPrefix(r.GetFlow().Destination.GetPodName(), "db")
	})
	b.isReadable("cluster")
	b.run(`location.hash = "from=shop/backend&to=shop/db&flows"`)
	b.sees("What changed")
	b.hasRows("shop/backend", "shop/db", "5432/tcp")
	b.photographs("line")
	b.run(`location.hash = ""`)
	if *stay > 0 {
		t.Logf("the agents' sockets: %s %s", w.nodes["n1"].Socket(), w.nodes["n2"].Socket())
		time.Sleep(*stay)
	}

	w.servedByANode()

	w.nodes["n2"].Agent.Kill()
	b.sees("n2 does not answer")
	w.observed.waits("that n2 is gone", func(r *observer.GetFlowsResponse) bool {
		return slices.Contains(r.GetNodeStatus().GetNodeNames(), "ams/n2")
	})
	w.observed.waits("more of n1", func(r *observer.GetFlowsResponse) bool { return r.NodeName == "ams/n1" })
	b.clicks("button", "What if")
	b.clicks("button", "Begin with an example")
	b.sees("Covers 1 of 2 nodes (n1)")
	b.sees("Incomplete")
	if b.run(`/No verdict would change|would still be allowed/.test(document.body.innerText)`) != false {
		t.Error("the page calls a policy harmless, although n2 does not answer")
	}
	b.photographs("incomplete")
	b.run(`location.hash = ""`)
	b.sees("n2 does not answer")
	w.Must(w.nodes["n2"].Restart())
	b.waits(`!document.body.innerText.includes("does not answer")`, "to hear of n2 again")
	w.observed.waits("more of n2", func(r *observer.GetFlowsResponse) bool { return r.NodeName == "ams/n2" && r.GetFlow() != nil })

	w.nodes["n1"].Agent.Kill()
	b.sees("the agent does not answer")
	w.Must(w.nodes["n1"].Restart())
	b.waits(`!document.body.innerText.includes("does not answer")`, "to go on by itself")

	b.clicks(".card", "shop/db") // from there, a user with the right can repair it
	b.clicks("button", "What if the change is reverted?")
	b.clicks("button", "Apply …")
	b.clicks("button", "Apply now: change shop/db")
	b.sees("In force since revision")

	w.showsRefusals(b)
}

// servedByANode opens a node's page from another machine, with the rights of a reader, until these are
// revoked.
func (w *liveCluster) servedByANode() {
	w.Helper()
	credential := filepath.Join(w.TempDir(), "anna.pem")
	w.Varve(w.nodes["n1"], "certificate", "create", "anna", "--role", "reader", "-o", credential)
	n1, away := w.nodes["n1"], w.nodes["n2"].NS
	link := func(args ...string) (string, error) {
		return away.Output(w.Context(), "env", append([]string{"VARVE_CREDENTIAL=" + credential, w.Binary, "--server", n1.Addr.String(), "ui", "link"}, args...)...)
	}
	if out, err := link("--allow-changes"); err == nil || !strings.Contains(out, "you may only read") {
		w.Errorf("a reader asked for a page that applies policies, and got: %s", out)
	}
	url, err := link()
	if err != nil {
		w.Fatal(url, err)
	}
	jar, err := cookiejar.New(nil)
	w.Must(err)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // like users who ignore the browser's warning
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return away.DialTCP(ctx, netip.MustParseAddrPort(address))
		},
	}}
	defer browser.CloseIdleConnections()
	page := "https://" + n1.Addr.String() + ":12000/"
	expect := func(what string, want int, method, url string) {
		w.Helper()
		req, err := http.NewRequestWithContext(w.Context(), method, url, strings.NewReader("{}"))
		w.Must(err)
		req.Header.Set("Content-Type", "application/json")
		answer, err := browser.Do(req)
		w.Must(err)
		defer answer.Body.Close()
		if body, _ := io.ReadAll(answer.Body); answer.StatusCode != want {
			w.Errorf("%s: %d, want %d: %s", what, answer.StatusCode, want, body)
		}
	}
	expect("a stranger", http.StatusUnauthorized, "GET", page)
	expect("the link", http.StatusOK, "GET", strings.TrimSpace(url))
	expect("the page", http.StatusOK, "GET", page)
	expect("the map", http.StatusOK, "POST", page+"api/varve.v1.TrafficService/Map")
	expect("a change", http.StatusForbidden, "POST", page+"api/varve.v1.PolicyService/Apply")
	w.Varve(w.nodes["n1"], "certificate", "revoke", "anna")
	expect("the map, after the certificate was revoked", http.StatusUnauthorized, "POST", page+"api/varve.v1.TrafficService/Map")
}

// page starts `varve ui`, and returns the printed link.
func (w *liveCluster) page(flags ...string) string {
	w.Helper()
	ctx, stop := context.WithCancel(context.Background())
	args := []string{"--socket", w.nodes["n1"].Socket(), "ui", "--listen", "127.0.0.1:0", "--allow-changes"}
	cmd := exec.CommandContext(ctx, w.Binary, append(args, flags...)...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	w.Must(err)
	w.Cleanup(func() { stop(); _ = cmd.Wait() })
	link, err := bufio.NewReader(out).ReadString('\n')
	w.Must(err)
	return strings.TrimSpace(link)
}

// applyAs applies a file over the network, with a new certificate that has the user's name.
func (w *liveCluster) applyAs(user, file string) {
	w.Helper()
	credential := filepath.Join(w.TempDir(), "user.pem")
	w.Varve(w.nodes["n1"], "certificate", "create", user, "-o", credential)
	n1 := w.nodes["n1"]
	w.Exec(n1.NS, "env", "VARVE_CREDENTIAL="+credential, w.Binary, "--server", n1.Addr.String(), "policy", "apply", "-f", file)
}

// observation has the flows that `hubble observe --follow` receives.
type observation struct {
	*liveCluster
	mu  sync.Mutex
	got []*observer.GetFlowsResponse
}

func (w *liveCluster) observe(socket string) *observation {
	w.Helper()
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	client := &http.Client{Transport: &http.Transport{Protocols: &protocols, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	ctx, stop := context.WithCancel(context.Background())
	stream, err := observerconnect.NewObserverClient(client, "http://agent", connect.WithGRPC()).GetFlows(ctx, connect.NewRequest(&observer.GetFlowsRequest{Follow: true}))
	w.Must(err)
	o := &observation{liveCluster: w}
	var reading sync.WaitGroup
	reading.Go(func() {
		for stream.Receive() {
			o.mu.Lock()
			o.got = append(o.got, stream.Msg())
			o.mu.Unlock()
		}
	})
	w.Cleanup(func() { stop(); _ = stream.Close(); reading.Wait(); client.CloseIdleConnections() })
	return o
}

// waits waits for a new flow that matches.
func (o *observation) waits(what string, is func(*observer.GetFlowsResponse) bool) {
	o.Helper()
	end := time.Now().Add(patience)
	for t := time.NewTicker(20 * time.Millisecond); ; <-t.C {
		o.mu.Lock()
		i := slices.IndexFunc(o.got, is)
		o.got = o.got[i+1:]
		o.mu.Unlock()
		if i >= 0 {
			return
		}
		if time.Now().After(end) {
			o.Fatalf("Hubble's client did not get %s", what)
		}
	}
}
