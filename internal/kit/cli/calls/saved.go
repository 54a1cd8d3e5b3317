package calls

import (
	"context"
	"encoding/json"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// Saved is the result of a command that has copied the log or the state.
type Saved struct {
	Path     string `json:"path"`
	MayBeOld bool   `json:"mayBeOld"`

	// Only a backup has these.
	Cluster  string       `json:"cluster,omitempty"`
	Node     string       `json:"node,omitempty"`
	Revision log.Revision `json:"revision,omitempty,string"`
}

// CatchUpWithLeader lets the node get all that its cluster has acknowledged. It returns true if the node could not.
// It ignores other errors: a file has no leader, and the caller's next call reports the rest.
func CatchUpWithLeader(ctx context.Context, c *api.Client) (mayBeOld bool) {
	req := connect.NewRequest(&varvev1.ListCertificatesRequest{}) // any cheap call that readers may make
	req.Header().Set(api.LinearizableHeader, "true")
	_, err := c.Certificates.List(ctx, req)
	return connect.CodeOf(err) == connect.CodeUnavailable
}

// Print writes the text, or the result in the format that the user has chosen. what names the kind of copy.
func (s Saved) Print(out *output.Printer, what, text string) error {
	if s.MayBeOld {
		WarnMayBeOld(out, what)
	}
	if out.Format == output.Table {
		fmt.Fprint(out.Stdout, text)
		return nil
	}
	doc, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return out.PrintJSON(doc)
}

// WarnMayBeOld says that the node could not catch up. what names the kind of copy.
func WarnMayBeOld(out *output.Printer, what string) {
	out.Warn("this " + what + " may be old: the node could not catch up with a leader; " +
		"see `varve cluster status`, and repeat the command at a node that has one")
}

// CopyReport returns the report of a copy. [WarnMayBeOld] has explained its gap.
func CopyReport(mayBeOld bool) (r finding.Report) {
	if mayBeOld {
		r.Add(finding.Gap{Kind: finding.StaleLog})
	}
	return r
}
