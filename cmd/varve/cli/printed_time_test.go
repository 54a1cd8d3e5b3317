package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

var printedTime = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z`)

// storeEventsAt returns a state directory with one event for each offset from a whole second.
func storeEventsAt(t *testing.T, offsets ...time.Duration) string {
	t.Helper()
	r := &recorder{Writer: testevent.Writer{T: t, Cluster: "default", State: fsm.New("default")}}
	for i, offset := range offsets {
		role := eventpb.Role_ROLE_ADMIN
		e := &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: fmt.Sprint("team-", i+1)}}}
		if i == 0 {
			role = eventpb.Role_ROLE_NODE
			e = testevent.Node("alpha")
		}
		e.TimeUnixNs = at.Truncate(time.Second).Add(offset).UnixNano()
		record, _ := r.Try(role, "alpha", e)
		r.records = append(r.records, record)
	}
	return r.save(t)
}

func TestAPrintedTimeNamesItsEvent(t *testing.T) {
	t.Parallel()
	const us = time.Microsecond
	// The times are printed as .000, .400, .412, .413, and twice as .500. The last one is also the end of the log.
	dir := storeEventsAt(t, 300*us, 400_300*us, 412_999*us, 413_000*us, 500_100*us, 500_200*us)
	run := func(format string, args ...any) string {
		t.Helper()
		line := fmt.Sprintf(format, args...)
		got := varve(t, nil, "", append(strings.Fields(line), "--log", dir, "--log-node", "alpha")...)
		differs := got.code == exit.No && strings.HasPrefix(line, "audit diff")
		if got.code != exit.Yes && !differs {
			t.Errorf("varve %s: %+v", line, got)
		}
		return got.stdout
	}
	for i, named := range []int{1, 2, 3, 4, 6, 6} {
		revision := i + 1
		for _, printer := range []string{"log read --from %[1]d --to %[1]d", "audit at %d"} {
			printed := printedTime.FindString(run(printer, revision))
			for _, command := range []string{
				"audit at %v", "audit diff 1 %v", "namespace list --at %v", "log read --since %v", "log read --until %v",
			} {
				got := run(command, printed)
				want := run(command, named)
				if got != want {
					t.Errorf("%s, with the time of revision %d:\n%s\nwant:\n%s", fmt.Sprintf(command, printed), revision, got, want)
				}
			}
		}
	}
}

func TestMillisecondsCoverTheirLastDigit(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	for text, want := range map[string]string{
		"2026-01-01T06:02:33.412Z":       "2026-01-01T06:02:33.412999999Z",
		"2026-01-01T06:02:33.000+01:00":  "2026-01-01T06:02:33.000999999+01:00",
		"2026-01-01 06:02:33.400":        "2026-01-01T06:02:33.400999999Z",
		"18:02:33.412":                   "2026-01-01T18:02:33.412999999Z",
		"18:02:33,412":                   "2026-01-01T18:02:33.412999999Z",
		"18:02:33.412345":                "2026-01-01T18:02:33.412345999Z",
		"2026-01-01T06:02:33.412345678Z": "2026-01-01T06:02:33.412345678Z",
		"2026-01-01T06:02:33Z":           "2026-01-01T06:02:33Z",
		"18:02:33":                       "2026-01-01T18:02:33Z",
		"18:02:33.5":                     "2026-01-01T18:02:33.5Z",
		"-1.500s":                        "-1.500s",
	} {
		varve(t, f, "", "namespace", "list", "--at", text)
		sent := last[*varvev1.ListNamespacesRequest](t, f).At
		if sent != want {
			t.Errorf("--at %s: sent %q; want %q", text, sent, want)
		}
	}
}

// A period includes what was printed with the time of either end.
func TestAPeriodIncludesItsPrintedEnds(t *testing.T) {
	t.Parallel()
	const printed, end = "2026-01-01T06:02:33.412Z", "2026-01-01T06:02:33.412999999Z"
	for _, command := range []string{"observe", "audit replay", "policy suggest", "audit verify"} {
		cmd, _, err := newApp(nil, io.Discard, io.Discard).root().Find(strings.Fields(command))
		if err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]string{"since": printed, "until": end} {
			value := cmd.Flags().Lookup(name).Value
			if err := value.Set(printed); err != nil {
				t.Fatal(err)
			}
			if value.String() != want {
				t.Errorf("%s --%s %s: got %s; want %s", command, name, printed, value, want)
			}
		}
	}
}
