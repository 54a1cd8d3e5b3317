package render

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// RequestText describes a request and its answer: "http/1.1 GET api/orders: 200 in 3ms".
func RequestText(out *output.Printer, r *varvev1.HTTPRequest) string {
	var what []string
	// The client chose the host and the path. Quote them, so that they cannot contain control codes for the
	// terminal.
	asked := strconv.Quote(r.Host + r.Path)
	for _, s := range []string{r.Protocol, r.Method, asked[1 : len(asked)-1]} {
		if s != "" {
			what = append(what, s)
		}
	}
	line := strings.Join(what, " ") + ":"
	if r.Status != 0 {
		line += fmt.Sprintf(" %d", r.Status)
	}
	return line + out.Colors.Dim.Sprintf(" in %s", human.Duration(time.Duration(r.LatencyNs)))
}
