package cli

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// logCase says what a command does with --log on the late state of [storePast].
type logCase struct {
	// args may have the placeholders POLICY, SERVICES, NOTE, EMPTY, SNAPSHOT and NEW, which stand for files.
	args string
	// shows is a text of its output.
	shows string
	// refuses is a part of the reason why it cannot answer.
	refuses string
}

const (
	readOnly     = "this is an archive, which can only be read; ask an agent, without --log"
	needsFlows   = "--log-flows"
	webToDB      = "--from default/web --to default/db --port 80"
	ignoresState = "this command does not read the state; leave the flag out"
)

var logCases = map[string]logCase{
	"apply":                  {args: "POLICY", refuses: readOnly},
	"diff":                   {args: "SERVICES", shows: "5 unchanged"},
	"get":                    {shows: "guard"},
	"assertion check":        {shows: "kept"},
	"assertion delete":       {args: "db", refuses: readOnly},
	"audit at":               {args: "now", shows: "guard"},
	"audit bisect":           {args: "--from default/early --to 10.0.0.11 --port 80", shows: "guard"},
	"audit diff":             {args: "1 now", shows: "guard"},
	"audit provenance":       {args: "ipcache 10.0.0.10", shows: "web"},
	"audit outages":          {refuses: needsFlows},
	"audit reach":            {args: "--to db --at now", shows: "default/web"},
	"audit replay":           {args: "POLICY", refuses: needsFlows},
	"audit verify":           {refuses: "an archive has no record of the tables that were in force"},
	"audit why":              {args: webToDB, shows: "guard"},
	"bgp peers":              {refuses: "only a running agent knows its sessions"},
	"bgp routes":             {shows: "10.0.0.0/24"},
	"bpf backends list":      {shows: "10.0.0.11"},
	"bpf class list":         {shows: "web"},
	"bpf nat list":           {refuses: "only a running agent can list its current flows"},
	"bpf ct list":            {refuses: "only a running agent can list its current flows"},
	"bpf endpoint list":      {shows: "web"},
	"bpf fqdn list":          {shows: "203.0.113.7"},
	"bpf frontends list":     {shows: "192.0.2.200"},
	"bpf ipcache list":       {shows: "10.0.0.10"},
	"bpf l2_addresses list":  {shows: "192.0.2.200"},
	"bpf lb list":            {shows: "192.0.2.200"},
	"bpf metrics list":       {refuses: "an archive has no kernel"},
	"bpf policy list":        {shows: "guard"},
	"bpf short_ipv6 list":    {shows: "2001:db8::1"},
	"bpf snat_nodes list":    {shows: "bravo"},
	"bpf source_ranges list": {shows: "198.51.100.0/24"},
	"bpf tunnels list":       {shows: "10.0.1.0/24"},
	"certificate create":     {args: "ben -o NEW", refuses: readOnly},
	"certificate list":       {shows: "anna"},
	"certificate renew":      {args: "anna -o NEW", refuses: readOnly},
	"certificate revoke":     {args: "anna", refuses: readOnly},
	"cluster corrections":    {args: "-o json", shows: "since"},
	"cluster pools":          {shows: "10.244.0.0/14"},
	"cluster status":         {shows: "bravo"},
	"clustermesh connect":    {args: "192.0.2.101 --token x", refuses: readOnly},
	"clustermesh describe":   {refuses: "the log does not have the certificate"},
	"clustermesh disconnect": {args: "west", refuses: readOnly},
	"clustermesh export":     {args: "west --all", refuses: readOnly},
	"clustermesh invite":     {refuses: readOnly},
	"clustermesh status":     {shows: "west"},
	"encrypt rotate":         {refuses: readOnly},
	"encrypt status":         {shows: "bravo"},
	"endpoint add":           {args: "new --netns NEW", refuses: readOnly},
	"endpoint adopt":         {args: "new --netns NEW", refuses: readOnly},
	"endpoint config":        {args: "web PolicyAuditMode=Enabled", refuses: readOnly},
	"endpoint delete":        {args: "web", refuses: readOnly},
	"endpoint get":           {args: "web", shows: "10.0.0.10"},
	"endpoint label":         {args: "web a=b", refuses: readOnly},
	"endpoint list":          {shows: "10.0.0.10"},
	"endpoint release":       {args: "adopted", refuses: readOnly},
	"fqdn cache list":        {shows: "api.example.com"},
	"fqdn log":               {refuses: "an archive does not have the logs of the proxies"},
	"http log":               {refuses: "an archive does not have the logs of the proxies"},
	"identity list":          {shows: "app=web"},
	"log append":             {args: "NOTE", refuses: readOnly},
	"log append note":        {args: "--stream deploy --json 1", refuses: readOnly},
	"log backup":             {args: "NEW", shows: "revision"},
	"log confirm-backup":     {args: "1", refuses: readOnly},
	"log export":             {args: "-f -", shows: "alpha"},
	"log follow":             {args: "NEW", refuses: "an archive gets no new events"},
	"log head":               {refuses: "an archive cannot sign"},
	"log read":               {shows: "guard"},
	"log revert":             {args: "8 --alone", refuses: readOnly},
	"undo":                   {args: "8 --alone --yes", refuses: readOnly},
	"guard":                  {args: "true", refuses: "an archive cannot sign"},
	"log tail":               {shows: "dns-changed"},
	"log verify":             {shows: "same"},
	"monitor":                {refuses: "an archive has no kernel"},
	"namespace apply":        {args: "new", refuses: readOnly},
	"namespace list":         {shows: "shop"},
	"cluster rotate-ca":      {refuses: readOnly},
	"cluster upgrade":        {refuses: "only a running agent"},
	"cluster upgrade finish": {refuses: readOnly},
	"cluster retire-ca":      {refuses: readOnly},
	"node add-range":         {args: "bravo", refuses: readOnly},
	"service spread":         {refuses: readOnly},
	"node hand-over":         {refuses: readOnly},
	"node list":              {shows: "bravo"},
	"node remove":            {args: "bravo", refuses: readOnly},
	"observe":                {refuses: needsFlows},
	"policy apply":           {args: "POLICY", refuses: readOnly},
	"policy delete":          {args: "guard", refuses: readOnly},
	"policy diff":            {args: "POLICY EMPTY --known-only", shows: "default/db"},
	"policy get":             {args: "guard", shows: "api.example.com"},
	"policy list":            {shows: "guard"},
	"policy adopt":           {refuses: needsFlows},
	"policy try":             {args: "POLICY", refuses: readOnly},
	"policy suggest":         {refuses: needsFlows},
	"policy unused":          {shows: "no flow record"},
	"policy validate":        {args: "POLICY", shows: "guard"},
	"policy verdict":         {args: webToDB, shows: "guard"},
	"service apply":          {args: "SERVICES", refuses: readOnly},
	"service delete":         {args: "store", refuses: readOnly},
	"service edge delete":    {args: "pool/lan", refuses: readOnly},
	"service edge list":      {shows: "pool/lan"},
	"service export":         {args: "store --withdraw", refuses: readOnly},
	"service exports":        {shows: "store.default.svc"},
	"service get":            {args: "store", shows: "192.0.2.200"},
	"service list":           {shows: "store"},
	"snapshot inspect":       {args: "SNAPSHOT", shows: "default"},
	"snapshot restore":       {args: "SNAPSHOT --all", refuses: readOnly},
	"snapshot save":          {args: "-f NEW", shows: "bravo"},
	"status":                 {shows: "only a running agent knows its kernel"},
	"bugtool":                {args: "-f NEW", shows: "/new"},
	"token create":           {refuses: readOnly},
	"token list":             {shows: "abcdef"},
	"token revoke":           {args: "abcdef", refuses: readOnly},
	"ui":                     {args: "--listen 127.0.0.1:0", shows: "http://127.0.0.1:"},
	"ui link":                {refuses: "`varve ui` shows an archive"},

	"cluster corrections enable": {args: "l7-without-isolation", refuses: readOnly},
}

// runnableCommands returns all commands that do something, also hidden ones.
func runnableCommands() (all []*cobra.Command) {
	root := newApp(nil, io.Discard, io.Discard).root()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for queue := root.Commands(); len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		queue = slices.Concat(queue, cmd.Commands())
		// A group takes any arguments, to report an unknown command.
		if isGroup := cmd.HasSubCommands() && (!cmd.Runnable() || cmd.ValidateArgs([]string{"a", "b", "c"}) == nil); !isGroup {
			all = append(all, cmd)
		}
	}
	return all
}

// Each command answers about the past and from files, or says why it cannot.
func TestEveryCommandTakesAtAndLog(t *testing.T) {
	t.Parallel()
	stored, dir := storePast(t), t.TempDir()
	export, snapshot := filepath.Join(dir, "export.varve"), filepath.Join(dir, "snapshot.varve")
	for _, args := range []string{"log export -f " + export, "snapshot save --at 2 -f " + snapshot} {
		if code, out := runVarve(t, strings.Fields(args+" --log-node alpha --log "+stored.late)...); code != exit.Yes {
			t.Fatalf("varve %s: %s", args, out)
		}
	}
	archived := t.TempDir()
	archiveLog(t, stored.late, archived, 10)
	var names []string
	for _, cmd := range runnableCommands() {
		name, unable := commandName(cmd), inabilityOf(cmd)
		names = append(names, name)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takesAt := cmd.Flags().Lookup("at") != nil
			if takesAt == (unable.noAt != "") {
				t.Fatal("it must either have the flag --at, or an entry in inabilities")
			}
			if !takesAt && !cmd.DisableFlagParsing {
				got := varve(t, nil, "", strings.Fields(name+" --at 1")...)
				if got.code != exit.Usage || !strings.Contains(got.stderr, "--at: "+unable.noAt) {
					t.Errorf("with --at: %+v", got)
				}
			}
			c, ok := logCases[name]
			if unable.noLog != "" || unable.noAt == ignoresState {
				return // these call no API
			} else if !ok {
				t.Fatal("it needs an entry in logCases")
			}
			run := func(from string, more ...string) result {
				created := filepath.Join(t.TempDir(), "new")
				args := strings.NewReplacer(
					"POLICY", tempFile(t, strings.Replace(storedPolicy, "api.", "www.", 1)),
					"SERVICES", tempFile(t, strings.ReplaceAll(storedServices, "store", "other")),
					"NOTE", tempFile(t, `{"note": {"stream": "deploy", "json": "1"}}`), "EMPTY", tempFile(t, ""),
					"SNAPSHOT", snapshot, "NEW", created,
				).Replace(c.args)
				var until *string
				if name == "ui" {
					until = &c.shows
				}
				got := varveUntil(t.Context(), t, nil, "", until, append(strings.Fields(name+" "+args+" --log-node alpha --log "+from), more...)...)
				if name == "snapshot save" && got.code == exit.Yes { // its answer is the file
					return varve(t, nil, "", "node", "list", "--log", created)
				}
				return got
			}
			for _, from := range []string{stored.late, export, archived} {
				got := run(from)
				if c.refuses != "" && (got.code == exit.Yes || !strings.Contains(got.stderr, c.refuses)) {
					t.Errorf("with --log %s, want the reason %q: %+v", from, c.refuses, got)
				}
				failed := got.code == exit.Usage || got.code == exit.Failure
				if c.refuses == "" && (failed || !strings.Contains(got.stdout, c.shows)) {
					t.Errorf("with --log %s, want %q: %+v", from, c.shows, got)
				}
			}
			if !takesAt {
				return
			}
			if name == "snapshot restore" { // its --at stands for the file, and it writes
				got := varve(t, nil, "", "snapshot", "restore", "--at", "2", "--all", "--log-node", "alpha", "--log", export)
				if !strings.Contains(got.stderr, readOnly) {
					t.Errorf("with --at, want the reason %q: %+v", readOnly, got)
				}
				return
			}
			// The answer is the one that was given when the log ended there.
			at := fmt.Sprint("--at=", stored.earlyRevision)
			got, want := run(export, at), run(stored.early)
			sameAnswer := got.code == want.code && got.stdout == want.stdout
			if !sameAnswer || got.code > exit.No || got.stdout == run(export).stdout {
				t.Errorf("with %s:\n%+v\nwant what is not the newest answer:\n%+v", at, got, want)
			}
		})
	}
	for name := range logCases {
		if !slices.Contains(names, name) {
			t.Errorf("logCases has %q, which is no command", name)
		}
	}
	for _, x := range inabilities {
		for name := range strings.SplitSeq(x.commands, ", ") {
			if !slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n+" ", name+" ") }) {
				t.Errorf("inabilities has %q, which is no command", name)
			}
		}
	}
}

// A command that works on this machine must not seem to be about the archive. doctor is the one that changes nothing.
func TestMachineCommandsRefuseLog(t *testing.T) {
	t.Parallel()
	if got := varve(t, nil, "", "doctor", "--log", t.TempDir()); got.code != exit.Usage || !strings.Contains(got.stderr, "--log: "+actsHere) {
		t.Errorf("%+v", got)
	}
}

func TestUnknownNamesGetSuggestions(t *testing.T) {
	t.Parallel()
	stored := storePast(t)
	for _, tt := range []struct {
		args, want string
		code       int
	}{
		{"policy get guarf", "cnp/default/guard", exit.No},
		{"policy get np/default/guard", "cnp/default/guard", exit.No},
		{"policy delete guard -n shop", "cnp/default/guard", exit.No},
		{"policy delete cnp/default/guar", "cnp/default/guard", exit.No},
		{"endpoint get wbe", "default/web", exit.No},
		{"endpoint get shop/web", "default/web", exit.No},
		{"endpoint release wbe", "default/web", exit.No},
		{"bpf policy list --endpoint wbe", "default/web", exit.No},
		{"fqdn cache list wbe", "default/web", exit.No},
		{"policy verdict --from wbe --to db --port 80", "default/web", exit.No},
		{"service get stor", "default/store", exit.No},
		{"service delete stoer", "default/store", exit.No},
		{"service export stoer", "default/store", exit.No},
		{"service edge delete pool/lna", "pool/lan", exit.No},
		{"service edge delete lan", "pool/lan", exit.Usage},
		{"encrypt status brvo", "bravo", exit.No},
		{"bgp routes brvo", "bravo", exit.No},
		{"node list --log-node brvo", "bravo", exit.Yes},
		{"audit provenance ipcache 10.0.0.10 --node brvo", "bravo", exit.No},
		{"audit provenance ipcahce 10.0.0.10", "ipcache", exit.Usage},
		{"bpf ipcahce", "ipcache", exit.Usage},
		{"endpoint list -n shpo", "shop", exit.Yes},
		{"service list -n defaukt", "default", exit.Yes},
		{"policy list -n defaukt -o json", "default", exit.Yes},
		{"certificate revoke ana", "anna", exit.No},
		{"endpoint get wbe --at 2", "", exit.No},
		{"endpoint get mail", "", exit.No},
		{"endpoint list -n shop", "", exit.Yes},
	} {
		got := varve(t, nil, "", strings.Fields("--log-node alpha --log "+stored.late+" "+tt.args)...)
		_, hint, _ := strings.Cut(got.stderr, "; did you mean ")
		hint, _, _ = strings.Cut(hint, "?")
		if got.code != tt.code || hint != tt.want {
			t.Errorf("varve %s: want exit code %d and the suggestion %q: %+v", tt.args, tt.code, tt.want, got)
		}
	}
}
