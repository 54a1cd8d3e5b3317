package cli

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// grammar is what all flags of one kind take.
type grammar struct {
	flags   *regexp.Regexp // matches "NAME TYPE: USAGE"
	same    [][]string     // the texts of each group give the same value
	refused []string
}

// grammars are those of times, durations and sizes. The first that matches a flag counts.
var grammars = []grammar{
	{
		flags: regexp.MustCompile("^(at|since|until|before|after) |^\\S+ moment:|this `?time"),
		same: [][]string{
			{"03:00", "3:00:00", "2026-01-02 03:00", "2026-01-02T03:00:00+09:00"},
			{"00:01", "2026-01-03T00:01"}, // in UTC that day has not begun
			{"1h"}, {"-7d"}, {"now"},
		},
		refused: []string{"24:00", "soon", "--1h", "99999d"},
	},
	{
		flags:   regexp.MustCompile(`^\S+ duration:|^\S*(-age|ttl|timeout|interval|period|delay|seconds) |: how (long|often)|in seconds`),
		same:    [][]string{{"7d", "168h", "6d24h"}, {"1.5h", "1h30m"}},
		refused: []string{"03:00", "7x", "99999d", "99999999999"},
	},
	{
		flags:   regexp.MustCompile("^\\S*-(bytes|mb|mib) |`size`|largest size"),
		same:    [][]string{{"10GiB", "10Gi", "10737418240"}, {"0x10", "020", "16"}},
		refused: []string{"-1GiB", "10x", "8388608TiB"},
	},
}

func TestEachKindOfFlagHasOneGrammar(t *testing.T) {
	t.Parallel()
	a := newApp(nil, io.Discard, io.Discard)
	a.out.Now = func() time.Time { return at }
	a.out.Zone = time.FixedZone("", 9*3600)
	found := make([]int, len(grammars))
	everyCommand(a.root(), func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			line := f.Name + " " + f.Value.Type() + ": " + f.Usage
			i := slices.IndexFunc(grammars, func(g grammar) bool { return g.flags.MatchString(line) })
			if i >= 0 {
				found[i]++
				wantGrammar(t, cmd.CommandPath()+" --"+f.Name, f.Value, grammars[i])
			}
		})
	})
	if slices.Contains(found, 0) {
		t.Errorf("flags of each kind: %v", found)
	}
}

func wantGrammar(t *testing.T, name string, value pflag.Value, g grammar) {
	t.Helper()
	for _, texts := range g.same {
		var got []string
		for _, text := range texts {
			if err := value.Set(text); err != nil {
				t.Errorf("%s %s: %v; use a flag type of cmdline", name, text, err)
			}
			got = append(got, value.String())
		}
		if len(slices.Compact(slices.Clone(got))) != 1 {
			t.Errorf("%s: %q are %q; want one value", name, texts, got)
		}
	}
	for _, text := range g.refused {
		if value.Set(text) == nil {
			t.Errorf("%s takes %q; use a flag type of cmdline", name, text)
		}
	}
}

// Requests have only the forms that the API describes.
func TestTimesInRequests(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	for text, want := range map[string]string{
		"0": "0", "0300": "0300", "now": "now", "1h": "-1h", "-7d": "-7d", "18:00": "2026-01-01T18:00:00Z",
	} {
		got := varve(t, f, "", "namespace", "list", "--at", text)
		sent := last[*varvev1.ListNamespacesRequest](t, f).At
		if sent != want || strings.Contains(got.stderr, text+" is "+want) != (text == "18:00") {
			t.Errorf("--at %s: sent %q and printed %q; want %q", text, sent, got.stderr, want)
		}
	}
	for text, want := range map[string]int64{
		"0":               0,
		"2h":              at.UnixNano(),
		"-2h":             at.UnixNano(),
		"15:04:05.123456": at.UnixNano(),
		"now":             at.Add(2 * time.Hour).UnixNano(),
	} {
		varve(t, f, "", "http", "log", "--since", text)
		sent := last[*varvev1.ReadRequestsRequest](t, f).SinceUnixNs
		if sent != want {
			t.Errorf("--since %s: sent %d; want %d", text, sent, want)
		}
	}
}

func TestErrorsOfValues(t *testing.T) {
	t.Parallel()
	f := startFakeAgent(t)
	for line, want := range map[string]string{
		"observe --since 4711":       `--since: "4711" is no time; write for example 03:00, `,
		"audit at 25:00":             `"25:00" is neither a revision nor a time; write for example 4711, 03:00, `,
		"status --wait=5":            `--wait: "5" is no duration; write for example 90s, `,
		"token create --expires -1h": `--expires: "-1h" is not positive; write `,
	} {
		got := varve(t, f, "", strings.Fields(line)...)
		if got.code != exit.Usage || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %+v; want %s", line, got, want)
		}
	}
}

func TestValuesInTheConfiguration(t *testing.T) {
	for _, text := range []string{"010", "1e3", "0x10", "no", "True", "1.10", "1_0", "2026-03-01"} {
		cfg, got := runAgentWith(t, "--config", writeConfig(t, "<<: {zone: &z "+text+"}\ndevices: [*z]"))
		if cfg.Zone != text || !slices.Equal(cfg.Services.Devices, []string{text}) {
			t.Errorf("%s became %q and %+v: %+v", text, cfg.Zone, cfg.Services, got)
		}
	}
	for text, want := range map[string]int64{"010": 8, "1e3": 1000, "0x10": 16, "1_0": 10, "2.0": 2, "-1": -1, "10GiB": 10 << 30} {
		cfg, got := runAgentWith(t, "--config", writeConfig(t, "history-max-bytes: "+text))
		if cfg.HistoryMaxBytes != want {
			t.Errorf("%s became %d; want %d: %+v", text, cfg.HistoryMaxBytes, want, got)
		}
	}
	for text, want := range map[string]string{
		"history-max-bytes: 10gb":   `history-max-bytes: "10gb" is no size; write `,
		"tofqdns-min-ttl: 1.5s":     `tofqdns-min-ttl: "1.5s" has a fraction`,
		"upgrade-finish-after: -1d": `upgrade-finish-after: -24h0m0s; give `,
		"upgrade-finish: true":      `upgrade-finish: true; give `,
		"groups-interval: -1d":      `groups-interval: -24h0m0s; give `,
		"groups-file: '-'":          `groups-file: "-" is standard input`,
	} {
		_, got := runAgentWith(t, "--config", writeConfig(t, text))
		if got.code != exit.Usage || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %+v; want %s", text, got, want)
		}
	}
}

func TestChartTakesUnits(t *testing.T) {
	t.Parallel()
	values := byPath{
		"history.maxAge":                         "1d12h",
		"history.maxBytes":                       "10GiB",
		"hubble.record.maxBytes":                 "1.5Gi",
		"dnsProxy.logMaxBytes":                   "500MB",
		"dnsProxy.minTtl":                        "1h",
		"extraConfig.bpf-ct-timeout-regular-tcp": "7d",
	}
	output := mustRender(t, chartDir, valuesFile(values))
	checkPod(t, output)
	for path, value := range values {
		if !strings.Contains(output, "="+value.(string)) {
			t.Errorf("%s: no flag has the value %s", path, value)
		}
	}
}
