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
	"net/http/cookiejar"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// dialLimit is how long a client waits for its server.
const dialLimit = 700 * time.Millisecond

// users make the changes, each with a certificate.
var users = []string{"alice", "bob", "carol"}

var errRefused = errors.New("refused")

// world is a cluster of two nodes, and a machine outside it that is client, web server and DNS server.
type world struct {
	*testing.T
	dir             string
	n1, n2, outside *testcluster.Machine
	web             *testns.NS
	api1            netip.Addr
	browser         *http.Client
	page            *url.URL
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, dir: t.TempDir()}
	machines, err := testcluster.New(binary, w.dir, "blame")
	w.must(err)
	w.Cleanup(func() { w.must(machines.Close()) })
	machines.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\ntofqdns-proxy-response-max-delay: 5s\n"
	for i, m := range []**testcluster.Machine{&w.n1, &w.n2, &w.outside} {
		*m, err = machines.Add([]string{"n1", "n2", "outside"}[i])
		w.must(err)
	}
	w.start(w.n1)
	w.start(w.n2, strings.Fields(w.varve("token", "create"))[2:]...)
	for _, user := range users {
		w.varve("certificate", "create", user, "-o", filepath.Join(w.dir, user+".pem"))
	}
	w.web, _ = w.addPod(w.n1, "web", "web")
	api1, addr1 := w.addPod(w.n1, "api-1", "api")
	api2, _ := w.addPod(w.n2, "api-2", "api")
	for _, ns := range []*testns.NS{api1, api2, w.n2.NS, w.outside.NS} {
		w.serve(ns, 8080)
	}
	w.serve(w.outside.NS, 8081)
	w.api1 = addr1
	echo, err := api1.EchoTCP(netip.AddrPortFrom(addr1, 5432))
	w.must(err)
	w.Cleanup(func() { w.must(echo.Close()) })
	stop, err := testdns.Serve(w.outside.NS, w.outside.Addr, func(to dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 2}, A: w.outside.Addr.AsSlice()}}
		_ = to.WriteMsg(r) // the client asks again
	})
	w.must(err)
	w.Cleanup(stop)
	w.as(users[0], apply(policies, strings.Join([]string{webPolicy, apiPolicy, nodePolicy}, "\n---\n")))
	w.as(users[0], apply(services, strings.Join([]string{pool, l2, apiService, farService, listedService, listedSlice}, "\n---\n")))
	w.openPage()
	return w
}

// with returns the world for a subtest.
func (w *world) with(t *testing.T) *world {
	sub := *w
	sub.T = t
	return &sub
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) start(m *testcluster.Machine, flags ...string) {
	w.must(m.Start(append(flags, "--node-labels", "name="+m.Name)...))
	ctx, cancel := context.WithTimeout(w.Context(), testwait.Patience)
	defer cancel()
	_, err := m.Ready(ctx)
	w.must(err)
}

func (w *world) varve(args ...string) string {
	w.Helper()
	out, err := w.n1.Varve(w.Context(), args...)
	w.must(err)
	return out
}

func (w *world) addPod(on *testcluster.Machine, name, app string) (*testns.NS, netip.Addr) {
	return w.addLabelled(on, name, map[string]string{"app": app, "copy": name})
}

func (w *world) addLabelled(on *testcluster.Machine, name string, labels map[string]string) (*testns.NS, netip.Addr) {
	ns, err := testns.New("blame-" + name)
	w.must(err)
	w.Cleanup(func() { w.must(ns.Close()) })
	added, err := on.Client.Endpoints.Add(w.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Name:   name,
		Labels: labels,
		Netns:  ns.Path(),
	}))
	w.must(err)
	return ns, netip.MustParseAddr(added.Msg.Endpoint.Ipv4)
}

func (w *world) serve(ns *testns.NS, port int) {
	var listener net.Listener
	w.must(ns.Do(func() (err error) {
		listener, err = new(net.ListenConfig).Listen(w.Context(), "tcp4", fmt.Sprint(":", port))
		return err
	}))
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	w.Cleanup(func() { w.must(server.Close()) })
}

// httpGet asks for "/" over a new connection.
func httpGet(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+to.String(), nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return from.DialTCP(ctx, to)
	}}).RoundTrip(req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%w: %s", errRefused, resp.Status)
	}
	return errors.Join(err, resp.Body.Close())
}

var revisionRE = regexp.MustCompile(`revision (\d+)`)

// as makes a change as a user, and returns its revision.
func (w *world) as(user string, c change) uint64 {
	w.Helper()
	args := c.args
	if c.manifest != "" {
		args = []string{"apply", "-f", "-"}
	}
	cmd := w.n1.NS.Command(w.Context(), binary, append([]string{"--server", w.n1.Addr.String(), c.group}, args...)...)
	cmd.Env, cmd.Stdin = append(os.Environ(), "VARVE_CREDENTIAL="+filepath.Join(w.dir, user+".pem")), strings.NewReader(c.manifest)
	out, err := cmd.CombinedOutput()
	found := revisionRE.FindSubmatch(out)
	if err != nil || found == nil {
		w.Fatalf("%+v: %v: %s", c, err, out)
	}
	revision, err := strconv.ParseUint(string(found[1]), 10, 64)
	w.must(err)
	return revision
}

// ask runs a command whose answer may be "no", and decodes its output. It returns the exit code.
func (w *world) ask(into proto.Message, stdin string, args ...string) int {
	w.Helper()
	cmd := exec.CommandContext(w.Context(), binary, append(args, "-o", "json")...)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, runErr := cmd.Output()
	if err := protojson.Unmarshal(out, into); err != nil {
		w.Fatalf("varve %s: %v, %v: %s", strings.Join(args, " "), runErr, err, &stderr)
	}
	return cmd.ProcessState.ExitCode()
}

// awaitWarning waits until a replay lists flows that a change would break, or that it cannot decide. The nodes record
// a flow a moment after its packets, and a service needs several connections to use each backend.
func (w *world) awaitWarning(b breakage, since time.Time) {
	testwait.Until(w, "a warning from the replay", func(ctx context.Context) error {
		if err := b.dial.try(ctx); err != nil {
			return err
		}
		var replay varvev1.AuditReplayResponse
		code := w.ask(&replay, b.change.manifest, "--socket", w.n1.Socket(), "audit", "replay", "-", "--since", since.Format(time.RFC3339Nano))
		breaks := slices.ContainsFunc(replay.Groups, func(g *varvev1.AuditReplayGroup) bool { return g.Is == "denied" })
		if code == 0 || !breaks && len(replay.UndecidedGroups) == 0 {
			return fmt.Errorf("exit code %d: %v", code, &replay)
		}
		return nil
	})
}

func (w *world) why(q *varvev1.WhyRequest, source ...string) *varvev1.WhyResponse {
	w.Helper()
	args := append(source, "audit", "why", "--from", q.From, "--to", q.To, "--port", q.Port)
	if q.Request != nil {
		args = append(args, "--path", q.Request.Path)
	}
	why := new(varvev1.WhyResponse)
	if code := w.ask(why, "", args...); (code == 0) != (why.Outcome == "allowed") {
		w.Errorf("%v is %s, but the exit code is %d", q, why.Outcome, code)
	}
	return why
}

func (w *world) whyByCLI(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	return w.why(q, "--socket", w.n1.Socket())
}

func (w *world) whyByExport(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	file := filepath.Join(w.TempDir(), "incident.varve")
	w.varve("log", "export", "-f", file)
	return w.why(q, "--log", file)
}

// openPage starts `varve ui`, and follows the printed link.
func (w *world) openPage() {
	cmd := exec.CommandContext(w.Context(), binary, "--socket", w.n1.Socket(), "ui", "--listen", "127.0.0.1:0")
	out, err := cmd.StdoutPipe()
	w.must(err)
	w.must(cmd.Start())
	w.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	link, err := bufio.NewReader(out).ReadString('\n')
	w.must(err)
	w.page, err = url.Parse(strings.TrimSpace(link))
	w.must(err)
	jar, err := cookiejar.New(nil)
	w.must(err)
	w.browser = &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	w.browse(http.MethodGet, w.page.String(), nil)
}

func (w *world) browse(method, target string, body []byte) []byte {
	w.Helper()
	req, err := http.NewRequestWithContext(w.Context(), method, target, bytes.NewReader(body))
	w.must(err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := w.browser.Do(req)
	w.must(err)
	answer, err := io.ReadAll(resp.Body)
	w.must(errors.Join(err, resp.Body.Close()))
	if resp.StatusCode != http.StatusOK {
		w.Fatalf("%s: %s: %s", target, resp.Status, answer)
	}
	return answer
}

func (w *world) whyByUI(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	body, err := protojson.Marshal(q)
	w.must(err)
	why := new(varvev1.WhyResponse)
	w.must(protojson.Unmarshal(w.browse(http.MethodPost, "http://"+w.page.Host+"/api/varve.v1.AuditService/Why", body), why))
	return why
}
