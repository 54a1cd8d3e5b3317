package blame

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// path is a connection of the workload client, and the changes that break it, each by itself and in any order.
type path struct {
	name, to, port string
	try            func(context.Context) error
	breaks         []change
}

func (w *sharedCluster) paths() []path {
	deny := func(name, rule string) change {
		return apply(policies,
			`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: NAME}, spec: {endpointSelector: {matchLabels: {app: web}},
  egressDeny: [RULE]}}`, "NAME", name, "RULE", rule)
	}
	byName := func(ctx context.Context) error {
		answer, err := testdns.Ask(w.web, "udp", w.outside.Addr, "shop.example.com.")
		if err != nil || answer.Rcode != dns.RcodeSuccess {
			return errors.Join(err, errRefused)
		}
		return httpGet(ctx, w.web, netip.AddrPortFrom(w.outside.Addr, 8080))
	}
	return []path{
		{"a service", "10.96.0.50", "80", func(ctx context.Context) error {
			return httpGet(ctx, w.web, netip.MustParseAddrPort("10.96.0.50:80"))
		}, []change{
			apply(policies, apiPolicy, "app: web", "app: shop"),
			apply(policies, tierPolicy),
			deny("no-api", "{toEndpoints: [{matchLabels: {app: api}}]}"),
			apply(services, apiService, "app: api", "app: apy"),
		}},
		{"a name", "shop.example.com", "8080", byName, []change{
			apply(policies, webPolicy, "*.example.com", "*.example.org"),
			deny("no-shop", `{toCIDR: [192.0.2.3/32], toPorts: [{ports: [{port: "8080"}]}]}`),
		}},
		{"an address", w.outside.Addr.String(), "8080", byName, []change{
			apply(policies, webPolicy, "shop.example.com", "shop.exampel.com"),
			deny("no-shop", `{toCIDR: [192.0.2.3/32], toPorts: [{ports: [{port: "8080"}]}]}`),
		}},
	}
}

// The packets judge: the printed command repairs the connection, and it does not without any one of its causes.
func TestThePrintedRevertRepairs(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(testseed.Get(t), 1))
	w := newSharedCluster(t)
	w.Varve(w.n1, "endpoint", "delete", "web")
	client := w.replaceClient("", r)
	for _, p := range w.paths() {
		for _, count := range []int{1, 2} {
			t.Run(fmt.Sprintf("%s, %d", p.name, count), func(t *testing.T) {
				outer := w.TB
				w.TB = t
				defer func() { w.TB = outer }()
				testwait.Until(w, "the connection before the changes", p.try)
				causes := w.breakPath(p, count, r)
				w.awaitExpiry(client)
				w.TB = outer // the pod outlives this subtest
				client = w.replaceClient(client, r)
				w.TB = t
				w.expectFailure(p)
				why := w.whyByCLI(&varvev1.WhyRequest{From: client, To: p.to, Port: p.port})
				got := causesOf(why)
				if !slices.Equal(got, causes) || why.Flip.GetEvent().GetRevision() != causes[0] || len(why.Diagnosis.Commands) != 1 {
					t.Fatalf("want the causes %v: %v, %v", causes, why.Diagnosis, why.Flip)
				}
				w.awaitExplanation(p, causes)
				command := strings.Fields(why.Diagnosis.Commands[0])[1:]
				for _, left := range causes {
					if len(causes) == 1 {
						break // that leaves nothing to revert
					}
					var partly varvev1.RestoreSnapshotResponse
					w.ask(&partly, "",
						append(slices.DeleteFunc(slices.Clone(command), func(s string) bool { return s == fmt.Sprint(left) }), "--socket", w.n1.Socket())...)
					w.expectFailure(p)
					w.Varve(w.n1, "log", "revert", fmt.Sprint(partly.Revision))
				}
				// These reverts are later changes of the same objects.
				why = w.whyByCLI(&varvev1.WhyRequest{From: client, To: p.to, Port: p.port})
				w.Varve(w.n1, strings.Fields(why.Diagnosis.GetCommands()[0])[1:]...)
				testwait.Until(w, "the connection after "+why.Diagnosis.Commands[0], p.try)
			})
		}
	}
}

func causesOf(why *varvev1.WhyResponse) (out []uint64) {
	for _, e := range why.GetDiagnosis().GetCauses() {
		out = append(out, e.Revision)
	}
	return out
}

// breakPath makes some of the breaks, among harmless changes. It returns their revisions.
func (w *sharedCluster) breakPath(p path, count int, r *rand.Rand) (revisions []uint64) {
	for _, i := range r.Perm(len(p.breaks))[:count] {
		w.as(users[0], harmless(r))
		revisions = append(revisions, w.as(users[1], p.breaks[i]))
		w.as(users[2], harmless(r))
	}
	return revisions
}

// awaitExpiry waits until the proxy has closed all addresses of the client.
func (w *sharedCluster) awaitExpiry(client string) {
	testwait.Until(w, "the end of the TTL", func(context.Context) error {
		var state varvev1.AuditAtResponse
		w.ask(&state, "", "--socket", w.n1.Socket(), "audit", "at", "now")
		if slices.ContainsFunc(state.Names, func(n *varvev1.LearnedName) bool { return n.Endpoint == "default/"+client }) {
			return fmt.Errorf("the log has %v", state.Names)
		}
		return nil
	})
}

// replaceClient deletes a pod, unless old is "", and gives its workload another one.
func (w *sharedCluster) replaceClient(old string, r *rand.Rand) string {
	if old != "" {
		w.Varve(w.n1, "endpoint", "delete", old)
	}
	name := []byte("client-7d9f8b6c5d-")
	for range 5 {
		name = append(name, "bcdfghjklm"[r.IntN(10)])
	}
	w.web, _ = w.ConnectByAPI(w.n1, string(name), map[string]string{"app": "web"})
	return string(name)
}

// awaitInForce waits until all nodes enforce the log.
func (w *sharedCluster) awaitInForce() {
	w.Helper()
	testwait.Until(w, "the last change in force", func(ctx context.Context) error {
		var newest uint64
		for _, n := range []*testcluster.Machine{w.n2, w.n1, w.n2} {
			s, err := n.Status(ctx)
			if err != nil {
				return err
			}
			newest = max(newest, s.Revision)
			if s.AppliedRevision < newest {
				return fmt.Errorf("%s is at revision %d of %d", n.Name, s.AppliedRevision, newest)
			}
		}
		return nil
	})
}

// expectFailure waits until all nodes enforce the log. Then no connection may work.
func (w *sharedCluster) expectFailure(p path) {
	w.Helper()
	w.awaitInForce()
	for range 3 {
		if p.try(w.Context()) == nil {
			w.Fatal("the connection works")
		}
	}
}

// awaitExplanation waits until the web UI names only true causes for a refused line of the client. A refused DNS query
// hides the causes that the connection would meet.
func (w *sharedCluster) awaitExplanation(p path, causes []uint64) {
	testwait.Until(w, "an explanation in the web UI", func(ctx context.Context) error {
		refusal := p.try(ctx)
		var lines varvev1.TrafficMapResponse
		w.call("Map", &varvev1.TrafficMapRequest{Seconds: 10}, &lines)
		var found []string
		// A service without backends refuses a connection without a drop. The web UI has a card for it.
		for _, s := range lines.EmptyServices {
			got := causesOf(w.whyByUI(&varvev1.WhyRequest{From: "reserved:host", To: "service:" + s.Name, Port: s.Port}))
			if len(got) == 1 && slices.Contains(causes, got[0]) {
				return nil
			}
			found = append(found, fmt.Sprint(s.Name, ": ", got))
		}
		for _, l := range lines.Lines {
			from, to := lines.Parties[l.From].Name, lines.Parties[l.To].Name
			if from != "default/client" || l.Refused == 0 {
				continue
			}
			var e varvev1.ExplainTrafficResponse
			w.call("Explain", &varvev1.ExplainTrafficRequest{From: from, To: to, Port: l.Port, Seconds: 60}, &e)
			got := causesOf(e.Why)
			ofQuery := strings.HasPrefix(l.Port, "53/") && len(got) == 1 && slices.Contains(causes, got[0])
			rightCauses := slices.Equal(got, causes) || ofQuery
			if e.Ended == nil && rightCauses && e.Why.Flip.Event.Revision == got[0] {
				return nil
			}
			found = append(found, fmt.Sprint(to, " ", l.Port, ": ", e.Problem, e.Why.GetDiagnosis()))
		}
		return fmt.Errorf("the client gets %w; want the causes %v: %q", refusal, causes, found)
	})
}

func (w *sharedCluster) call(method string, req, into proto.Message) {
	w.Helper()
	body, err := protojson.Marshal(req)
	w.Must(err)
	w.Must(protojson.Unmarshal(w.browse(http.MethodPost, "http://"+w.page.Host+"/api/varve.v1.TrafficService/"+method, body), into))
}

func TestAHarmlessChangeReplaysCleanly(t *testing.T) {
	t.Parallel()
	w, since := newSharedCluster(t), time.Now()
	r := rand.New(rand.NewPCG(testseed.Get(t), 2))
	for _, p := range w.paths() {
		testwait.Until(w, p.name, p.try)
	}
	for _, c := range allHarmless(r) {
		if c.group != policies {
			continue
		}
		var replay varvev1.AuditReplayResponse
		code := 0
		testwait.Until(w, "flows in the record", func(context.Context) error {
			code = w.ask(&replay, c.manifest, "--socket", w.n1.Socket(), "audit", "replay", "-", "--since", since.Format(time.RFC3339Nano))
			if replay.Flows < 3 {
				return fmt.Errorf("%d flows", replay.Flows)
			}
			return nil
		})
		if code != 0 {
			t.Errorf("%s: exit code %d: %v", c.manifest, code, &replay)
		}
	}
}
