package hubble

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/policy"
)

// counted is a started part, in a cluster whose only pod is default/web-0.
type counted struct {
	*Metrics
	registry *prometheus.Registry
}

func start(t *testing.T, settings ...string) counted {
	t.Helper()
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"))
	w.Node("n1", testevent.Endpoint("n1", "web-0", 1))
	c := counted{registry: prometheus.NewPedanticRegistry()}
	c.Metrics = NewMetrics(MetricsConfig{Metrics: settings, Registry: c.registry, View: state.View,
		Flows: func(func(*flows.ExplainedEvent, flows.Flow)) {}})
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

// see counts a flow to the world.
func (c counted) see(from string, v flows.Verdict, r flows.Request) {
	c.count(&flows.ExplainedEvent{View: c.cfg.View(), Request: &flows.ExplainRequest{Addresses: 2}}, flows.Flow{Count: 1, Key: flows.Key{
		SrcName: from, Dst: netip.MustParseAddr("192.0.2.1"), DstIdentity: abi.IdentityWorld, Protocol: policy.ProtoTCP,
		Direction: abi.Egress, Verdict: v, Reason: abi.PolicyDefaultDeny, Request: r,
	}})
}

// lines returns the series that are not 0, without their empty labels.
func (c counted) lines(t *testing.T) (lines []string) {
	t.Helper()
	families, err := c.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.Metric {
			line := family.GetName()
			for _, l := range m.Label {
				if l.GetValue() != "" {
					line += " " + l.GetName() + "=" + l.GetValue()
				}
			}
			if n := m.Counter.GetValue() + float64(m.Histogram.GetSampleCount()); n > 0 {
				lines = append(lines, fmt.Sprint(line, ": ", n))
			}
		}
	}
	return lines
}

func TestLabels(t *testing.T) {
	t.Parallel()
	c := start(t, "drop:sourceEgressContext=pod;sourceContext=namespace;destinationContext=workload|dns|reserved-identity flow",
		"dns:query;ignoreAAAA;labelsContext=source_workload,destination_workload",
		"httpV2:labelsContext=source_namespace,traffic_direction,destination_ip")
	c.see("default/web-0", flows.Dropped, flows.Request{})
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "http/2", Method: "GET", Status: 200})
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "dns", Host: "a.example", QueryType: 1})
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "dns", Host: "a.example", QueryType: 28})
	c.see("default/web-0", flows.Dropped, flows.Request{Protocol: "dns", Host: "b\xff", QueryType: 1, RCode: 5})
	want := []string{
		"hubble_dns_queries_total ips_returned=0 qtypes=A query=a.example. source_workload=web: 1",
		"hubble_dns_queries_total ips_returned=0 qtypes=A query=b?. rcode=Policy denied source_workload=web: 1",
		"hubble_dns_responses_total destination_workload=web ips_returned=2 qtypes=A query=a.example. rcode=No Error: 1",
		"hubble_drop_total destination=reserved:world protocol=DNS reason=POLICY_DENIED source=default/web-0: 1",
		"hubble_drop_total destination=reserved:world protocol=TCP reason=POLICY_DENIED source=default/web-0: 1",
		"hubble_flows_processed_total protocol=DNS subtype=DNS type=L7 verdict=DROPPED: 1",
		"hubble_flows_processed_total protocol=DNS subtype=DNS type=L7 verdict=FORWARDED: 2",
		"hubble_flows_processed_total protocol=HTTP subtype=HTTP type=L7 verdict=FORWARDED: 1",
		"hubble_flows_processed_total protocol=TCP type=Drop verdict=DROPPED: 1",
		"hubble_http_request_duration_seconds destination_ip=192.0.2.1 method=GET " +
			"reporter=client source_namespace=default traffic_direction=egress: 1",
		"hubble_http_requests_total destination_ip=192.0.2.1 method=GET protocol=HTTP/2 " +
			"reporter=client source_namespace=default status=200 traffic_direction=egress: 1",
	}
	got := c.lines(t)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestRequestsAndResponses(t *testing.T) {
	t.Parallel()
	c := start(t, "http:sourceContext=pod|ip")
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "http/2", Method: "GET", Status: 200})
	c.see("default/web-0", flows.Dropped, flows.Request{Protocol: "http/2", Method: "GET", Status: 403})
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "http/2", Method: strings.Repeat("X", 1000)})
	c.see("default/web-0", flows.Forwarded, flows.Request{Protocol: "tls"})
	if diff := cmp.Diff([]string{
		"hubble_http_request_duration_seconds method=GET reporter=client source=192.0.2.1: 1",
		"hubble_http_requests_total method=GET protocol=HTTP/2 reporter=client source=default/web-0: 2",
		"hubble_http_requests_total method=" + strings.Repeat("X", 32) + " protocol=HTTP/2 reporter=client source=default/web-0: 1",
		"hubble_http_responses_total method=GET protocol=HTTP/2 reporter=client source=192.0.2.1 status=200: 1",
		"hubble_http_responses_total method=GET protocol=HTTP/2 reporter=client source=192.0.2.1 status=403: 1",
	}, c.lines(t)); diff != "" {
		t.Error(diff)
	}
}

// A series ends with what its labels stand for: that of a workload outlives one of its pods.
func TestSeriesOfDeletedWorkloadsEnd(t *testing.T) {
	t.Parallel()
	c := start(t, "drop:sourceContext=workload", "flow:sourceContext=pod")
	for _, pod := range []string{"default/web-1", "default/job-0"} {
		c.see(pod, flows.Dropped, flows.Request{})
	}
	if c.sweep(); len(c.lines(t)) != 4 {
		t.Errorf("no scrape could see the last values: %q", c.lines(t))
	}
	c.sweep()
	if diff := cmp.Diff([]string{"hubble_drop_total protocol=TCP reason=POLICY_DENIED source=default/web: 1"}, c.lines(t)); diff != "" {
		t.Error(diff)
	}
}

func TestSeriesAreLimited(t *testing.T) {
	t.Parallel()
	c := start(t, "dns:query")
	ask := func(name string) {
		c.see("default/web-0", flows.Dropped, flows.Request{Protocol: "dns", Host: name, QueryType: 1})
	}
	for i := range maxCounters + 7 {
		ask(fmt.Sprint("n", i))
	}
	got := c.lines(t)
	for _, want := range []string{
		"hubble_dns_queries_total ips_returned=_overflow qtypes=_overflow query=_overflow rcode=_overflow: 7",
		"varve_flow_metrics_overflow_total metric=hubble_dns_queries_total: 7",
	} {
		if len(got) != maxCounters+2 || !slices.Contains(got, want) {
			t.Errorf("%d series; want %d, with %s", len(got), maxCounters+2, want)
		}
	}
	for range staleSweeps + 1 {
		ask("n0")
		c.sweep()
	}
	if ask("new"); len(c.lines(t)) != 4 {
		t.Errorf("stale series have made no room: %d series", len(c.lines(t)))
	}
}

// The agent and the chart accept the same settings, and the agent names the remedy.
func TestSettings(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../deploy/helm/varve/values.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	type schema struct {
		Properties map[string]schema
		Items      struct{ Pattern string }
	}
	var values schema
	if err := yaml.Unmarshal(text, &values); err != nil {
		t.Fatal(err)
	}
	chart := regexp.MustCompile(values.Properties["hubble"].Properties["metrics"].Properties["enabled"].Items.Pattern)
	remedies := map[string]string{
		"dns:query;ignoreAAAA": "", "flow:labelsContext=" + strings.Join(labelNames(), ","): "",
		"tcp:sourceContext=pod": "", "icmp": "", "port-distribution": "", "kafka": "give some of drop,",
		"drop,flow": "separated by spaces", "httpV2:exemplars=true": "leave it out",
		"drop:query": "leave it out", "drop:labelsContext=source_workload_kind": "source_workload,",
		"drop:sourceContext=": "give some of", "dns dns": "twice",
		"http:sourceContext=pod": "", "policy:labelsContext=source_pod": "", "flows-to-world:any-drop;port;syn-only;sourceContext=pod": "",
		"http httpV2": "give only one", "policy:port": "leave it out", "flows-to-world:query": "leave it out",
	}
	for name := range identifiers {
		remedies["drop:destinationIngressContext=pod|"+name] = ""
	}
	for setting, remedy := range remedies {
		_, err := ParseMetrics([]string{setting})
		if (err == nil) != (remedy == "") || (err != nil && !strings.Contains(err.Error(), remedy)) {
			t.Errorf("%s: %v; want %q", setting, err, remedy)
		}
		if chart.MatchString(setting) != (remedy == "") {
			t.Errorf("%s: the chart does not agree with the agent", setting)
		}
	}
}
