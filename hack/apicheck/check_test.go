package main

import (
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	storeGo   = "store/store.go"
	serverGo  = "server/server.go"
	cliGo     = "cmd/varve/cli/cli.go"
	protoFile = "api/api.textproto"
	values    = "deploy/helm/demo/values.yaml"
	template  = "deploy/helm/demo/templates/demo.yaml"
)

// compatible has additions, and changes that no user can notice.
var compatible = []edit{
	{file: storeGo, old: "Size int\n", new: "Size int\nMode int\n"},
	{file: storeGo, new: "func Close() {}"},
	{file: storeGo, old: "Count   = 2", new: "Count = 3"},
	{file: "store/client.go", old: "Call()", new: "Call(); Watch()"},
	// A type gets another name in another package, and leaves an alias.
	{file: "keys/keys.go", new: "package keys\ntype ID struct{ Name string }"},
	{file: storeGo, old: "type Key struct{ Name string }", new: "type Key = keys.ID"},
	{file: storeGo, old: `"time"`, new: `"time"; "example.com/varve/keys"`},
	{file: storeGo, old: "engine.Engine", new: "engine.Motor"},
	{file: "internal/engine/engine.go", old: "Engine", new: "Motor"},
	{file: "internal/engine/engine.go", old: "func Private() {}", new: "\n"},
	{file: reasonsFile, new: "store.Config.Mode a setting\nstore.Close the agent calls it\nstore.Client.Watch a new call"},
	{file: reasonsFile, new: "internal/engine.Motor.Start its internal type was renamed"},

	{file: protoFile, old: "oneof_decl", new: `field { name: "more" json_name: "more" number: 9 type: TYPE_BOOL } oneof_decl`},
	{file: protoFile, old: `value { name: "OLD"`, new: `value { name: "GONE" number: 2 } value { name: "OLD"`},
	{file: protoFile, old: `name: "Items"`, new: `name: "Items" method { name: "Put" input_type: ".demo.Item" output_type: ".demo.Note" }`},
	{file: serverGo, old: `"live",`, new: `"live", "ready",`},

	{
		file: cliGo, old: `Use: "verdict", Args: cobra.RangeArgs(1, 2)`,
		new: `Use: "judge", Aliases: []string{"verdict"}, Args: cobra.RangeArgs(0, 3)`,
	},
	{file: cliGo, old: `cmd.Flags().Bool("quiet", false, "")`, new: "\n"},
	{file: cliGo, old: "return root", new: `root.PersistentFlags().Bool("quiet", false, ""); return root`},
	{file: cliGo, old: `Int("mtu",`, new: `IntP("mtu", "m",`},
	{file: cliGo, old: "Size int ", new: "More bool\nSize int "},
	{file: cliGo, old: "return errNo", new: "return errors.Join(errNo, exitError{code: 4})"},

	{file: serverGo, old: "pluginConfig", new: "settings"},
	{file: serverGo, old: "Routed bool", new: "MTU int\nRouted bool"},
	{file: serverGo, old: `"changes": true`, new: `"changes": true, "role": "admin"`},
	{file: serverGo, old: `"direction")`, new: `"direction", "node")`},
	{file: serverGo, new: `var reads = counters("reads_total")`},

	{file: values, old: "tag: v1", new: "tag: v2"},
	{file: values, old: "cpu: 1", new: "cpu: 1, memory: 2"},
}

var breaking = []edit{
	{storeGo, "func Remove(Key) {}", "\n", "store.Remove"},
	{"old/old.go", "", "", "old"},
	{"query/query.go", "store.Key)", "store.Key, int)", "query.Find"},
	{storeGo, "Dir  string", "Dir []byte", "store.Config, store.Config.Dir"},
	{storeGo, "Size int\n}", "sizes\n}\ntype sizes struct{ Size int }", "store.Config.Size"},
	{storeGo, "Ratio   = 0.25", "Ratio = 0.5", "store.Ratio"},
	{storeGo, "store.db", "store.file", "store.Home"},
	{storeGo, "...Key) error", "...Key) error\nClose()", "store.Reader.Close"},
	{storeGo, "Get(key A)", "Get(key A, _ int)", "store.Table.Get"},
	{"internal/engine/engine.go", "Start", "Run", "internal/engine.Engine.Start"},

	{protoFile, `name: "Note"`, `name: "Remark"`, "proto demo.Note"},
	{protoFile, `name: "name" json_name: "name"`, `name: "title" json_name: "title"`, "proto demo.Item.name"},
	{protoFile, "TYPE_UINT64", "TYPE_STRING", "proto demo.Item.id"},
	{protoFile, "nodeName", "node", "proto demo.Item.node_name"},
	{protoFile, " label: LABEL_REPEATED", " ", "proto demo.Item.tags"},
	{protoFile, " oneof_index: 0", " ", "proto demo.Item.text"},
	{protoFile, "number: 6", "number: 7", "proto demo.Item.size"},
	{protoFile, `"OLD" number: 1`, `"OLD" number: 2`, "proto demo.Item.State.OLD"},
	{protoFile, `name: "Get"`, `name: "Read"`, "proto demo.Items.Get"},
	{protoFile, "server_streaming", "client_streaming", "proto demo.Items.Watch"},

	{serverGo, `"live", `, " ", "route GET /livez"},
	{serverGo, "GET /metrics", "POST /metrics", "route GET /metrics"},

	{cliGo, `Use: "debug"`, `Use: "trace"`, "varve debug"},
	{cliGo, `"ls"`, `"dir"`, "varve ls"},
	{cliGo, "RangeArgs(1, 2)", "ExactArgs(1)", "varve verdict with 2 arguments"},
	{cliGo, `"quiet", false, "")`, `"quiet", false, ""); cmd.MarkFlagRequired("quiet")`, "varve verdict without flags"},
	{cliGo, `cmd.Flags().Bool("audit", false, "")`, "\n", "varve agent --audit, setting agent audit, variable agent VARVE_AUDIT"},
	{cliGo, "1500", "9000", "varve agent --mtu"},
	{cliGo, `Int("limit"`, `Uint("limit"`, "varve agent --limit"},
	{cliGo, `"node", "n"`, `"node", "N"`, "varve agent --node as -n"},
	{cliGo, `f.Name != "help"`, `f.Name != "help" && f.Name != "node"`, "setting agent node, variable agent VARVE_NODE"},
	{cliGo, `os.Getenv("VARVE_SOCKET")`, `os.Getenv("SOCKET")`, "variable VARVE_SOCKET"},

	{cliGo, "return errNo", "return nil", "exit varve verdict can be 1"},
	{cliGo, "= 1, 3", "= 1, 4", "exit varve list without an agent"},
	{cliGo, "return 2", "return 64", "exit varve with an unknown command, exit varve with an unknown flag"},

	{cliGo, `json:"name"`, `json:"title"`, "output varve list [].name, json cmd/varve/cli.row .name"},
	{cliGo, "Size int ", "Size string ", "output varve list [].size, json cmd/varve/cli.row .size"},
	{cliGo, `json:"node"`, `json:"node,omitempty"`, "output varve list [].node even if empty, json cmd/varve/cli.row .node even if empty"},
	{serverGo, `"changes": true, `, " ", "json server.rights .changes"},
	{serverGo, `"anna"`, "7", "json server.rights .user"},
	{serverGo, "pluginConfig", "settings", ""},
	{serverGo, `json:"socket"`, `json:"path"`, "json server.pluginConfig .socket"},

	{serverGo, "appends_total", "writes_total", "metric demo_appends_total"},
	{serverGo, `, "direction"`, " ", "metric demo_drops_total label direction"},
	{serverGo, "GaugeValue", "CounterValue", "metric demo_rows"},

	{values, "port: 80", `port: "80"`, "helm demo.port default"},
	{values, "cpu: 1", "cores: 1", "helm demo.resources.cpu"},
	{template, "{{ .Values.mode }}", " ", "helm demo.mode"},
}

// findings returns "RELEASE NAME" for each finding in the output, sorted.
func findings(out string) (list []string) {
	for _, match := range regexp.MustCompile("(?m)^release (\\w+): [^`]*`([^`]+)`").FindAllStringSubmatch(out, -1) {
		list = append(list, match[1]+" "+match[2])
	}
	slices.Sort(list)
	return list
}

func TestCheck(t *testing.T) {
	baseline := release(t)

	t.Run("additions and invisible changes pass", func(t *testing.T) {
		t.Parallel()
		if out, err := checkEdited(t, baseline, []string{"v1"}, compatible); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})

	t.Run("each removal and change is found", func(t *testing.T) {
		t.Parallel()
		out, err := checkEdited(t, baseline, []string{"v1"}, breaking)
		if !errors.Is(err, errBroken) {
			t.Fatalf("error = %v", err)
		}
		var want []string
		for _, e := range breaking {
			for name := range strings.SplitSeq(e.finds, ", ") {
				if name != "" {
					want = append(want, "v1 "+name)
				}
			}
		}
		slices.Sort(want)
		if diff := cmp.Diff(want, findings(out)); diff != "" {
			t.Errorf("findings (-want +got):\n%s", diff)
		}
		for _, text := range []string{
			"release v1: `store.Remove` is gone; it was func(store.Key)\n\tkeep it as it was, or as an alias",
			"release v1: `metric demo_rows` was a gauge, is a counter\n\texport the old metric",
		} {
			if !strings.Contains(out, text) {
				t.Errorf("the output lacks %q:\n%s", text, out)
			}
		}
	})

	t.Run("exceptions are for one release, and must match", func(t *testing.T) {
		t.Parallel()
		out, err := checkEdited(t, baseline, []string{exceptedRelease, "v2"}, []edit{
			{file: storeGo, old: "func Remove(Key) {}", new: "\n"},
			{file: storeGo, old: "Limit   = 10", new: "\n"},
			{file: serverGo, old: "appends_total", new: "writes_total"},
			{
				file: exceptionsFile,
				new:  "| `store.Remove`, `metric demo_appends_total` | `store.Limit` |\n| `store.Open` | |\n## Other\n| `store.Limit` | |",
			},
		})
		want := []string{
			exceptedRelease + " store.Limit", exceptedRelease + " store.Open",
			"v2 metric demo_appends_total", "v2 store.Limit", "v2 store.Remove",
		}
		if diff := cmp.Diff(want, findings(out)); diff != "" || !errors.Is(err, errBroken) {
			t.Errorf("error %v, findings (-want +got):\n%s", err, diff)
		}
	})

	t.Run("a new public package fails, and so do new names", func(t *testing.T) {
		t.Parallel()
		out, err := checkEdited(t, baseline, []string{"v1"}, []edit{
			{file: "extra/extra.go", new: "package extra\nfunc Do() {}"},
			{file: "keys/keys.go", new: "package keys\ntype ID int"},
			{file: "store/internal/disk/disk.go", new: "package disk\nfunc Sync() {}"},
			{file: "cmd/tool/main.go", new: "package main\nfunc Do() {}\nfunc main() {}"},
			{file: "query/query.go", new: "func Count() {}"},
			{file: storeGo, old: "Size int\n", new: "Size int\nMode int\nprivate int\n"},
			{file: storeGo, new: "func Close() {}\nfunc helper() {}\nfunc (*Config) Check() {}\ntype Walker interface{ Walk() }"},
			{file: "internal/engine/engine.go", new: "func (Engine) Stop() {}\nfunc Unreachable() {}"},
		})
		want := []string{
			"`extra` is a new public package",
			"`extra.Do` is a new exported name",
			"`internal/engine.Engine.Stop` is a new exported name",
			"`store.Close` is a new exported name",
			"`store.Config.Check` is a new exported name",
			"`store.Config.Mode` is a new exported name",
			"`store.Walker` is a new exported name",
			"`store.Walker.Walk` is a new exported name",
		}
		if diff := cmp.Diff(want, growthFindings(out)); diff != "" || !errors.Is(err, errGrown) || errors.Is(err, errBroken) {
			t.Errorf("error %v, findings (-want +got):\n%s", err, diff)
		}
	})

	t.Run("a name that cannot be read is an error", func(t *testing.T) {
		t.Parallel()
		_, err := checkEdited(t, baseline, []string{"v1"}, []edit{
			{file: serverGo, new: `func more(mux *http.ServeMux, r *http.Request) { mux.Handle(r.Host, nil) }`},
		})
		if err == nil || !regexp.MustCompile(`server\.go:\d+:\d+: the route cannot be read`).MatchString(err.Error()) {
			t.Errorf("error = %v", err)
		}
	})
}

func TestFailsWithoutBaselineOrCommand(t *testing.T) {
	for args, want := range map[string]string{"check": "has no baseline", "add": "usage:", "": "usage:"} {
		var stderr strings.Builder
		if code := run(t.Context(), strings.Fields(args), io.Discard, &stderr); code != 2 || !strings.Contains(stderr.String(), want) {
			t.Errorf("apicheck %s: exit code %d, message %q; want 2 and %q", args, code, stderr.String(), want)
		}
	}
}
