package audit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/policy"
)

// NewServer returns HandlerFor of a new server. An external test file sets it, because the server imports this package.
var NewServer func(*flows.Store, feature.APIConfig) func(func() (access.Actor, error)) http.Handler

// kit is a Reporter with a real log, flow record and API.
type kit struct {
	*testing.T
	*DropReporter
	log      *raftlog.Log
	record   *flows.Store
	began    time.Time
	pods     byte
	calls    int // of the API
	warnings []orchestrator.PodWarning
	refusal  error // of WarnPod
}

func newKit(t *testing.T) *kit {
	logger := slog.New(slog.DiscardHandler)
	k := &kit{T: t, began: time.Now()}
	k.log, _ = testlog.Open(t)
	var err error
	k.record, err = flows.Open(flows.Config{Dir: t.TempDir(), Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	stopped := make(chan struct{})
	go func() { defer close(stopped); k.record.Run(t.Context()) }()
	t.Cleanup(func() { <-stopped; k.record.Close() })
	handlerFor := NewServer(k.record, feature.APIConfig{
		Cluster: testlog.Cluster, Node: recorded.Node, Log: k.log, Logger: logger,
		Past: past.New(past.Config{Log: k.log, Cluster: testlog.Cluster, Checkpoints: k.log.History()}),
	})
	k.DropReporter = NewDropReporter(DropReporterConfig{Pods: k, View: k.log.View, Leads: func() bool { return true }, Logger: logger})
	k.api = func(limit *tenant.Limit) http.Handler {
		k.calls++
		return handlerFor(func() (access.Actor, error) { return access.Reader("test", limit), nil })
	}
	return k
}

func (k *kit) WarnPod(_ context.Context, w orchestrator.PodWarning) (int32, error) {
	k.warnings = append(k.warnings, w)
	return w.Count, k.refusal
}

func (k *kit) append(role eventpb.Role, actor string, events ...*eventpb.Event) {
	k.Helper()
	for _, e := range events {
		e.Actor = &eventpb.Actor{Role: role, Name: actor}
		e.Origin = &eventpb.Origin{Cluster: testlog.Cluster, Node: testlog.Node}
		e.Stream, _ = log.StreamOf(e) // Append refuses an empty one
	}
	results, err := k.log.Append(k.Context(), events...)
	if err != nil || slices.ContainsFunc(results, func(r log.Result) bool { return r.Outcome != log.OutcomeApplied }) {
		k.Fatal(results, err)
	}
}

func (k *kit) addPods(app string, names ...string) {
	k.Helper()
	var workloads, endpoints []*eventpb.Event
	for _, name := range names {
		k.pods++
		pod := fsm.ParseEndpointRef(name)
		ref := &eventpb.EndpointRef{Namespace: pod.Namespace, Name: pod.Name}
		labels := map[string]string{"app": app}
		set := &eventpb.WorkloadSet{Ref: ref, Uid: fmt.Sprint("uid-", k.pods), Labels: labels}
		workloads = append(workloads, &eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: set}})
		endpoints = append(endpoints, testevent.Endpoint(testlog.Node, pod.Name, k.pods, func(e *eventpb.EndpointCreated) {
			e.Ref, e.Labels, e.WorkloadUid = ref, labels, set.Uid
			e.Addresses = [][]byte{{10, 9, 0, k.pods}}
		}))
	}
	k.append(eventpb.Role_ROLE_ADMIN, "kubernetes/unknown", workloads...)
	k.append(eventpb.Role_ROLE_NODE, testlog.Actor, endpoints...)
}

func (k *kit) apply(user, namespace, name, spec string) {
	k.Helper()
	manifest := fmt.Sprintf("{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, "+
		"metadata: {namespace: %s, name: %s}, spec: {endpointSelector: {}, %s}}", namespace, name, spec)
	k.append(eventpb.Role_ROLE_ADMIN, "kubernetes/user:"+user, testevent.Policies(k, manifest)...)
}

// flow returns a flow of the present that a default deny has dropped at its server.
func (k *kit) flow(from, to string, number uint16) flows.Flow {
	view, now := k.log.View(), time.Now().UnixNano()
	address := func(pod string) netip.Addr {
		if e, ok := view.Endpoint(fsm.ParseEndpointRef(pod)); ok {
			return e.IPv4
		}
		return netip.MustParseAddr("198.51.100.7")
	}
	key := flows.Key{
		Src: address(from), Dst: address(to), SrcName: from, DstName: to, Protocol: policy.ProtoTCP, Port: number,
		Verdict: flows.Dropped, Reason: abi.PolicyDefaultDeny, Direction: abi.Ingress,
	}
	return flows.Flow{Key: key, FirstNS: now, LastNS: now, Count: 1, FirstRevision: view.Revision(), LastRevision: view.Revision()}
}

func (k *kit) see(all ...flows.Flow) {
	k.Helper()
	for _, f := range all {
		k.record.Observe(f, 0)
	}
	if err := k.record.PrepareStop(k.Context()); err != nil {
		k.Fatal(err)
	}
}

var timeInText = regexp.MustCompile(`\d{4}-\S+Z`)

// play makes a round, and returns the sorted texts of each pod.
func (k *kit) play() map[string][]string {
	k.Helper()
	k.warnings, k.calls = nil, 0
	k.note(k.round(k.Context(), k.began))
	if !errors.Is(k.last.err, k.refusal) {
		k.Fatal(k.last.err)
	}
	texts := map[string][]string{}
	for _, w := range k.warnings {
		pod := w.Pod.String()
		texts[pod] = append(texts[pod], timeInText.ReplaceAllString(w.Message+" "+w.Advice, "TIME"))
		slices.Sort(texts[pod])
	}
	return texts
}

func TestBothEndsLearnWhatTheirNamespaceMaySee(t *testing.T) {
	const marker = "zqzqz" // it can be the random end of a pod's name
	k := newKit(t)
	k.addPods("web", "a/web-0")
	k.addPods(marker, "b/db-"+marker)
	k.apply(marker, "b", "closed", "ingress: [{fromEndpoints: [{matchLabels: {app: "+marker+"}}]}]")
	k.addPods(marker, "c/api-"+marker)
	k.apply(marker, "c", "paths",
		"egress: [{toEntities: [all], toPorts: [{ports: [{port: '80', protocol: TCP}], rules: {http: [{path: /ok-"+marker+"}]}}]}]")
	request := k.flow("c/api-"+marker, "a/web-0", 80)
	request.Direction, request.Reason = abi.Egress, abi.PolicyDenied
	request.Request = flows.Request{Protocol: "http/1.1", Method: "GET", Path: "/" + marker, Host: "web", Query: flows.WithoutQuery}
	egress := k.flow("c/api-"+marker, "a/web-0", 81)
	egress.Direction = abi.Egress
	full := k.flow("a/web-0", "", 443)
	full.Direction, full.Reason = abi.Egress, abi.CTFull
	k.see(k.flow("a/web-0", "b/db-"+marker, 5433), k.flow("a/web-0", "b/db-"+marker, 5432), request, egress, full)

	got := k.play()
	const closed, isolated = "The ingress policy of ", " denies it: it is isolated by cnp/b/closed, and no rule allows the connection. "
	const see = " See: kubectl varve audit why "
	want := map[string][]string{
		"a/web-0": {
			"Dropped packets from c/api on 81/tcp since TIME. " +
				"The egress policy of c/api denies it: it is isolated by cnp/c/paths, and no rule allows the connection. " +
				"Cause: somebody changed policy c/paths (revision 9)." + see + "-n a --from c/api --to a/web-0 --port 81/tcp",
			"Dropped packets to b/db on 5432/tcp, 5433/tcp since TIME. " + closed + "b/db" + isolated +
				"Cause: somebody changed policy b/closed (revision 6)." + see + "-n a --from a/web-0 --to b/db --port 5432/tcp",
			"Dropped packets to world (198.51.100.7) on 443/tcp. " +
				"This is not caused by a policy. The packets were dropped for this reason: conntrack full." +
				see + "-n a --from a/web-0 --to 198.51.100.7 --port 443/tcp",
		},
		"b/db-" + marker: {
			"Dropped packets from a/web on 5432/tcp, 5433/tcp since TIME. " + closed + "b/db-zqzqz" + isolated +
				"Cause: kubernetes/user:zqzqz (authenticated) added policy b/closed (revision 6)." +
				see + "-n b --from a/web --to b/db-zqzqz --port 5432/tcp",
		},
	}
	for pod, texts := range want {
		if diff := cmp.Diff(texts, got[pod]); diff != "" {
			t.Errorf("%s: (-want +got)\n%s", pod, diff)
		}
	}
	text := fmt.Sprint(got["c/api-"+marker])
	if !strings.Contains(text, `Denied HTTP requests to a/web on 80/tcp since TIME. Example: "GET web/zqzqz".`) {
		t.Errorf("the client reads %s", text)
	}
	if text := fmt.Sprint(got["a/web-0"]); strings.Contains(text, marker) {
		t.Errorf("team A reads %s", text)
	}
}

func TestAScanHidesNoOtherDrop(t *testing.T) {
	k := newKit(t)
	var scanners []string
	for i := range 100 {
		scanners = append(scanners, fmt.Sprint("scan/nmap-", i))
	}
	k.addPods("nmap", scanners...)
	k.addPods("app", "a/web", "a/db", "a/front", "scan/web", "scan/db")
	worked := k.flow("scan/web", "scan/db", 8080)
	worked.Verdict, worked.Reason = flows.Forwarded, abi.Forwarded
	k.see(worked)
	k.apply("ann", "a", "closed", "ingress: [{}]")
	k.apply("bob", "scan", "closed", "ingress: [{}]")
	k.see(k.flow("a/web", "a/db", 5432), k.flow("scan/web", "scan/db", 8080), k.flow("", "a/front", 443))
	for holder, pod := range scanners {
		f := k.flow(pod, "a/db", 0)
		for number := range uint16(math.MaxUint16) {
			f.Port = number + 1
			k.record.Observe(f, holder)
		}
	}
	k.see()

	got := k.play()
	const sampleCalls = 4 + maxFloodCalls
	if len(k.warnings) > maxEvents || k.calls > sampleCalls+maxQuestions {
		t.Errorf("%d events and %d calls of the API", len(k.warnings), k.calls)
	}
	for pod, want := range map[string]string{
		"a/web": "to a/db on 5432/tcp", "a/db": "from scan/nmap on", "a/front": "from world", "scan/web": "Cause: kubernetes/user:bob",
	} {
		if text := fmt.Sprint(got[pod]); !strings.Contains(text, want) {
			t.Errorf("%s reads %s, want %q", pod, text, want)
		}
	}
	if text, err := k.Status(t.Context()); !strings.Contains(text, "too many drops") {
		t.Errorf("status %q, %v", text, err)
	}
}

func TestAFailedWriteIsReportedAndRepeated(t *testing.T) {
	k := newKit(t)
	k.addPods("web", "a/web")
	k.apply("ann", "a", "closed", "ingress: [{}]")
	k.see(k.flow("", "a/web", 80))
	k.refusal = errors.New("forbidden")
	k.play()
	if _, err := k.Status(t.Context()); !errors.Is(err, k.refusal) {
		t.Errorf("status: %v", err)
	}
	k.refusal = nil
	k.play()
	first := k.warnings[0]

	k.history = newHistory() // as after repeatAfter
	k.see(k.flow("", "a/web", 81))
	k.play()
	second := k.warnings[0]
	countsOn := first.Count == 1 && second.Count == 2
	if !countsOn || first.ID != second.ID || second.UID != "uid-1" {
		t.Errorf("%+v does not repeat %+v", second, first)
	}
}

func TestOnlyTheLeaderMakesRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leads atomic.Bool
		var rounds atomic.Int32
		r := NewDropReporter(DropReporterConfig{View: func() fsm.View { return fsm.View{} }, Leads: leads.Load,
			Logger: slog.New(slog.DiscardHandler)})
		go r.Run(t.Context(), func(*tenant.Limit) http.Handler {
			rounds.Add(1)
			return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		})
		time.Sleep(time.Hour + time.Second)
		leads.Store(true)
		time.Sleep(4 * interval)
		if _, err := r.Status(t.Context()); rounds.Load() != 4 || err == nil {
			t.Errorf("%d rounds and the status %v, want 4 and a failure", rounds.Load(), err)
		}
	})
}
