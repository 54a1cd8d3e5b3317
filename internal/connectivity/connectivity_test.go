//go:build linux

package connectivity

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/internal/testkit/testleak"
)

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

// trial is a test in a fake cluster, with all that it has reported.
type trial struct {
	Test
	*fakeCluster
	tested []string
	lines  map[string]string // "STATE MESSAGE DETAILS", by check
}

func newTrial(nodes int) *trial {
	x := &trial{fakeCluster: newFakeCluster(nodes), lines: map[string]string{}}
	x.Test = Test{
		Cluster:         x.fakeCluster,
		Home:            "kube-system",
		NamespacePrefix: "varve-test",
		ConnectTimeout:  time.Second,
		Timeout:         time.Minute,
		ProbeHere:       x.probeHere,
		Began:           func(_ string, nodes []string) { x.tested = nodes },
		Warn:            func(text string) { x.lines["warning"] = text },
		Report: func(r Result) {
			x.lines[r.Name] = strings.Join(append([]string{string(r.State), r.Message}, r.Details...), " ")
		},
	}
	return x
}

func (x *trial) only(t *testing.T, expressions ...string) {
	var err error
	x.Filter, err = ParseFilter(expressions)
	if err != nil {
		t.Fatal(err)
	}
}

// wantLines wants "STATE TEXT" for the checks whose names contain a key, and ok for all others. The longest key counts.
func (x *trial) wantLines(t *testing.T, want map[string]string) {
	t.Helper()
	keys := slices.SortedFunc(maps.Keys(want), func(a, b string) int { return len(b) - len(a) })
	unused := maps.Clone(want)
	for name, line := range x.lines {
		state, text := "ok", ""
		i := slices.IndexFunc(keys, func(key string) bool { return strings.Contains(name, key) })
		if i >= 0 {
			state, text, _ = strings.Cut(want[keys[i]], " ")
			delete(unused, keys[i])
		}
		if !strings.HasPrefix(line, state+" ") || !strings.Contains(line, text) {
			t.Errorf("%s: %s\nwant %s with %q", name, line, state, text)
		}
	}
	if len(unused) > 0 {
		t.Errorf("no line has %v", unused)
	}
}

// losesForwardedIPv4 is what a masquerading rule on n1 does to an ipBlock.
func losesForwardedIPv4(p packet) bool {
	return p.guarded && p.to == "server-b" && strings.HasPrefix(p.To, "203.0.113.1:")
}

func TestEachFaultHasItsLine(t *testing.T) {
	type lines = map[string]string
	for _, c := range []struct {
		name  string
		stage func(*trial)
		count int // of the lines, if not all 23
		want  lines
	}{
		{name: "healthy", stage: func(*trial) {}, want: lines{"outside": "ok the API server at 198.51.100.1:6443"}},
		{
			name: "an egress rule misses its Service",
			stage: func(x *trial) {
				x.loses = func(p packet) bool { return p.guarded && strings.HasPrefix(p.To, "10.96.") }
			},
			want: lines{
				"policy-allow-service": "failed --port 80/tcp varve-n1 knows 2 policies",
				"policy-allow-dns":     "failed --to 10.96.0.10 --port 53/udp",
			},
		},
		{
			name:  "nodes are cut off",
			stage: func(x *trial) { x.loses = packet.crosses },
			want: lines{
				"/between-nodes":                "skipped fails also without a policy",
				"external-client/between-nodes": "ok",
				"pod-to-pod/between-nodes":      "failed client-a on n1 -> server-b on n2 at 10.244.0.5:8080/tcp",
				"cluster-ip/between-nodes":      "failed varve-n1 knows 0 policies",
				"node-port/between-nodes":       "failed (4 of 4 fail)",
			},
		},
		{
			name:  "a rule masquerades external clients",
			stage: func(x *trial) { x.loses = losesForwardedIPv4 },
			want:  lines{"policy-external-client/between-nodes": "failed --from 198.51.100.7 --to 203.0.113.1"},
		},
		{
			name: "kube-proxy masquerades them",
			stage: func(x *trial) {
				x.loses = losesForwardedIPv4
				x.agents[0].Spec.Containers[0].Args = []string{"--kube-proxy-replacement=true", "--kube-proxy-replacement=false"}
			},
			want: lines{"policy-external-client/between-nodes": "ok (2 probes); kube-proxy on n1"},
		},
		{
			name:  "a chained CNI masquerades them",
			stage: func(x *trial) { x.loses, x.adopted = losesForwardedIPv4, true },
			want:  lines{"policy-external-client/between-nodes": "n/a chained CNI"},
		},
		{
			name:  "policies are not enforced",
			stage: func(x *trial) { x.leaks = func(packet) bool { return true } },
			want:  lines{"policy-deny": "failed passes=true", "policy-": "skipped no denial has shown"},
		},
		{
			name: "a denied pod is open at its Service",
			stage: func(x *trial) {
				x.leaks = func(p packet) bool { return p.from == "client-b" && strings.HasPrefix(p.To, "[fd00:96:") }
			},
			want: lines{"policy-deny-egress": "failed (2 of 16 fail)"},
		},
		{
			name: "only allowed connections are asked for, and nothing is enforced",
			stage: func(x *trial) {
				x.only(t, "policy-allow/")
				x.leaks = func(packet) bool { return true }
			},
			count: 3,
			want:  lines{"policy-allow/": "skipped no denial has shown"},
		},
		{
			name:  "a node has not moved yet",
			stage: func(x *trial) { x.agents = x.agents[:1] },
			want:  lines{"policy-": "skipped node n2 has no agent"},
		},
		{
			name:  "another CNI alone",
			stage: func(x *trial) { x.agents, x.template, x.Image = nil, nil, "varve:2" },
			want:  lines{"policy-": "skipped has no agent", "agents": "skipped has no agent", "pods": "ok varve:2"},
		},
		{
			name:  "a check of the agents fails",
			stage: func(x *trial) { x.status = `{"checks": [{"name": "leftovers", "message": "remove the chain"}]}` },
			want:  lines{"agents": "failed n1: leftovers: remove the chain n2: leftovers"},
		},
		{name: "one node", stage: func(x *trial) { x.nodes = x.nodes[:1] }, want: lines{"/between-nodes": "skipped only one node"}},
		{name: "one node on purpose", stage: func(x *trial) { x.SingleNode = true }, count: 14},
		{name: "no DNS", stage: func(x *trial) { x.services = nil }, want: lines{"dns": "skipped no Service kube-dns"}},
		{
			name:  "this machine reaches no node",
			stage: func(x *trial) { x.loses = func(p packet) bool { return p.from == "" } },
			want:  lines{"external-client": "skipped neither a NodePort nor the kubelet"},
		},
		{
			name:  "it has no IPv6",
			stage: func(x *trial) { x.loses = func(p packet) bool { return p.from == "" && strings.HasPrefix(p.To, "[") } },
			want:  lines{"external-client": "ok does not reach n"},
		},
		{
			name:  "it reaches the nodes, but no NodePort",
			stage: func(x *trial) { x.loses = func(p packet) bool { return p.from == "" && p.Kind == TCP } },
			want:  lines{"external-client": "failed this machine -> server", "policy-external-client": "skipped is not known"},
		},
		{
			name:  "it is a pod",
			stage: func(x *trial) { x.seenAs = "10.244.9.9" },
			want:  lines{"external-client": "skipped which is a pod or a node"},
		},
		{
			name:  "it is a node",
			stage: func(x *trial) { x.nodes[0].Status.Addresses[0].Address = "127.0.0.1" },
			want:  lines{"external-client": "skipped this machine is the node n1"},
		},
		{
			name: "exec is refused",
			stage: func(x *trial) {
				x.only(t, "pod-to-pod", "deny")
				x.before = refusing("exec ")
			},
			count: 7,
			want:  lines{"/": "skipped refused"},
		},
		{
			name:  "pods do not start",
			stage: func(x *trial) { x.podStatus = &corev1.PodStatus{Phase: corev1.PodPending} },
			count: 2,
			want:  lines{"pods": "failed client-a on n1: FailedCreatePodSandBox: no address server-a on n1: Pending"},
		},
		{
			name: "the image is too old",
			stage: func(x *trial) {
				ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 2}}
				x.podStatus = &corev1.PodStatus{Phase: corev1.PodFailed, ContainerStatuses: []corev1.ContainerStatus{{State: ended}}}
			},
			count: 2,
			want:  lines{"pods": "failed give --image"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newTrial(2)
				c.stage(x)
				if err := x.Run(t.Context()); err != nil || x.namespace != nil {
					t.Fatalf("error %v, and the namespace %v is left", err, x.namespace)
				}
				x.wantLines(t, c.want)
				if c.count == 0 {
					c.count = 23
				}
				if len(x.lines) != c.count {
					t.Errorf("%d lines, want %d", len(x.lines), c.count)
				}
			})
		})
	}
}

var errRefused = errors.New("refused")

func refusing(prefix string) func(string) error {
	return func(request string) error {
		if strings.HasPrefix(request, prefix) {
			return errRefused
		}
		return nil
	}
}

// At each request in turn, the user interrupts the test, or the API server refuses.
func TestNothingIsLeftAfterAnyStep(t *testing.T) {
	for _, interrupts := range []bool{true, false} {
		for step, ended := 1, false; !ended; step++ {
			synctest.Test(t, func(t *testing.T) {
				x := newTrial(1)
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				left := step
				x.before = func(string) error {
					left--
					switch {
					case left == 0 && interrupts:
						interrupt()
					case left == 0:
						return errRefused
					}
					return nil
				}
				err := x.Run(ctx)
				ended = left > 0
				told := !interrupts && err != nil && strings.Contains(err.Error(), "kubectl delete namespace varve-test-")
				if x.namespace != nil && !told {
					t.Errorf("request %d, interrupted: %t: the namespace is left; error %v", step, interrupts, err)
				}
			})
		}
	}
}

func TestAStuckPodEndsTheTestWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrial(1)
		x.Timeout, x.podStatus = time.Hour, &corev1.PodStatus{Phase: corev1.PodPending}
		began := time.Now()
		if err := x.Run(t.Context()); err != nil || time.Since(began) > time.Minute {
			t.Errorf("error %v after %s", err, time.Since(began))
		}
		x.wantLines(t, map[string]string{"pods": "failed no address"})
	})
}

func TestAForeignNamespaceStays(t *testing.T) {
	x := newTrial(2)
	x.namespace = &corev1.Namespace{}
	x.before = refusing("POST /api/v1/namespaces")
	if err := x.Run(t.Context()); !errors.Is(err, errRefused) || x.namespace == nil {
		t.Errorf("error %v, namespace %v", err, x.namespace)
	}
}

func TestChoiceOfNodes(t *testing.T) {
	for want, stage := range map[string]func(*trial){
		"n1 n2":          func(*trial) {},
		"n1 n3":          func(x *trial) { x.nodes[1].Status.Conditions = nil },
		"n2 n3":          func(x *trial) { x.NodeSelector = "pool=blue" },
		"n3 n2":          func(x *trial) { x.agents, x.nodes[1].Spec.Taints = x.agents[1:], []corev1.Taint{{Key: "gpu"}} },
		"n3 n1":          func(x *trial) { x.Nodes = []string{"n3", "n1"} },
		"--nodes: n9":    func(x *trial) { x.Nodes = []string{"n9"} },
		"--nodes: n1":    func(x *trial) { x.Nodes, x.nodes[0].Status.NodeInfo.OperatingSystem = []string{"n1"}, "windows" },
		"no DaemonSet v": func(x *trial) { x.template = nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			x := newTrial(3)
			x.only(t, "agents")
			stage(x)
			err := x.Run(t.Context())
			got := strings.Join(x.tested, " ")
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, want) {
				t.Errorf("%s, want %s", got, want)
			}
		})
	}
}

func TestPodsPullAsTheAgentsDo(t *testing.T) {
	x := newTrial(1)
	x.only(t, "agents")
	x.template.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull"}, {Name: "gone"}}
	if err := x.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	spec := x.pods[0].Spec
	container := spec.Containers[0]
	if container.Image != "registry.test/varve:1" || container.ImagePullPolicy != corev1.PullAlways || len(spec.ImagePullSecrets) != 2 {
		t.Errorf("%+v", spec)
	}
	want := []string{`{"metadata":{"name":"pull"},"stringData":{"a":"b"}}`}
	if !slices.Equal(x.made["secrets"], want) || !strings.Contains(x.lines["warning"], "kube-system/gone") {
		t.Errorf("secrets %v, warning %q", x.made["secrets"], x.lines["warning"])
	}
}
