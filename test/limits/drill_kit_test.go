package limits

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// No step of the drill may take longer, or let the agent grow larger.
const (
	maxStepTime = 90 * time.Second
	maxAgentMiB = 1024
)

// drill is a real agent with the endpoints client and server.
type drill struct {
	*testcluster.Kit
	m      *testcluster.Machine
	maxMiB int
}

func newDrill(t *testing.T) drill {
	t.Helper()
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine
	d := drill{k, k.AddMachine(node), maxAgentMiB}
	k.Start(d.m, "--dns-proxy=off", "--bpf-lb-sock=false")
	k.ConnectByAPI(d.m, "client", map[string]string{"app": "client"})
	k.ConnectByAPI(d.m, "server", map[string]string{"app": "server"})
	return d
}

// bounded takes a step, checks its time and the agent's peak memory, and returns the step's error.
func (d drill) bounded(name string, step func(context.Context) error) error {
	d.Helper()
	return d.Bounded(d.m, testcluster.Bounds{Time: maxStepTime, AgentMiB: d.maxMiB}, name, step)
}

// peakMiB returns the agent's highest use of memory since its start, or since the last step began.
func (d drill) peakMiB() int {
	d.Helper()
	return d.PeakMiB(d.m.Agent.PID())
}

func (d drill) wantAccepted(name string, step func(context.Context) error) {
	d.Helper()
	if err := d.bounded(name, step); err != nil {
		d.Errorf("%s: %.600v", name, err)
	}
}

// wantError takes a step that must fail, with an error that matches a pattern.
func (d drill) wantError(name, pattern string, step func(context.Context) error) {
	d.Helper()
	err := d.bounded(name, step)
	if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
		d.Errorf("%s: %.600v; want an error with %q", name, err, pattern)
	}
}

// wantRefused is wantError for a change, of which the log must record nothing.
func (d drill) wantRefused(name, pattern string, step func(context.Context) error) {
	d.Helper()
	before := d.declared()
	d.wantError(name, pattern, step)
	if d.declared() != before {
		d.Errorf("%s has changed the state", name)
	}
}

func (d drill) declared() string {
	return d.Varve(d.m, "policy", "list") + d.Varve(d.m, "service", "list")
}

func (d drill) revision() string {
	d.Helper()
	status, err := d.m.Status(d.Context())
	d.Must(err)
	return fmt.Sprint(status.GetRevision())
}

// command returns a step that runs varve. Its error has only the output.
func (d drill) command(line string, more ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		out, err := d.m.Varve(ctx, append(strings.Fields(line), more...)...)
		if err != nil {
			return errors.New(out)
		}
		return nil
	}
}

// post returns a step that sends one body to the API. A rejected event is an error.
func (d drill) post(call, contentType string, body []byte, headers ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", d.m.Socket())
		}}
		defer transport.CloseIdleConnections()
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://varve/varve.v1."+call, bytes.NewReader(body))
		d.Must(err)
		req.Header.Set("Content-Type", contentType)
		for i := 0; i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		answer, err := io.ReadAll(resp.Body)
		refused := bytes.Contains(answer, []byte("OUTCOME_REJECTED")) || bytes.Contains(answer, []byte(`{"error"`))
		if resp.StatusCode != http.StatusOK || refused {
			return errors.New(string(answer))
		}
		return err
	}
}

type object = map[string]any

func (d drill) postJSON(call string, request object) func(context.Context) error {
	body, err := json.Marshal(request)
	d.Must(err)
	return d.post(call, "application/json", body)
}

// way is an interface through which a manifest gets into the log.
type way struct {
	name string
	step func(context.Context) error
}

// ways returns all interfaces for a manifest. group is "policy" or "service".
func (d drill) ways(group, manifest string) []way {
	path := d.File("drill.yaml", manifest)
	all := []way{
		{"varve " + group + " apply", d.command(group+" apply -f", path)},
		{"varve apply", d.command("apply", path)},
		{"ObjectService in JSON", d.postJSON("ObjectService/Apply", object{"files": []object{{"name": "f", "text": manifest}}})},
	}
	if group == "service" {
		return append(all, way{"ServiceService in JSON", d.postJSON("ServiceService/Apply", object{"manifest": manifest})})
	}
	var events []object
	for document := range strings.SplitSeq(strings.TrimPrefix(manifest, "--- "), "--- ") {
		events = append(events, object{"policySet": object{"manifest": document}})
	}
	return append(all, way{"PolicyService in JSON", d.postJSON("PolicyService/Apply", object{"manifest": manifest})},
		way{"an append in JSON", d.postJSON("LogService/Append", object{"events": events})})
}

// printed returns a step that runs varve, and whose error is the output on one line, whatever the exit code is.
func (d drill) printed(line string) func(context.Context) error {
	return func(ctx context.Context) error {
		out, _ := d.m.Varve(ctx, strings.Fields(line)...) // the output says more
		return errors.New(strings.Join(strings.Fields(out), " "))
	}
}
