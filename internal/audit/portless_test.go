package audit

import (
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

func (m *memory) enableOtherProtocols() log.Revision {
	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{OtherProtocols: true}}
	event := &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}
	return m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", event))
}

const allEgress = "egress: [{toEntities: [all]}]"

func TestWhyOfAProtocolWithoutPorts(t *testing.T) {
	t.Parallel()
	const gre = "shop/client shop/server gre"
	m := tunnelled(t, true)
	expectAnswer(t, m, dialled(t, gre), verdict.ResultProtocol, "")
	expectFlip(t, m, gre, verdict.ResultAllowed, m.enableOtherProtocols())
	for question, want := range map[string]verdict.Result{
		"shop/client shop/server 253/ip": verdict.ResultAllowed,
		"shop/client node:one vrrp":      verdict.ResultAllowed,
		"shop/client node:one ipip":      verdict.ResultProtocol,
		"node:one shop/client ipip":      verdict.ResultAllowed,
		"shop/client node:two vrrp":      verdict.ResultProtocol,
		"shop/client 224.0.0.18 vrrp":    verdict.ResultProtocol,
		"shop/client 239.1.1.1 5353/udp": verdict.ResultProtocol,
		"node:two shop/client esp":       verdict.ResultProtocol,
	} {
		expectAnswer(t, m, dialled(t, question), want, "")
	}
	expectAnswer(t, m, dialled(t, "shop/client 203.0.113.9 gre"), verdict.ResultAllowed, "--enable-bpf-masquerade")
	// The policy is only about the other direction.
	expectFlip(t, m, gre, verdict.ResultPolicy, m.apply(podPolicy("server", "server", allEgress)))
}

func TestReplayOfAProtocolWithoutPorts(t *testing.T) {
	t.Parallel()
	m := tunnelled(t, true)
	f := m.flow(m.enableOtherProtocols(), clientAddr, serverAddr, 0, true)
	f.Protocol = 47
	for manifest, want := range map[string]string{
		podPolicy("server", "server", allEgress):                          "0 denied",
		podPolicy("client", "client", allEgress):                          "0 denied",
		podPolicy("client", "client", "ingress: [{fromEntities: [all]}]"): "0 denied",
		podPolicy("other", "other", allEgress):                            "",
	} {
		if got := findings(t, m, testRecordOf(f), manifest); got != want {
			t.Errorf("%s: the replay finds %q, want %q", manifest, got, want)
		}
	}

	f = m.flow(m.apply(podPolicy("client", "client", allEgress)), clientAddr, serverAddr, 0, false)
	f.Protocol, f.Verdict, f.Reason = 47, flows.Dropped, abi.PortlessPolicy
	if got := findings(t, m, testRecordOf(f), podPolicy("client", "other", allEgress)); got != "0 allowed" {
		t.Errorf("without a policy for the client, the replay finds %q", got)
	}
}
