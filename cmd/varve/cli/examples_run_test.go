package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/proxy/dns"
)

// sandbox runs examples without an effect. Commands run with --log, so the API's real handlers answer within this
// process, and refuse each change. Flags and arguments that name a place get one of the sandbox.
type sandbox struct {
	t     *testing.T
	dir   string
	log   string
	flows string
	root  *cobra.Command // only to look up flags
	// manifests has a file for each group of commands that reads one.
	manifests map[string]string
}

func newSandbox(t *testing.T) *sandbox {
	flows, err := filepath.Abs("../../../internal/ui/incident/flows")
	if err != nil {
		t.Fatal(err)
	}
	policy := tempFile(t, storedPolicy)
	s := &sandbox{
		t:         t,
		dir:       t.TempDir(),
		log:       storePast(t).late,
		flows:     flows,
		root:      newApp(nil, io.Discard, io.Discard).root(),
		manifests: map[string]string{"apply": policy, "diff": policy, "audit": policy, "policy": policy, "service": tempFile(t, storedServices)},
	}
	t.Chdir(s.dir)
	t.Setenv("NOTIFY_SOCKET", "")
	keys := tempFile(t, "1 rfc4106(gcm(aes)) 0123456789abcdef0123456789abcdef01234567 128\n")
	t.Cleanup(runtime.SetDefaultGOMAXPROCS) // the proxy raises it
	t.Cleanup(func() { runAgent, runDNSProxy = agent.Run, proxy.RunProcess })
	// Agent and proxy name all wrong settings at once. One wrong setting keeps them from starting.
	runAgent = func(ctx context.Context, c node.Config) error {
		c.Socket = ""
		if c.Encryption != nil {
			c.Encryption.KeyFile = keys
		}
		return otherSettings(agent.Run(ctx, c), "socket")
	}
	runDNSProxy = func(ctx context.Context, c proxy.ProcessConfig) error {
		c.StateDir = ""
		_, err := dns.Open(ctx, c.Config, nil)
		return otherSettings(err, "state-dir")
	}
	return s
}

// otherSettings returns nil if err is only about the empty setting.
func otherSettings(err error, empty string) error {
	if fmt.Sprint(err) == "configuration: "+empty+": empty" {
		return nil
	}
	return exit.Usagef("%v", err)
}

// runsInSandbox is false for a command that would act on this machine or dial another. Its line is only parsed.
func runsInSandbox(name string) bool {
	_, answersFromLog := logCases[name]
	reachesOutside := slices.Contains([]string{"bugtool", "ui", "log follow"}, name)
	isDaemon := name == "agent" || name == "dns-proxy"
	return isDaemon || (answersFromLog && !reachesOutside)
}

// aboutTheSandbox matches the errors of usage that come from the sandbox's log and input, not from the example.
var aboutTheSandbox = regexp.MustCompile(strings.Join([]string{
	"only a running agent can list",
	"--peers: cannot be combined with --log",
	"varve connected it",
	`revision: \d+: want 1 to`,
	"stdin: holds no event",
}, "|"))

// check returns an error if varve refuses a call as wrong usage. A partial call may lack arguments and required flags.
func (s *sandbox) check(c call, partial bool) error {
	a := newApp(strings.NewReader(c.Stdin), io.Discard, io.Discard)
	a.agentConfig = os.DevNull
	defer a.stdin.removeCopy()
	defer a.conn.Close()
	cmd, err := parseCall(a.root(), c.Args, partial)
	if cmd == nil || err != nil {
		return err
	}
	args := cmd.Flags().Args()
	if err := checkValuesOfNodes(cmd); err != nil {
		return err
	}
	if partial && len(args) == 0 {
		if !hasValue(cmd) {
			return nil // it only names a command or a flag
		}
		for len(args) < 2 && cmd.ValidateArgs(args) != nil {
			args = append(args, "1")
		}
	}
	err = errors.Join(cmd.ValidateArgs(args), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
	if err != nil || !runsInSandbox(commandName(cmd)) {
		return err
	}
	s.confine(cmd, args)
	cmd.SetContext(s.t.Context())
	err = cmd.RunE(cmd, args)
	if err == nil || errors.Is(err, fs.ErrNotExist) || connect.CodeOf(err) == connect.CodeOutOfRange {
		return nil // the sandbox does not have the files and revisions of examples
	}
	message, code := exit.Explain(s.t.Context(), err)
	if code == exit.Usage && !aboutTheSandbox.MatchString(message) {
		return errors.New(message)
	}
	return nil
}

// parseCall finds the command, and parses its flags. It returns no command if the call is complete with that.
func parseCall(root *cobra.Command, args []string, partial bool) (*cobra.Command, error) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	root.InitDefaultVersionFlag()
	cmd, rest, err := root.Find(cmdline.MomentArgs(args))
	if err != nil {
		return nil, err
	}
	cmd.InitDefaultHelpFlag()
	err = cmd.ParseFlags(rest)
	if partial && errors.As(err, new(*pflag.ValueRequiredError)) {
		return nil, nil
	}
	if err == nil && !strings.Contains(cmd.Use, " ") {
		err = cmdline.UnknownCommand(cmd)
	}
	if err != nil || cmd.Flags().Changed("help") {
		return nil, err
	}
	if partial && hasValue(cmd) {
		addMissingFlags(cmd)
	}
	return cmd, nil
}

// hasValue reports whether a flag with a value was given.
func hasValue(cmd *cobra.Command) (found bool) {
	cmd.Flags().Visit(func(f *pflag.Flag) { found = found || f.NoOptDefVal == "" })
	return found
}

// confine replaces all that names a host, a path, an endpoint or a moment, after the flags have parsed it.
func (s *sandbox) confine(cmd *cobra.Command, args []string) {
	group, _, _ := strings.Cut(commandName(cmd), " ")
	place := s.manifests[group]
	if place == "" {
		place = filepath.Join(s.dir, "place")
		if err := os.RemoveAll(place); err != nil {
			s.t.Fatal(err)
		}
	}
	takesPaths := (strings.Contains(cmd.Use, "FILE") && !strings.Contains(cmd.Use, "POLICY...")) ||
		strings.HasSuffix(strings.TrimSuffix(cmd.Use, "..."), "DIR")
	for i := range args {
		if takesPaths || strings.HasSuffix(cmd.Use, "OLD NEW") {
			args[i] = place
		}
	}
	if group == "agent" || group == "dns-proxy" { // they open only their configuration
		if cmd.Flag("config").Value.String() != "-" {
			replaceValue(cmd.Flag("config"), os.DevNull)
		}
		return
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		switch {
		case slices.Contains([]string{"file", "filename", "out", "state-dir"}, f.Name):
			replaceValue(f, place)
		case f.Name == "witness":
			replaceValue(f, filepath.Join(s.dir, "heads"))
		case cmd.Name() == "verdict" && (f.Name == "from" || f.Name == "to"):
			replaceValue(f, "db") // an unknown endpoint would hide a wrong port
		case f.Value.Type() == "moment" && f.Name == "since":
			replaceValue(f, "1")
		case f.Name == "charts":
			replaceValue(f, s.dir)
		case f.Name == "other":
			replaceValue(f, "west="+s.log)
		case f.Value.Type() == "moment":
			replaceValue(f, "now")
		case f.Name == "since" || f.Name == "until":
			replaceValue(f, "1s")
		case f.Name == "wait" || f.Name == "follow" || f.Name == "linearizable":
			replaceValue(f, "0")
		}
	})
	connection := map[string]string{"socket": "", "server": "", "context": "", "log": s.log, "log-flows": "", "log-node": "alpha"}
	if slices.Contains(commandsWithFlows, commandName(cmd)) { // they take time to open
		connection["log-flows"] = s.flows
	}
	for name, value := range connection {
		replaceValue(cmd.Flag(name), value)
	}
}

func replaceValue(f *pflag.Flag, value string) {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		list.Replace([]string{value})
		return
	}
	f.Value.Set(value)
}
