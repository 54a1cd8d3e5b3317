package auditcmd

import (
	"io"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/verdict/finding"
)

func TestWhyAndBisectNameTheDeniedFamily(t *testing.T) {
	for reason, want := range map[string]string{"ipv4-denied": "denied (only IPv4)", "ipv6-denied": "denied (only IPv6)"} {
		flip := &varvev1.AuditFlip{
			Revision: 7, Before: "allowed", After: "denied", ReasonBefore: "allowed", Reason: reason, Event: &varvev1.AuditEvent{Revision: 7},
		}
		var out strings.Builder
		printer := output.New(&out, io.Discard)
		showBisect(printer, &varvev1.BisectResponse{Flips: []*varvev1.AuditFlip{flip}})
		printer.Wide = true // the short answer has only the sentences of the findings
		why := &varvev1.WhyResponse{Outcome: "denied", From: &varvev1.AuditParty{}, To: &varvev1.AuditParty{}, Flip: flip}
		showWhy(printer, why, finding.Report{})
		if strings.Count(out.String(), want) != 2 {
			t.Errorf("want %q from both commands, got:\n%s", want, out.String())
		}
	}
}
