package status

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in cmd*.go has the commands that report on an installation: status and version.

// Command returns `varve status`.
func Command(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.StatusRequest
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health of the agent and its tables",
		Long: `
Show what fails on this node, with its remedy, and then a summary. -o wide adds all checks,
the tables in the kernel, and the digests. The exit code is 1 if a check fails, a map
differs or a voter is down. A reader who sees only some namespaces gets their names, and
the exit code 4.

--verify reads every BPF map back and compares it with what the log asks for. --wait waits
until this node passes its checks, and enforces all that the leader has acknowledged. It
does not wait for other voters, or for assertions. --verbose is like -o wide, and shows which
nodes reach which others by ping and by TCP, and one endpoint on each: the latency of the last
answer, and how many of the last ten probes were lost.`,
		Example: "  varve status\n  varve status -o wide\n  varve status --verify\n  varve status --verbose\n  varve status --wait=30s",
		Args:    cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			var s *varvev1.StatusResponse
			var err error
			if wait > 0 {
				s, err = awaitReady(cmd.Context(), c, out, &req, wait)
			} else {
				s, err = askWithQuorum(cmd.Context(), c, &req)
			}
			if err != nil {
				return err
			}
			if s.Limit != nil {
				return showLimit(out, s)
			}
			answer := finding.Report{Broken: !healthy(s, req.Verify)}
			if wait > 0 {
				answer.Broken = !isReady(s, req.Verify)
			}
			return report.Print(out, s, answer, func() { showStatus(conn, out, s, &req) })
		}),
	}
	cmd.Flags().BoolVar(&req.Verify, "verify", false, "compare all BPF maps with the tables computed from the log")
	cmd.Flags().BoolVar(&req.Reach, "verbose", false, "show all details, and which nodes reach each other, with latency and loss")
	cmd.Flags().Var(cmdline.Duration(&wait, 0), "wait",
		"wait until the agent is healthy and has caught up, at most this long")
	cmd.Flags().Lookup("wait").NoOptDefVal = "5m"
	return out.WithFlag(cmd)
}

func healthy(s *varvev1.StatusResponse, verify bool, ignored ...string) bool {
	for _, c := range s.Checks {
		if !c.Ok && !slices.Contains(ignored, c.Name) {
			return false
		}
	}
	return !verify || !mapsDiffer(s)
}

// showStatus prints what fails, and then the summary or all details.
func showStatus(conn *connection.Connection, out *output.Printer, s *varvev1.StatusResponse, req *varvev1.StatusRequest) {
	detailed := out.Wide || req.Reach
	showFailures(out, s)
	showDifferences(out, s.Differences)
	head := statusHead(conn, out, s, detailed)
	if !detailed {
		showSummary(out, s, head, req.Verify)
		return
	}
	out.PrintGrid(head, "")
	showChecks(out, s.Checks)
	showReach(out, s.Reach)
	showStatusTables(out, s, req.Verify)
	showStatusDigests(out, s, req.Verify)
}

func showChecks(out *output.Printer, checks []*varvev1.Check) {
	g := output.NewGrid("CHECK", "STATE", "TOOK", "MESSAGE").Optional("TOOK")
	for _, c := range checks {
		message, _, _ := strings.Cut(c.Message, commandLine)
		state := out.Colors.Good.Sprint("ok")
		if !c.Ok {
			state = out.Colors.Bad.Sprint("FAILED")
		}
		g.Add(c.Name, state, human.Duration(time.Duration(c.Nanoseconds)), human.OrDash(message))
	}
	if len(g.Rows) > 0 {
		fmt.Fprintln(out.Stdout)
		out.PrintGrid(g, "")
	}
}

// statusHead returns the lines about the agent and its log.
func statusHead(conn *connection.Connection, out *output.Printer, s *varvev1.StatusResponse, detailed bool) *output.Grid {
	up := out.Now().Sub(time.Unix(0, s.StartedUnixNs)).Truncate(time.Second)
	enforced := out.Colors.Good.Sprint("enforces revision " + human.Number(s.AppliedRevision))
	if s.AppliedRevision < s.Revision {
		enforced = out.Colors.Warn.Sprintf("enforces revision %d, %d behind the log", s.AppliedRevision, s.Revision-s.AppliedRevision)
	}
	g := output.NewGrid()
	running := conn.Archive == ""
	process := fmt.Sprintf("%s, pid %d, up %s", s.Version, s.Pid, up)
	switch {
	case running && s.Node == recorded.Node:
		g.Add("Recorder", process+"; it has no datapath")
		running = false
	case running:
		g.Add("Agent", process)
	default:
		g.Add("Archive", conn.Archive+"; only a running agent knows its kernel and its health")
	}
	g.Add("Node", fmt.Sprintf("%s of cluster %s", s.Node, s.Cluster))
	g.Add("Log", fmt.Sprintf("revision %d, chain %s", s.Revision, human.ShortHash(s.Chain)))
	if running {
		g.Add("Kernel", enforced)
	}
	g.Add("Holds", strings.Join([]string{
		human.Plural(int(s.Endpoints), "endpoint"), human.Plural(int(s.Identities), "identity"), human.Plural(int(s.Policies), "policy"),
	}, ", "))
	if running && detailed {
		g.Add("Start", fmt.Sprintf("replayed %s in %s, enforcing after %s, %s written",
			human.Plural(int(s.ReplayedEvents), "event"), human.Duration(time.Duration(s.ReplayNanoseconds)),
			human.Duration(time.Duration(s.BootstrapNanoseconds)), human.Plural(int(s.BootstrapRowsWritten), "row")))
	}
	if s.Drift != nil && (detailed || s.Drift.Last != nil) {
		g.Add("Drift", drift(out, s.Drift))
	}
	if s.Flows != nil {
		g.Add("Flows", flowStore(out, s.Flows))
	}
	return g
}

// drift describes in one line what others changed in the kernel.
func drift(out *output.Printer, d *varvev1.DriftStatus) string {
	if d.Last == nil {
		return "nothing changed by others since the start"
	}
	ago := out.Now().Sub(time.Unix(0, d.Last.TimeUnixNs)).Truncate(time.Second)
	return out.Colors.Warn.Sprintf("%d found, %d repaired", d.Found, d.Repaired) +
		fmt.Sprintf("; last %s ago: %s %s: %s", ago, d.Last.Kind, strings.TrimPrefix(d.Last.Object, d.Last.Kind+" "), d.Last.What)
}

// flowStore describes in one line the time and size of the flow record.
func flowStore(out *output.Printer, f *varvev1.FlowStoreStatus) string {
	size := byteSize(f.Bytes)
	if f.MaxBytes > 0 { // an archive has no limit
		size += " of " + byteSize(f.MaxBytes)
	}
	text := "nothing recorded yet"
	if f.FromUnixNs != 0 {
		text = fmt.Sprintf("recorded for %s, %s", human.Duration(time.Duration(f.ToUnixNs-f.FromUnixNs)), size)
	}
	if n := f.Lost + f.Overflowed; n > 0 {
		text += out.Colors.Warn.Sprintf(", %s missing in the details", human.Plural(int(n), "event"))
	}
	if f.Error != "" {
		text += "; " + out.Colors.Bad.Sprint("not recording: "+f.Error)
	}
	return text
}

// byteSize is n with a binary unit.
func byteSize(n uint64) string {
	for _, unit := range []struct {
		size uint64
		name string
	}{{1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		if n >= unit.size {
			return fmt.Sprintf("%.1f %s", float64(n)/float64(unit.size), unit.name)
		}
	}
	return fmt.Sprintf("%d B", n)
}

func showStatusTables(out *output.Printer, s *varvev1.StatusResponse, verify bool) {
	if len(s.Tables) == 0 {
		return
	}
	header := []string{"TABLE", "ROWS", "CAPACITY", "USED", "DIGEST"}
	if verify {
		header = append(header, "KERNEL")
	}
	g := output.NewGrid(header...)
	for _, t := range s.Tables {
		capacity, used := "-", "-"
		if t.Capacity > 0 {
			capacity, used = human.Number(t.Capacity), fmt.Sprintf("%d%%", t.Rows*100/t.Capacity)
		}
		cells := []string{t.Name, human.Number(t.Rows), capacity, used, human.ShortHash(t.Digest)}
		if verify {
			cells = append(cells, digestMatchText(out, t.Digest, t.KernelDigest))
		}
		g.Add(cells...)
	}
	fmt.Fprintln(out.Stdout)
	out.PrintGrid(g, "")
}

// digestMatchText returns a word for whether a digest is the expected one.
func digestMatchText(out *output.Printer, want, have []byte) string {
	if bytes.Equal(want, have) {
		return render.MatchText(out, want, have)
	}
	return human.ShortHash(have) + " " + render.MatchText(out, want, have)
}

func showStatusDigests(out *output.Printer, s *varvev1.StatusResponse, verify bool) {
	g := output.NewGrid()
	g.Add("State digest", human.OrDash(hex.EncodeToString(s.StateDigest)))
	g.Add("Tables digest", human.OrDash(hex.EncodeToString(s.TablesDigest)))
	if verify {
		g.Add("Kernel digest", human.OrDash(hex.EncodeToString(s.KernelDigest))+" "+render.MatchText(out, s.TablesDigest, s.KernelDigest))
	}
	fmt.Fprintln(out.Stdout)
	out.PrintGrid(g, "")
}

// showReach prints a line for each pair of nodes.
func showReach(out *output.Printer, r *varvev1.ReachResponse) {
	if r == nil {
		return
	}
	g := output.NewGrid("FROM", "TO", "NODE", "LOST", "TCP", "LOST", "ENDPOINT", "LOST", "ASKED")
	for _, from := range r.Nodes {
		for _, to := range from.To {
			endpoint := "-"
			if to.Endpoint != nil {
				endpoint = to.Endpoint.Endpoint
			}
			g.Add(from.Node, to.Node, latency(out, to.Host), loss(to.Host), latency(out, to.Tcp), loss(to.Tcp),
				latency(out, to.Endpoint), loss(to.Endpoint), endpoint)
		}
	}
	fmt.Fprintln(out.Stdout)
	out.PrintGrid(g, "there is no other node")
	for _, name := range r.Silent {
		fmt.Fprintf(out.Stdout, "node %s does not report which nodes it reaches\n", name)
	}
}

// latency formats the latency of the last answer.
func latency(out *output.Printer, p *varvev1.Path) string {
	switch {
	case p == nil || (p.Sent < 2 && !p.Reached):
		return "-"
	case !p.Reached:
		return out.Colors.Bad.Sprint("no answer")
	}
	return human.Duration(time.Duration(p.LatencyNs))
}

func loss(p *varvev1.Path) string {
	if p == nil || p.Sent == 0 {
		return "-"
	}
	return fmt.Sprintf("%d%%", 100*p.Lost/p.Sent)
}

func showDifferences(out *output.Printer, ds []*varvev1.Difference) {
	if len(ds) == 0 {
		return
	}
	g := output.NewGrid("TABLE", "ROW", "KEY", "WANT", "HAVE")
	for _, d := range ds {
		g.Add(d.Table, out.Colors.Bad.Sprint(d.Kind), d.Key, human.OrDash(d.Want), human.OrDash(d.Have))
	}
	fmt.Fprintf(out.Stdout, "%s\n", out.Colors.Bad.Sprint(human.Plural(len(ds), "difference")+" between the kernel and the log"))
	out.PrintGrid(g, "")
	fmt.Fprintln(out.Stdout)
}
