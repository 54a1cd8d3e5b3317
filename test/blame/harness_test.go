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

	"github.com/miekg/dns"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// dialLimit is how long a client waits for its server.
const dialLimit = 700 * time.Millisecond

// users make the changes, each with a certificate.
var users = []string{"alice", "bob", "carol"}

var errRefused = errors.New("refused")

// sharedCluster is a cluster of two nodes, and a machine outside it that is client, web server and DNS server.
type sharedCluster struct {
	*testcluster.Kit
	n1, n2, outside *testcluster.Machine
	web             *testns.NS
	api1            netip.Addr
	browser         *http.Client
	page            *url.URL
}

func newSharedCluster(t *testing.T) *sharedCluster {
	w := &sharedCluster{Kit: testcluster.NewKitOf(t, binary)}
	w.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\ntofqdns-proxy-response-max-delay: 5s\ntofqdns-ttl-grace-period: 0s\n"
	w.n1, w.n2, w.outside = w.AddMachine("n1"), w.AddMachine("n2"), w.AddMachine("outside")
	w.Start(w.n1, "--node-labels", "name=n1")
	w.Start(w.n2, append(w.Invitation(w.n1), "--node-labels", "name=n2")...)
	for _, user := range users {
		w.Varve(w.n1, "certificate", "create", user, "-o", filepath.Join(w.Dir, user+".pem"))
	}
	w.web, _ = w.addPod(w.n1, "web", "web")
	api1, addr1 := w.addPod(w.n1, "api-1", "api")
	api2, _ := w.addPod(w.n2, "api-2", "api")
	for _, ns := range []*testns.NS{api1, api2, w.n2.NS, w.outside.NS} {
		w.serve(ns, 8080)
	}
	w.serve(w.outside.NS, 8081)
	w.api1 = addr1
	w.EchoTCP(api1, 5432, addr1)
	w.ServeDNS(w.outside.NS, w.outside.Addr, func(to dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		r.Answer = []dns.RR{
			&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 2}, A: w.outside.Addr.AsSlice()},
		}
		_ = to.WriteMsg(r) // the client asks again
	})
	w.as(users[0], apply(policies, strings.Join([]string{webPolicy, apiPolicy, nodePolicy}, "\n---\n")))
	w.as(users[0], apply(services, strings.Join([]string{pool, l2, apiService, farService, listedService, listedSlice}, "\n---\n")))
	w.openPage()
	return w
}

// with returns the cluster for a subtest.
func (w *sharedCluster) with(t *testing.T) *sharedCluster {
	sub, kit := *w, *w.Kit
	kit.TB = t
	sub.Kit = &kit
	return &sub
}

func (w *sharedCluster) addPod(on *testcluster.Machine, name, app string) (*testns.NS, netip.Addr) {
	return w.ConnectByAPI(on, name, map[string]string{"app": app, "copy": name})
}

func (w *sharedCluster) serve(ns *testns.NS, port int) {
	w.Serve(w.Listen(ns, "tcp4", fmt.Sprint(":", port)), func(http.ResponseWriter, *http.Request) {})
}

// httpGet asks for "/" over a new connection.
func httpGet(ctx context.Context, from *testns.NS, to netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	return httpGetPath(ctx, from, to, "")
}

// httpGetPath asks for a path over a new connection, until ctx ends.
func httpGetPath(ctx context.Context, from *testns.NS, to netip.AddrPort, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+to.String()+path, nil)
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
	_, readErr := io.Copy(io.Discard, resp.Body)
	return errors.Join(err, readErr, resp.Body.Close())
}

var revisionRE = regexp.MustCompile(`revision (\d+)`)

// as makes a change as a user, and returns its revision.
func (w *sharedCluster) as(user string, c change) uint64 {
	w.Helper()
	args := c.args
	if c.manifest != "" {
		args = []string{"apply", "-f", "-"}
	}
	cmd := w.n1.NS.Command(w.Context(), binary, append([]string{"--server", w.n1.Addr.String(), c.group}, args...)...)
	cmd.Env, cmd.Stdin = append(os.Environ(), "VARVE_CREDENTIAL="+filepath.Join(w.Dir, user+".pem")), strings.NewReader(c.manifest)
	out, err := cmd.CombinedOutput()
	found := revisionRE.FindSubmatch(out)
	if err != nil || found == nil {
		w.Fatalf("%+v: %v: %s", c, err, out)
	}
	revision, err := strconv.ParseUint(string(found[1]), 10, 64)
	w.Must(err)
	return revision
}

// ask runs a command whose answer may be "no", and decodes its output. It returns the exit code.
func (w *sharedCluster) ask(into proto.Message, stdin string, args ...string) int {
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
func (w *sharedCluster) awaitWarning(b breakage, since time.Time) {
	testwait.Until(w, "a warning from the replay", func(ctx context.Context) error {
		if err := b.dial.try(ctx); err != nil {
			return err
		}
		var replay varvev1.AuditReplayResponse
		code := w.ask(&replay, b.change.manifest, "--socket", w.n1.Socket(), "audit", "replay", "-", "--since", since.Format(time.RFC3339Nano))
		breaks := slices.ContainsFunc(replay.Groups, func(g *varvev1.AuditReplayGroup) bool { return g.Is == "denied" })
		if code == 0 || (!breaks && len(replay.UndecidedGroups) == 0) {
			return fmt.Errorf("exit code %d: %v", code, &replay)
		}
		return nil
	})
}

func (w *sharedCluster) why(q *varvev1.WhyRequest, source ...string) *varvev1.WhyResponse {
	w.Helper()
	args := append(source, "audit", "why", "--from", q.From, "--to", q.To, "--port", q.Port)
	if q.Request != nil {
		args = append(args, "--path", q.Request.Path)
	}
	why := new(varvev1.WhyResponse)
	code := w.ask(why, "", args...)
	surelyAllowed := why.Outcome == "allowed" && len(why.Doubts) == 0 && !why.Evidence.GetFailing()
	if (code == 0) != surelyAllowed {
		w.Errorf("%v is %s with the doubts %v, but the exit code is %d", q, why.Outcome, why.Doubts, code)
	}
	return why
}

func (w *sharedCluster) whyByCLI(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	return w.why(q, "--socket", w.n1.Socket())
}

func (w *sharedCluster) whyByExport(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	file := filepath.Join(w.TempDir(), "incident.varve")
	w.Varve(w.n1, "log", "export", "-f", file)
	return w.why(q, "--log", file)
}

// openPage starts `varve ui`, and follows the printed link.
func (w *sharedCluster) openPage() {
	cmd := exec.CommandContext(w.Context(), binary, "--socket", w.n1.Socket(), "ui", "--listen", "127.0.0.1:0")
	out, err := cmd.StdoutPipe()
	w.Must(err)
	w.Must(cmd.Start())
	w.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	link, err := bufio.NewReader(out).ReadString('\n')
	w.Must(err)
	w.page, err = url.Parse(strings.TrimSpace(link))
	w.Must(err)
	jar, err := cookiejar.New(nil)
	w.Must(err)
	w.browser = &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	w.browse(http.MethodGet, w.page.String(), nil)
}

func (w *sharedCluster) browse(method, target string, body []byte) []byte {
	w.Helper()
	req, err := http.NewRequestWithContext(w.Context(), method, target, bytes.NewReader(body))
	w.Must(err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := w.browser.Do(req)
	w.Must(err)
	answer, err := io.ReadAll(resp.Body)
	w.Must(err, resp.Body.Close())
	if resp.StatusCode != http.StatusOK {
		w.Fatalf("%s: %s: %s", target, resp.Status, answer)
	}
	return answer
}

func (w *sharedCluster) whyByUI(q *varvev1.WhyRequest) *varvev1.WhyResponse {
	body, err := protojson.Marshal(q)
	w.Must(err)
	why := new(varvev1.WhyResponse)
	w.Must(protojson.Unmarshal(w.browse(http.MethodPost, "http://"+w.page.Host+"/api/varve.v1.AuditService/Why", body), why))
	return why
}
