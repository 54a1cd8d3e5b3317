package cli

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/version"
)

// Deleting something that does not exist is an error for all kinds of objects, unless the user gives
// --ignore-not-found.
func TestDeleteNothing(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.EndpointServiceDeleteProcedure, &varvev1.DeleteEndpointResponse{})
	f.on(v1c.PolicyServiceListProcedure, &varvev1.ListPoliciesResponse{})
	f.on(v1c.NamespaceServiceListProcedure, &varvev1.ListNamespacesResponse{}) // it names the nodes that are behind
	f.fail(v1c.PolicyServiceDeleteProcedure, connect.CodeNotFound, "does not exist")
	for _, command := range []string{"endpoint delete web", "policy delete web", "policy delete cnp/default/web"} {
		got := varve(t, f, "", strings.Fields(command)...)
		if got.code != exit.No || got.stdout != "" || !strings.Contains(got.stderr, "does not exist") {
			t.Errorf("%s: %+v, want exit code %d and why", command, got, exit.No)
		}
		got = varve(t, f, "", strings.Fields(command+" --ignore-not-found")...)
		if got.code != exit.Yes || got.stderr != "" {
			t.Errorf("%s --ignore-not-found: %+v, want exit code 0", command, got)
		}
	}
	f.fail(v1c.NamespaceServiceListProcedure, connect.CodePermissionDenied, "you may not list namespaces")
	if got := varve(t, f, "", "policy", "delete", "web", "--ignore-not-found"); got.code != exit.Yes || got.stderr != "" {
		t.Errorf("without the right to list namespaces: %+v, want exit code 0", got)
	}
	// If one does not exist, the others are still deleted.
	f.on(v1c.PolicyServiceListProcedure, &varvev1.ListPoliciesResponse{Policies: []*varvev1.Policy{webPolicy()}})
	f.on(v1c.PolicyServiceDeleteProcedure, &varvev1.DeletePolicyResponse{Revision: 44})
	got := varve(t, f, "", "policy", "delete", "none", "web")
	if got.code != exit.No || got.stdout != "policy cnp/default/web deleted at revision 44\n" || !strings.Contains(got.stderr, "policy none does not exist") {
		t.Errorf("policy delete none web: %+v", got)
	}
}

func TestAddSaysWhatItDid(t *testing.T) {
	f := startFakeAgent(t)
	for want, resp := range map[string]*varvev1.AddEndpointResponse{
		"added": {Created: true}, "changed": {Changed: true}, "unchanged": {},
	} {
		resp.Endpoint = webEndpoint()
		f.on(v1c.EndpointServiceAddProcedure, resp)
		got := varve(t, f, "", "endpoint", "add", "web", "--netns", "web", "--port", "http=81")
		if !strings.HasPrefix(got.stdout, "endpoint default/web "+want+", ") {
			t.Errorf("%+v, want %q", got, want)
		}
	}
}

func TestDryRun(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.PolicyServiceApplyProcedure, &varvev1.ApplyPolicyResponse{Policies: []*varvev1.AppliedPolicy{{Ref: cnp("default", "web"), Action: varvev1.AppliedPolicy_CREATED}}})
	got := varve(t, f, "x", "policy", "apply", "--dry-run", "-")
	if got.code != exit.Yes || got.stdout != "policy cnp/default/web created (dry run)\n" || !last[*varvev1.ApplyPolicyRequest](t, f).DryRun {
		t.Errorf("%+v", got)
	}
}

// `status --wait` tries again until the agent is healthy, or the time is over.
func TestStatusWaits(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.AgentServiceStatusProcedure, badStatus())
	if got := varve(t, f, "", "status", "--wait=200ms"); got.code != exit.No || f.questions() < 2 {
		t.Errorf("%+v after %d questions, want exit code %d", got, f.questions(), exit.No)
	}
	f.fail(v1c.AgentServiceStatusProcedure, connect.CodeUnavailable, "starting")
	go func() {
		for f.questions() < 5 {
			time.Sleep(time.Millisecond)
		}
		f.on(v1c.AgentServiceStatusProcedure, goodStatus())
	}()
	if got := varve(t, f, "", "status", "--wait"); got.code != exit.Yes {
		t.Errorf("%+v, want exit code 0", got)
	}
}

func (f *fakeAgent) questions() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.asked)
}

func TestSelector(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.EndpointServiceListProcedure, &varvev1.ListEndpointsResponse{Endpoints: []*varvev1.Endpoint{webEndpoint(), brokenEndpoint()}})
	got := varve(t, f, "", "endpoint", "list", "-l", "app=web")
	if !strings.Contains(got.stdout, "web") || strings.Contains(got.stdout, "cart") {
		t.Errorf("endpoint list -l app=web: %+v", got)
	}
}

func TestVersionFlag(t *testing.T) {
	if got := varve(t, nil, "", "--version"); got.code != exit.Yes || got.stdout != "varve "+version.String()+"\n" {
		t.Errorf("%+v", got)
	}
}

// everyCommand calls a function for each command that is not hidden.
func everyCommand(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, c := range cmd.Commands() {
		if !c.Hidden {
			everyCommand(c, visit)
		}
	}
}

// TestHelp checks for backquotes in the help of flags. pflag would take the text between them for the type of
// the value.
func TestHelp(t *testing.T) {
	everyCommand(newApp(os.Stdin, io.Discard, io.Discard).root(), func(cmd *cobra.Command) {
		if cmd.Short == "" || !cmd.HasSubCommands() && cmd.Args == nil && cmd.ValidArgsFunction == nil && cmd.RunE == nil {
			t.Errorf("%s: says nothing of itself", cmd.CommandPath())
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			// pflag shows a word in backquotes as the name of the value.
			usage := strings.NewReplacer("`time`", "", "`duration`", "", "`size`", "").Replace(f.Usage)
			if strings.Contains(usage, "`") || f.Usage == "" {
				t.Errorf("%s --%s: %q, want a text without backquotes", cmd.CommandPath(), f.Name, f.Usage)
			}
		})
		if verb := cmd.Name(); (verb == "list" || verb == "get") && cmd.Flags().Lookup("output") == nil {
			t.Errorf("%s: has no -o", cmd.CommandPath())
		}
	})
}
