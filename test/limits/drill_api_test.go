package limits

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/log/eventpb"
)

// padded returns JSON with spaces behind it, of size bytes together.
func padded(text string, size int) []byte {
	return append([]byte(text), bytes.Repeat([]byte(" "), size-len(text))...)
}

func TestDrillOfMessages(t *testing.T) {
	d := newDrill(t)
	d.tryWays("size of a message", 16<<20, 256<<20, "namespace list", func(n int) []way {
		return []way{
			{"LogService", d.post("LogService/Append", "application/json", padded(`{"events":[{"namespaceSet":{"name":"a"}}]}`, n))},
			{"NamespaceService", d.post("NamespaceService/Apply", "application/json", padded(`{"name":"b"}`, n))},
		}
	})
	policy, service := strconv.Quote(egress("{toEntities: [world]}")), strconv.Quote(web("", "ports: [{port: 80}]"))
	d.tryWays("size of a message with a manifest", 48<<20, 192<<20, "policy list", func(n int) (all []way) {
		for _, c := range []struct{ call, request string }{
			{"PolicyService/Validate", `{"manifest":` + policy + "}"},
			{"PolicyService/Apply", `{"manifest":` + policy + "}"},
			{"ServiceService/Apply", `{"manifest":` + service + "}"},
			{"ObjectService/Plan", `{"files":[{"name":"f","text":` + policy + "}]}"},
			{"ObjectService/Apply", `{"files":[{"name":"f","text":` + policy + "}]}"},
		} {
			all = append(all, way{c.call, func(ctx context.Context) error { return d.post(c.call, "application/json", padded(c.request, n))(ctx) }})
		}
		return all
	})
	large := &varvev1.AppendRequest{Events: []*eventpb.Event{noteEvent("s", strings.Repeat("1", 256<<20))}}
	d.wantError("size of a message far above, in a stream", `\b16777216\b`, func(ctx context.Context) error {
		_, err := d.appendGroup(ctx, large)
		return err
	})

	// A snapshot of this size needs more memory than a step may take. So these files have only zeros.
	restore := func(size int64) func(context.Context) error {
		path := filepath.Join(d.Dir, "zeros")
		d.Must(os.WriteFile(path, nil, 0o600), os.Truncate(path, size))
		return d.command("snapshot restore", path)
	}
	d.wantRefused("a file to restore at the limit", "the file is refused, nothing was changed", restore(1<<30))
	d.wantRefused("a file to restore far above", `\b1073741824\b`, restore(64<<30))
	d.Healthy(d.m)
}

// subscribeAtOnce starts n calls on one connection, although the agent has announced a limit. It returns how many of them get a
// response, and how many the agent resets. All run until it returns.
func (d drill) subscribeAtOnce(ctx context.Context, n int) (running, reset int, err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", d.m.Socket())
	if err != nil {
		return 0, 0, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	var requests, headers bytes.Buffer
	requests.WriteString(http2.ClientPreface)
	out := http2.NewFramer(&requests, nil)
	d.Must(out.WriteSettings(), out.WriteWindowUpdate(0, 1<<30))
	encoder := hpack.NewEncoder(&headers)
	for id := uint32(1); int(id) < 2*n; id += 2 {
		headers.Reset()
		for _, field := range [][2]string{
			{":method", "POST"}, {":scheme", "http"}, {":authority", "varve"}, {":path", "/varve.v1.LogService/Subscribe"},
			{"content-type", "application/json"},
		} {
			d.Must(encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]}))
		}
		d.Must(out.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: headers.Bytes(), EndHeaders: true}),
			out.WriteData(id, true, []byte("{}")))
	}
	go io.Copy(conn, &requests) // if it fails, reading fails too

	in, answered := http2.NewFramer(nil, conn), map[uint32]bool{}
	for len(answered) < n {
		frame, err := in.ReadFrame()
		if err != nil {
			return running, reset, err
		}
		header := frame.Header()
		switch {
		case answered[header.StreamID]:
		case header.Type == http2.FrameData && !header.Flags.Has(http2.FlagDataEndStream):
			answered[header.StreamID] = true
			running++
		case header.Type == http2.FrameRSTStream:
			answered[header.StreamID] = true
			reset++
		}
	}
	return running, reset, nil
}

func TestDrillOfCallsOnOneConnection(t *testing.T) {
	d := newDrill(t)
	for _, n := range []int{1000, 5000} {
		d.wantAccepted(fmt.Sprint(n, " calls"), func(ctx context.Context) error {
			running, reset, err := d.subscribeAtOnce(ctx, n)
			if running != 1000 || reset != n-1000 {
				return errors.Join(fmt.Errorf("%d calls run, and %d are reset", running, reset), err)
			}
			return err
		})
	}
	d.Healthy(d.m)
}

func noteEvent(stream, json string) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: json}}}
}

// wantOutcome appends a group, whose first event must have an outcome.
func (d drill) wantOutcome(name string, want varvev1.Outcome, group *varvev1.AppendRequest) *varvev1.AppendResult {
	d.Helper()
	result, err := d.appendGroup(d.Context(), group)
	if result.GetOutcome() != want {
		d.Fatalf("%s: %v, %v; want %s", name, result, err, want)
	}
	return result
}

// The log remembers the newest request ids, numbers, streams and sessions. It forgets older ones, and does not grow.
func TestDrillOfWhatTheLogRemembers(t *testing.T) {
	d := newDrill(t)
	const applied, repeat = varvev1.Outcome_OUTCOME_APPLIED, varvev1.Outcome_OUTCOME_REPEAT
	single := func(e *eventpb.Event) *varvev1.AppendRequest {
		return &varvev1.AppendRequest{Events: []*eventpb.Event{e}}
	}
	appending := func(group *varvev1.AppendRequest) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := d.appendGroup(ctx, group)
			return err
		}
	}

	withID := func(prefix string) func(int) *eventpb.Event {
		return func(i int) *eventpb.Event {
			e := noteEvent("ids", "1")
			e.RequestId = fmt.Sprintf("%s%063d", prefix, i)
			return e
		}
	}
	d.wantAccepted("request ids at the limit", d.appendMany(65_536, withID("a")))
	d.wantOutcome("the oldest request id", repeat, single(withID("a")(0)))
	d.wantAccepted("request ids far above", d.appendMany(4*65_536, withID("b")))
	d.wantOutcome("the oldest request id that is left", repeat, single(withID("b")(3*65_536)))
	d.wantOutcome("a forgotten request id", applied, single(withID("b")(3*65_536-1)))

	inStream := func(prefix string) func(int) *eventpb.Event {
		return func(i int) *eventpb.Event { return noteEvent(fmt.Sprint(prefix, i), "1") }
	}
	conditional := noteEvent("watched", "1")
	conditional.ExpectedRevision = new(d.wantOutcome("a note", applied, single(conditional)).GetRevision())
	d.wantAccepted("streams at the limit", d.appendMany(16_384-1, inStream("a")))
	conditional.ExpectedRevision = new(d.wantOutcome("a condition on the oldest stream", applied, single(conditional)).GetRevision())
	d.wantAccepted("streams far above", d.appendMany(8*16_384, inStream("b")))
	d.wantError("a condition on a forgotten stream", `OUTCOME_REJECTED.*\b16384\b`, appending(single(conditional)))

	open := func(int) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "drill"}}}
	}
	session := d.wantOutcome("a session", applied, single(open(0))).GetRevision()
	notes := func(first uint64, n int) *varvev1.AppendRequest {
		return &varvev1.AppendRequest{Session: session, SessionSeq: first, Events: slices.Repeat([]*eventpb.Event{noteEvent("numbers", "1")}, n)}
	}
	d.wantAccepted("numbers at the limit", appending(notes(1, 4096)))
	d.wantOutcome("the oldest number", repeat, notes(1, 1))
	d.wantAccepted("numbers far above", func(ctx context.Context) (err error) {
		for first := uint64(4097); first < 16*4096 && err == nil; first += 4096 {
			err = appending(notes(first, 4096))(ctx)
		}
		return err
	})
	d.wantOutcome("the oldest number that is left", repeat, notes(15*4096+1, 1))
	d.wantError("a forgotten number", `OUTCOME_EXPIRED.*\b4096\b`, appending(notes(1, 1)))

	d.wantAccepted("sessions at the limit", d.appendMany(4096-1, open))
	d.wantOutcome("the oldest session", applied, notes(16*4096+1, 1))
	d.wantAccepted("sessions far above", d.appendMany(8*4096, open))
	d.wantError("a session that has ended", "OUTCOME_EXPIRED.*open a new one", appending(notes(16*4096+2, 1)))
	d.Healthy(d.m)
}

func TestDrillOfReverts(t *testing.T) {
	d := newDrill(t)
	revert := func(first uint64, n int) []way {
		revisions := strings.Split(list(n, func(i int) string { return strconv.Itoa(int(first) + i) }), ",")
		return []way{
			{"varve log revert", d.command("log revert --alone", revisions...)},
			{"SnapshotService in JSON", d.postJSON("SnapshotService/Revert", object{"alone": true, "revisions": revisions})},
		}
	}
	group := new(varvev1.AppendRequest)
	for _, name := range numberedTexts(1000, "new-%d") {
		set := &eventpb.NamespaceSet{Name: name}
		group.Events = append(group.Events, &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	}
	wantNamespaces := func(want int) {
		t.Helper()
		if got := strings.Count(d.VarveLine(d.m, "namespace list"), "\nnew-"); got != want {
			t.Errorf("%d new namespaces exist, want %d", got, want)
		}
	}
	for i := range 2 { // each interface needs its own events
		first := d.wantOutcome("namespaces", varvev1.Outcome_OUTCOME_APPLIED, group).GetRevision()
		w := revert(first, 100_000)[i]
		d.wantError("revisions far above, by "+w.name, `\b1000\b`, w.step)
		wantNamespaces(1000)
		d.wantAccepted("revisions at the limit, by "+w.name, revert(first, 1000)[i].step)
		wantNamespaces(0)
	}
}

// The first change denies a connection. All later ones change other ports of the same policy, so audit why must skip them.
func TestDrillOfUndoneChanges(t *testing.T) {
	d := newDrill(t)
	changes := 0
	changeUntil := func(n int) {
		for ; changes < n; changes++ {
			manifest := egress("{toPorts: [{ports: [" + port(100+changes) + "]}]}")
			d.Must(d.postJSON("LogService/Append", object{"events": []object{{"policySet": object{"manifest": manifest}}}})(t.Context()))
		}
	}
	const gaveUp = "It is not known whether an undoing helps"
	why := d.printed("audit why --from client --to server --port 80")
	for _, count := range []int{1000, 4000} {
		changeUntil(count)
		answer := d.bounded(fmt.Sprint(count, " changes"), why).Error()
		if !strings.Contains(answer, "added policy default/p") || strings.Contains(answer, gaveUp) {
			t.Errorf("%d changes: %s", count, answer)
		}
	}
	d.Healthy(d.m)
}

func TestDrillOfScopes(t *testing.T) {
	d := newDrill(t)
	key, err := trust.NewKey()
	d.Must(err)
	for _, c := range []struct{ flag, field, role, format string }{
		{"--policies-in", "namespaces", "ROLE_DELEGATE", "n%d"},
		{"--notes-in", "streams", "ROLE_DELEGATE", "s%d"},
		{"--namespaces", "readNamespaces", "ROLE_READER", "n%d"},
	} {
		d.tryWays(c.field+" of a scope", 64, 50_000, "certificate list", func(n int) []way {
			names := numberedTexts(n, c.format)
			scope := object{c.field: names}
			var all []way
			for i := range 3 { // each append needs its own id
				issued := object{"id": fmt.Sprint(c.field, n, "-", i), "name": "append", "kind": "CERTIFICATE", "role": c.role, "scope": scope}
				all = append(all, d.appendWays(object{"credentialIssued": issued})[i])
			}
			return append(all,
				way{"varve certificate create", d.command("certificate create cli -o -", listFlags(c.flag, names)...)},
				way{"CertificateService in JSON", d.postJSON("CertificateService/Create",
					object{"name": "api", "role": c.role, "publicKey": key.Public(), "scope": scope})})
		})
	}

	// Each event of a delegate repeats its scope. This one is the largest.
	namespaces, streams := numberedTexts(64, "%063d"), numberedTexts(64, "%0256d")
	credential := filepath.Join(d.Dir, "team.pem")
	d.Must(d.command("certificate create team -o "+credential,
		slices.Concat(listFlags("--policies-in", namespaces), listFlags("--notes-in", streams))...)(t.Context()))
	asDelegate := func(line string) func(context.Context) error {
		return func(ctx context.Context) error {
			varve := d.m.NS.Command(ctx, d.Binary, strings.Fields(line)...)
			varve.Env = []string{"VARVE_SERVER=" + d.m.Addr.String(), "VARVE_CREDENTIAL=" + credential, "HOME=" + d.Dir}
			return outputAsError(varve)
		}
	}
	applyIn := func(namespace string) func(context.Context) error {
		manifest := strings.Replace(egress("{toEntities: [world]}"), "name: p}", `name: p, namespace: "`+namespace+`"}`, 1)
		return asDelegate("policy apply -f " + d.File("team.yaml", manifest))
	}
	d.wantAccepted("a policy in the last namespace", applyIn(namespaces[63]))
	d.wantAccepted("a note in the last stream", asDelegate("log append note --json 1 --stream "+streams[63]))
	d.wantRefused("a policy in another namespace", "(?i)may not|only|denied", applyIn("other"))
	d.Healthy(d.m)
}
