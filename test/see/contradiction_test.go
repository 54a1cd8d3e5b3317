package main

import (
	"encoding/json"
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/verdict/finding"
)

// The panel of a line begins with what the packets did, if a recorder's answer says that they contradict the verdict.
func TestPacketsLeadThePanel(t *testing.T) {
	t.Parallel()
	b := openBrowser(t, 1440, 900)
	dir, _ := story(t, "ok refuse refuse")
	for _, x := range []struct {
		outcome, chip, text string
		failing             bool
		findings            []finding.Finding
	}{
		{
			"undecided", "Passes against the policies", "has answered a connection", false,
			[]finding.Finding{finding.PassesDenied{Server: "team-00/db", Port: "80", TimeNS: 1}, finding.Gap{Kind: finding.PacketsPass}},
		},
		{"allowed", "No reply is recorded", "and no reply", false, finding.Of(finding.Gap{Kind: finding.RepliesMissing})},
		{"undecided", "✕ Fails", "has dropped them", true, finding.Of(finding.ServerFault{Kind: finding.CNIDrops})},
	} {
		why := &varvev1.WhyResponse{Outcome: x.outcome, Port: "80/tcp", Evidence: &varvev1.AuditEvidence{Failing: x.failing}}
		why.From, why.To = &varvev1.AuditParty{Name: "team-00/web"}, &varvev1.AuditParty{Name: "team-00/db"}
		audit.FillAnswer(why, finding.NewReport(x.findings...))
		response, err := json.Marshal(protojson.Format(why))
		if err != nil {
			t.Fatal(err)
		}
		b.call("Page.navigate", map[string]any{"url": pageOf(t, clientOf(t, dir))}, nil)
		b.sees("team-00/web can’t reach team-00/db")
		b.run(fmt.Sprintf(`window.fetch = ((real) => async (url, options) =>
			url.endsWith("/Why") ? Response.json(JSON.parse(%s)) : real(url, options))(window.fetch)`, response))
		b.clicks(".card", "nothing listens")
		b.waits(fmt.Sprintf(`document.querySelector("#contradiction")?.innerText.includes(%q)`, x.text), "to begin with the packets")
		b.sees(x.chip)
	}
}
