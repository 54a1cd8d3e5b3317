package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// lastAnswerTimeout is how long `status --wait` waits for the last answer, after its time is up.
const lastAnswerTimeout = 15 * time.Second

// waitInterval is how often `varve status --wait` asks the agent.
const waitInterval = 100 * time.Millisecond

func (a *app) statusCommand() *cobra.Command {
	var req varvev1.StatusRequest
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health of the agent and its tables",
		Long: `
Show the agent's checks, its log, and its tables in the kernel. The exit code is 1 if a
check fails or a map differs.

--verify reads every BPF map back and compares it with what the log asks for. --wait waits
until all checks pass. --verbose shows which nodes reach which others, and one endpoint on
each: the latency of the last answer, and how many of the last ten probes were lost.`,
		Example: "  varve status\n  varve status --verify\n  varve status --verbose\n  varve status --wait=30s",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			ctx := cmd.Context()
			if wait > 0 { // also for an agent that does not answer at all
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, wait+lastAnswerTimeout)
				defer cancel()
			}
			ask := func() (*connect.Response[varvev1.StatusResponse], error) {
				return c.Agent.Status(ctx, connect.NewRequest(&req))
			}
			resp, err := ask()
			for end := time.After(wait); wait > 0 && (err != nil || !healthy(resp.Msg, req.Verify)); resp, err = ask() {
				select {
				case <-end:
					wait = 0
				case <-cmd.Context().Done():
					return cmd.Context().Err()
				case <-time.After(waitInterval):
				}
			}
			if err != nil {
				return err
			}
			if err := a.print(resp.Msg, func() { a.showStatus(resp.Msg, req.Verify) }); err != nil {
				return err
			}
			if !healthy(resp.Msg, req.Verify) {
				return errNo
			}
			return nil
		}),
	}
	cmd.Flags().BoolVar(&req.Verify, "verify", false, "compare all BPF maps with the tables computed from the log")
	cmd.Flags().BoolVar(&req.Reach, "verbose", false, "show which nodes reach each other, with latency and loss")
	cmd.Flags().DurationVar(&wait, "wait", 0, "wait until the agent answers and is healthy, at most this long")
	cmd.Flags().Lookup("wait").NoOptDefVal = "5m"
	return a.withOutput(cmd)
}

func healthy(s *varvev1.StatusResponse, verify bool) bool {
	for _, c := range s.Checks {
		if !c.Ok {
			return false
		}
	}
	return !verify || (len(s.Differences) == 0 && bytes.Equal(s.TablesDigest, s.KernelDigest))
}

func (a *app) showStatus(s *varvev1.StatusResponse, verify bool) {
	a.showStatusHead(s)
	g := newGrid("CHECK", "STATE", "TOOK", "MESSAGE").optional("TOOK")
	for _, c := range s.Checks {
		state := a.colors.good.Sprint("ok")
		if !c.Ok {
			state = a.colors.bad.Sprint("FAILED")
		}
		g.add(c.Name, state, duration(time.Duration(c.Nanoseconds)), orDash(c.Message))
	}
	if len(g.rows) > 0 {
		fmt.Fprintln(a.stdout)
		a.printGrid(g, "")
	}
	a.showReach(s.Reach)
	a.showStatusTables(s, verify)
	a.showStatusDigests(s, verify)
	a.showDifferences(s.Differences)
}

func (a *app) showStatusHead(s *varvev1.StatusResponse) {
	up := a.now().Sub(time.Unix(0, s.StartedUnixNs)).Truncate(time.Second)
	enforced := a.colors.good.Sprint("enforces revision " + number(s.AppliedRevision))
	if s.AppliedRevision < s.Revision {
		enforced = a.colors.warn.Sprintf("enforces revision %d, %d behind the log", s.AppliedRevision, s.Revision-s.AppliedRevision)
	}
	g := newGrid()
	running := a.archive == ""
	if running {
		g.add("Agent", fmt.Sprintf("%s, pid %d, up %s", s.Version, s.Pid, up))
	} else {
		g.add("Archive", a.archive+"; only a running agent knows its kernel and its health")
	}
	g.add("Node", fmt.Sprintf("%s of cluster %s", s.Node, s.Cluster))
	g.add("Log", fmt.Sprintf("revision %d, chain %s", s.Revision, shortHash(s.Chain)))
	if running {
		g.add("Kernel", enforced)
	}
	g.add("Holds", strings.Join([]string{plural(int(s.Endpoints), "endpoint"), plural(int(s.Identities), "identity"), plural(int(s.Policies), "policy")}, ", "))
	if running {
		g.add("Start", fmt.Sprintf("replayed %s in %s, enforcing after %s, %s written",
			plural(int(s.ReplayedEvents), "event"), duration(time.Duration(s.ReplayNanoseconds)),
			duration(time.Duration(s.BootstrapNanoseconds)), plural(int(s.BootstrapRowsWritten), "row")))
	}
	if s.Drift != nil {
		g.add("Drift", a.drift(s.Drift))
	}
	if s.Flows != nil {
		g.add("Flows", a.flowStore(s.Flows))
	}
	a.printGrid(g, "")
}

// drift describes in one line what others changed in the kernel.
func (a *app) drift(d *varvev1.DriftStatus) string {
	if d.Last == nil {
		return "nothing changed by others since the start"
	}
	ago := a.now().Sub(time.Unix(0, d.Last.TimeUnixNs)).Truncate(time.Second)
	return a.colors.warn.Sprintf("%d found, %d repaired", d.Found, d.Repaired) +
		fmt.Sprintf("; last %s ago: %s %s: %s", ago, d.Last.Kind, strings.TrimPrefix(d.Last.Object, d.Last.Kind+" "), d.Last.What)
}

// flowStore describes in one line the time and size of the flow record.
func (a *app) flowStore(f *varvev1.FlowStoreStatus) string {
	size := byteSize(f.Bytes)
	if f.MaxBytes > 0 { // an archive has no limit
		size += " of " + byteSize(f.MaxBytes)
	}
	text := "nothing recorded yet"
	if f.FromUnixNs != 0 {
		text = fmt.Sprintf("recorded for %s, %s", duration(time.Duration(f.ToUnixNs-f.FromUnixNs)), size)
	}
	if n := f.Lost + f.Overflowed; n > 0 {
		text += a.colors.warn.Sprintf(", %s missing", plural(int(n), "event"))
	}
	if f.Error != "" {
		text += "; " + a.colors.bad.Sprint("not recording: "+f.Error)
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

func (a *app) showStatusTables(s *varvev1.StatusResponse, verify bool) {
	if len(s.Tables) == 0 {
		return
	}
	header := []string{"TABLE", "ROWS", "CAPACITY", "USED", "DIGEST"}
	if verify {
		header = append(header, "KERNEL")
	}
	g := newGrid(header...)
	for _, t := range s.Tables {
		capacity, used := "-", "-"
		if t.Capacity > 0 {
			capacity, used = number(t.Capacity), fmt.Sprintf("%d%%", t.Rows*100/t.Capacity)
		}
		cells := []string{t.Name, number(t.Rows), capacity, used, shortHash(t.Digest)}
		if verify {
			cells = append(cells, a.digestMatchText(t.Digest, t.KernelDigest))
		}
		g.add(cells...)
	}
	fmt.Fprintln(a.stdout)
	a.printGrid(g, "")
}

// digestMatchText returns a word for whether a digest is the expected one.
func (a *app) digestMatchText(want, have []byte) string {
	if bytes.Equal(want, have) {
		return a.matchText(want, have)
	}
	return shortHash(have) + " " + a.matchText(want, have)
}

func (a *app) matchText(want, have []byte) string {
	if bytes.Equal(want, have) {
		return a.colors.good.Sprint("same")
	}
	return a.colors.bad.Sprint("DIFFERS")
}

func (a *app) showStatusDigests(s *varvev1.StatusResponse, verify bool) {
	g := newGrid()
	g.add("State digest", orDash(hex.EncodeToString(s.StateDigest)))
	g.add("Tables digest", orDash(hex.EncodeToString(s.TablesDigest)))
	if verify {
		g.add("Kernel digest", orDash(hex.EncodeToString(s.KernelDigest))+" "+a.matchText(s.TablesDigest, s.KernelDigest))
	}
	fmt.Fprintln(a.stdout)
	a.printGrid(g, "")
}

// showReach prints a line for each pair of nodes.
func (a *app) showReach(r *varvev1.ReachResponse) {
	if r == nil {
		return
	}
	g := newGrid("FROM", "TO", "NODE", "LOST", "ENDPOINT", "LOST", "ASKED")
	for _, from := range r.Nodes {
		for _, to := range from.To {
			endpoint := "-"
			if to.Endpoint != nil {
				endpoint = to.Endpoint.Endpoint
			}
			g.add(from.Node, to.Node, a.latency(to.Host), loss(to.Host), a.latency(to.Endpoint), loss(to.Endpoint), endpoint)
		}
	}
	fmt.Fprintln(a.stdout)
	a.printGrid(g, "there is no other node")
	for _, name := range r.Silent {
		fmt.Fprintf(a.stdout, "node %s does not report which nodes it reaches\n", name)
	}
}

// latency formats the latency of the last answer.
func (a *app) latency(p *varvev1.Path) string {
	switch {
	case p == nil || p.Sent < 2 && !p.Reached:
		return "-"
	case !p.Reached:
		return a.colors.bad.Sprint("no answer")
	}
	return duration(time.Duration(p.LatencyNs))
}

func loss(p *varvev1.Path) string {
	if p == nil || p.Sent == 0 {
		return "-"
	}
	return fmt.Sprintf("%d%%", 100*p.Lost/p.Sent)
}

func (a *app) showDifferences(ds []*varvev1.Difference) {
	if len(ds) == 0 {
		return
	}
	g := newGrid("TABLE", "ROW", "KEY", "WANT", "HAVE")
	for _, d := range ds {
		g.add(d.Table, a.colors.bad.Sprint(d.Kind), d.Key, orDash(d.Want), orDash(d.Have))
	}
	fmt.Fprintf(a.stdout, "\n%s\n", a.colors.bad.Sprint(plural(len(ds), "difference")+" between the kernel and the log"))
	a.printGrid(g, "")
}
