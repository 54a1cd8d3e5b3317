// Package sql runs the statements of docs/log/sql.md on the tables that the real binary exports.
package sql

import (
	"bytes"
	"context"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// begin is an hour before a recent midnight. The history lasts two hours, so it has two days.
var begin = time.Now().UTC().Truncate(24 * time.Hour).Add(-25 * time.Hour)

func minute(n int) int64 { return begin.Add(time.Duration(n) * time.Minute).UnixNano() }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// varve runs the binary, and wants an exit code and a part of the output.
func varve(t *testing.T, code int, says string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), says) {
		t.Fatalf("varve %s: %v; want exit code %d and %q:\n%s", args, err, code, says, out)
	}
}

// writeLog returns a state directory. Revision 4 is harmless, and revision 5 locks the report out of the database.
func writeLog(t *testing.T) string {
	w := testevent.Writer{T: t, Cluster: "prod", State: fsm.New("prod")}
	var records []log.Record
	add := func(at int, role eventpb.Role, node string, e *eventpb.Event) {
		e.TimeUnixNs = minute(at)
		r, result := w.Try(role, node, e)
		if result.Outcome != log.OutcomeApplied {
			t.Fatal(result)
		}
		records = append(records, r)
	}
	policy := func(name string) *eventpb.Event {
		return testevent.Policies(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy,
  metadata: {namespace: shop, name: `+name+`}, spec: {podSelector: {}}}`)[0]
	}
	const admin, node = eventpb.Role_ROLE_ADMIN, eventpb.Role_ROLE_NODE
	token := &eventpb.CredentialIssued{Id: "abcdef", Kind: eventpb.CredentialKind_TOKEN, Role: node, SecretHash: bytes.Repeat([]byte{1}, 32)}
	add(0, node, "n1", testevent.Node("n1"))
	add(0, node, "n2", testevent.Node("n2", func(n *eventpb.NodeJoined) { n.EndpointCidrs = []string{"10.0.1.0/24"} }))
	add(0, admin, "n1", &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: token}})
	add(58, admin, "n1", policy("harmless"))
	add(80, admin, "n1", policy("db"))
	add(120, admin, "n1", &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n2"}}})
	dir := t.TempDir()
	h, err := history.Open(filepath.Join(dir, "log", "history"), 0, slog.New(slog.DiscardHandler))
	must(t, err)
	must(t, h.Append(records))
	must(t, h.Close())
	return dir
}

// seen returns connections to port 5432. An end is a pod in the namespace shop, or an outside address.
func seen(at int, revision log.Revision, count uint64, src, dst string, changes ...func(*flows.Flow)) flows.Flow {
	party := func(name string) (netip.Addr, string, uint32) {
		if addr, err := netip.ParseAddr(name); err == nil {
			return addr, "", abi.IdentityWorldIPv4
		}
		return netip.AddrFrom4([4]byte{10, 0, name[0], name[len(name)-1]}), "shop/" + name, abi.IdentityFirstDynamic + uint32(name[0])
	}
	f := flows.Flow{FirstNS: minute(at), LastNS: minute(at), FirstRevision: revision, LastRevision: revision, Count: count}
	f.Key = flows.Key{Protocol: 6, Port: 5432, Verdict: flows.Forwarded}
	f.Src, f.SrcName, f.SrcIdentity = party(src)
	f.Dst, f.DstName, f.DstIdentity = party(dst)
	for _, change := range changes {
		change(&f)
	}
	return f
}

func admitted(f *flows.Flow) {
	f.Direction = abi.Ingress
	f.Row, f.Rules = 1, []string{"np/shop/db ingress[0]"}
}

func refused(f *flows.Flow) { f.Direction, f.Verdict = abi.Ingress, flows.Dropped }

func byName(f *flows.Flow) { f.Port, f.DstNames = 443, []string{"pay.example.com."} }

func request(f *flows.Flow) {
	f.Request = flows.Request{Protocol: "http/1.1", Method: "GET", Path: "/daily"}
}

// carries gives connections from the zone a to the zone b a volume. The answers are ten times as large.
func carries(bytes uint64) func(*flows.Flow) {
	return func(f *flows.Flow) {
		f.Volume = flows.Volume{Sent: flows.Amount{Packets: 1, Bytes: bytes}, Received: flows.Amount{Packets: 2, Bytes: 10 * bytes}}
		f.Replies.AtServer = f.Direction == abi.Ingress
		if f.DstName != "" {
			f.Zones = flows.Zones{Src: "a", Dst: "b"}
		}
	}
}

func byService(f *flows.Flow) { f.Dialled = flows.Dialled{Service: "shop/db", Port: 5432} }

func stalls(f *flows.Flow) { f.Replies.Stalled = flows.Tally{Count: 1, LastNS: f.LastNS} }

// recorded has the clients on n1, and the database on n2, which lacks ten minutes.
var recorded = []struct {
	node     string
	from, to int
	flows    []flows.Flow
}{
	{"n1", 0, 60, []flows.Flow{
		seen(10, 3, 5, "web-0", "db-0"),
		seen(11, 3, 7, "web-1", "db-0"),
		seen(20, 3, 1, "report", "db-0"),
		seen(30, 3, 4, "web-0", "203.0.113.7", byName),
		seen(31, 3, 2, "report", "203.0.113.8"),
		seen(31, 3, 9, "report", "203.0.113.8", request),
	}},
	{"n1", 60, 120, []flows.Flow{
		seen(70, 4, 8, "web-0", "db-0", byService, carries(100)),
		seen(75, 4, 0, "web-0", "db-0", byService, carries(2000)),
		seen(76, 4, 0, "web-0", "203.0.113.7", byName, carries(30)),
		seen(82, 5, 1, "report", "db-0"),
	}},
	{"n2", 0, 50, []flows.Flow{
		seen(10, 3, 5, "web-0", "db-0", admitted),
		seen(11, 3, 7, "web-1", "db-0", admitted),
		seen(20, 3, 1, "report", "db-0", admitted),
		seen(40, 3, 6, "198.51.100.1", "db-0", refused),
	}},
	{"n2", 60, 120, []flows.Flow{
		seen(61, 4, 6, "198.51.100.1", "db-0", refused),
		seen(70, 4, 8, "web-0", "db-0", admitted, carries(100)),
		seen(75, 4, 0, "web-0", "db-0", admitted, carries(2000), stalls),
		seen(82, 5, 3, "report", "db-0", refused),
	}},
}

// writeHistory returns the state directory of n1, and the cluster's archive.
func writeHistory(t *testing.T) (state, archived string) {
	ctx, quiet := t.Context(), slog.New(slog.DiscardHandler)
	state, archived = writeLog(t), t.TempDir()
	from, err := past.OpenArchive(ctx, state, quiet)
	must(t, err)
	defer from.History.Close()
	view, err := from.View(ctx, from.Newest())
	must(t, err)
	to, err := archive.Open(archived)
	must(t, err)
	w := &archive.Writer{
		Archive: to, Node: "n1", Interval: archive.DefaultInterval, Logger: quiet, Past: from.Past,
		View: func() fsm.View { return view },
		Head: func(context.Context) (*witness.Head, error) { return nil, os.ErrNotExist },
	}
	_, err = w.Round(ctx, true)
	must(t, err)
	folder := to.Flows()
	folder.MaxAge, folder.Admit = archive.DefaultFlowsMaxAge, w.Admitted
	must(t, os.Mkdir(filepath.Join(state, "flows"), 0o700))
	for _, r := range recorded {
		var file bytes.Buffer
		must(t, flows.NewWriter(&file).Write(minute(r.from), minute(r.to), r.flows))
		_, err := folder.Add(ctx, r.node, file.Bytes())
		must(t, err)
		if r.node == "n1" {
			must(t, os.WriteFile(filepath.Join(state, "flows", flows.FileName(minute(r.from))), file.Bytes(), 0o600))
		}
	}
	return state, archived
}

func export(t *testing.T, code int, says, from, dir string, more ...string) {
	t.Helper()
	varve(t, code, says, append([]string{"log", "export", "--format=parquet", "--log-node=n1", "--log", from, "-f", dir}, more...)...)
}

func TestExportFromFiles(t *testing.T) {
	t.Parallel()
	state, archived := writeHistory(t)
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "log.varve")
	varve(t, 0, "", "log", "export", "--log", state, "-f", file)
	export(t, 4, "Wrote 6 events and 0 rows", file, dir)
	export(t, 1, "give --force", state, dir)
	export(t, 0, "Wrote 6 events and 9 rows", state, dir, "--force")
	export(t, 0, "Wrote 2 events and 2 rows", archived, dir, "--force", "--from=5")
	export(t, 0, "Wrote 1 event and 2 rows", archived, dir, "--force", "--kind=credential-issued",
		"--until", begin.Add(15*time.Minute).Format(time.RFC3339))
	// The flows of a damaged file are gone.
	must(t, os.Truncate(filepath.Join(state, "flows", flows.FileName(minute(0))), 100))
	export(t, 4, "INCOMPLETE", state, dir, "--force", "--since=1")
	export(t, 2, "name a folder", state, "-")
	export(t, 3, "name a folder", state, file)
}
