package cli

import (
	"slices"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

func TestStatusOfATeamClaimsNoHealth(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	f.on(v1c.AgentServiceStatusProcedure, &varvev1.StatusResponse{Limit: &varvev1.ReaderLimit{Namespaces: []string{"a", "b"}}})
	says(t, finding.ExitUndecided, "a, b", "", "status", "--socket", f.socket)
}

func TestNamespacesNeverMakeAWiderCertificate(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	create := []string{"certificate", "create", "team", "-o", "-", "--socket", f.socket}
	for _, flags := range [][]string{
		{"--namespaces", ""}, {"--namespaces", "a", "--role", "admin"}, {"--namespaces", "a", "--policies-in", "a"},
	} {
		says(t, exit.Usage, "--namespaces makes a reader's certificate", "", slices.Concat(create, flags)...)
	}
	f.fail(v1c.CertificateServiceCreateProcedure, connect.CodeFailedPrecondition, "no vote")
	says(t, exit.No, "no vote", "", append(create, "--namespaces", "a,b")...)
	req := last[*varvev1.CreateCertificateRequest](t, f)
	if req.Role != eventpb.Role_ROLE_READER || !slices.Equal(req.Scope.GetReadNamespaces(), []string{"a", "b"}) {
		t.Errorf("it has asked for %v", req)
	}
}
