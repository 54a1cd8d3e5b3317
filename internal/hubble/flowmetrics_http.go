package hubble

import (
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
)

// maxMethodBytes limits the label "method", which a client chooses.
const maxMethodBytes = 32

// requestLabels are the values of the labels that describe a request.
type requestLabels struct {
	method, protocol, status, reporter string
}

func labelsOfRequest(f *flows.Flow) requestLabels {
	r := &f.Request
	labels := requestLabels{
		method:   printable(r.Method[:min(len(r.Method), maxMethodBytes)]),
		protocol: strings.ToUpper(r.Protocol),
		status:   strconv.Itoa(int(r.Status)),
		reporter: "server",
	}
	if f.Direction == abi.Egress {
		labels.reporter = "client"
	}
	return labels
}

// countRequest counts a flow of one request for httpV2.
func (m *Metrics) countRequest(labels labelValues, f *flows.Flow) {
	r := labelsOfRequest(f)
	m.requests.add(labels.with(r.method, r.protocol, r.status, r.reporter), 1, 1)
	m.observeLatency(labels, r, f)
}

// countExchange counts it for http, which has a response as a flow from the server.
func (m *Metrics) countExchange(o *options, ends [2]end, f *flows.Flow) {
	r := labelsOfRequest(f)
	m.requests.add(o.values(ends, f.Direction).with(r.method, r.protocol, r.reporter), 1, 1)
	if f.Request.Status == 0 {
		return
	}
	back := o.values([2]end{ends[1], ends[0]}, f.Direction)
	m.httpResponses.add(back.with(r.method, r.protocol, r.status, r.reporter), 1, 1)
	m.observeLatency(back, r, f)
}

func (m *Metrics) observeLatency(labels labelValues, r requestLabels, f *flows.Flow) {
	if f.Verdict != flows.Dropped {
		m.durations.add(labels.with(r.method, r.reporter), time.Duration(f.LatencyNS).Seconds(), 1)
	}
}
