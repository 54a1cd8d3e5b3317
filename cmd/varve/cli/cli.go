// Package cli is the varve command. Its subcommands use the agent's API. Only a few need no agent, such as
// policy test, version and completion. With --log, this process answers the same API itself, from an archive.
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/bugtool"
	"github.com/varve-net/varve/integrations/kubernetes"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/internal/nearest"
	"github.com/varve-net/varve/internal/version"
	"github.com/varve-net/varve/server/offline"
)

// Run executes a command line, given without the program's name, and returns the exit code: 0 for success or
// yes, 1 if the answer is no, 2 for a mistake in the command line, 3 if the agent cannot be reached or
// something else failed, 4 if an answer about the cluster lacks some node. It stops when ctx ends.
func Run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	kubernetes.ResolveServiceNames() // for the agent, and for the commands of `kubectl varve`
	return newApp(stdin, stdout, stderr).run(ctx, args)
}

// app has the settings and connections of one execution of the command.
type app struct {
	stdin  io.Reader
	stdout io.Writer
	stderr io.Writer
	now    func() time.Time
	zone   *time.Location // time zone for output
	// agentConfig is the default file with the agent's settings.
	agentConfig string

	socket  string
	server  string // HOST[:PORT] of a remote agent, instead of the socket
	context string // name of a saved context
	archive string // file or directory that --log names
	node    string // node that --log-node names
	flows   string // folder that --log-flows names
	output  string
	wide    bool // -o wide: tables have all columns
	noColor bool
	// recursive: subfolders are read too.
	recursive bool
	// linearizable: the agent asks the leader before it answers.
	linearizable bool
	colors       palette

	// unknownCmdErr is the error if `varve help` was called for a command that does not exist.
	unknownCmdErr error
	// running becomes true when a command's own code starts. Errors before that are mistakes in the command
	// line.
	running         bool
	command         string // such as "audit replay"
	nodeWidth       int    // of the column for the node
	printedRows     bool   // a table was not empty
	client          *api.Client
	offline         *offline.Server  // answers client's calls if archive is set
	bugtoolArchive  *bugtool.Archive // the unpacked archive of `varve bugtool`, or nil
	downloaded      *archive.Copy    // the whole log of a cluster's archive, or nil
	archiveReader   *archive.Reader  // reads the parts of a cluster's archive that a question needs; or nil
	archiveWarnings []string         // were printed
	ctx             context.Context  // of run; it ends a download
}

func newApp(stdin io.Reader, stdout, stderr io.Writer) *app {
	return &app{
		stdin: stdin, stdout: stdout, stderr: stderr, now: time.Now, zone: time.Local,
		agentConfig: "/etc/varve/config.yaml", output: formatTable,
	}
}

func (a *app) run(ctx context.Context, args []string) int {
	a.ctx = ctx
	root := a.root()
	root.SetArgs(momentArgs(args))
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		err = a.unknownCmdErr
	}
	if err = errors.Join(err, a.close()); err == nil {
		return exitYes
	}
	if !a.running {
		err = &exitError{code: exitUsage, err: fmt.Errorf("%w; see `%s --help`", err, cmd.CommandPath())}
	}
	message, code := explain(ctx, err)
	for line := range strings.Lines(message) {
		fmt.Fprintf(a.stderr, "varve: %s\n", strings.TrimRight(line, "\n"))
	}
	return code
}

// close closes the connection or the archive.
func (a *app) close() (err error) {
	if a.client != nil {
		a.client.Close()
	}
	if a.offline != nil {
		err = a.offline.Close()
	}
	if a.archiveReader != nil {
		a.warnOfArchive(a.archiveReader.Warnings()...)
		err = errors.Join(err, a.archiveReader.Close())
	}
	if a.downloaded != nil {
		err = errors.Join(err, a.downloaded.Close())
	}
	if a.bugtoolArchive != nil {
		err = errors.Join(err, a.bugtoolArchive.Close())
	}
	return err
}

func (a *app) root() *cobra.Command {
	root := group("varve", "Networking and security for Linux containers, based on a replicated log", `
varve connects containers and enforces who may talk to whom. Its whole state is one log
of events, from which the content of its BPF maps is computed.

Exit codes: 0 yes or success, 1 the answer is no, 2 wrong usage, 3 the agent cannot be
reached, or something broke, 4 an answer about the cluster lacks some node.`, `
  varve agent
  varve endpoint add web --netns web --labels app=web
  varve policy apply -f web.yaml
  varve monitor --type drop
  varve status --verify`)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return cmp.Or(unknownCommand(cmd), explainNoAt(cmd, err), flagError(err))
	})
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if a.unknownCmdErr = unknownCommand(cmd); a.unknownCmdErr == nil {
			help(cmd, args)
		}
	})
	root.SetHelpCommand(helpCommand())
	root.Version = version.String()
	root.SetVersionTemplate("varve {{.Version}}\n")
	// Groups of commands are runnable only to report an unknown command, so help must not show them as
	// runnable.
	registerHelpFuncs()
	root.SetUsageTemplate(strings.NewReplacer(
		"{{if .Runnable}}", "{{if and .Runnable (not .HasAvailableSubCommands)}}",
		"{{.LocalFlags.FlagUsages | trimTrailingWhitespaces}}", "{{fit .LocalFlags}}",
		"{{.InheritedFlags.FlagUsages | trimTrailingWhitespaces}}", "{{fit .InheritedFlags}}",
	).Replace(root.UsageTemplate()))
	root.SetHelpTemplate(strings.Replace(root.HelpTemplate(), ". | trimTrailingWhitespaces", "fill .", 1))
	flags := root.PersistentFlags()
	flags.StringVar(&a.socket, "socket", "", "the agent's unix socket (default $"+api.SocketEnv+" or "+api.DefaultSocket+")")
	flags.StringVar(&a.server, "server", "", "connect to a node over TCP, HOST[:PORT], with the credential of the context or of $"+credentialEnv+" (default $"+serverEnv+")")
	flags.StringVar(&a.context, "context", "", "connect to the server of a context, see 'varve context' (default $"+contextEnv+", then the one chosen with 'varve context use')")
	_ = root.RegisterFlagCompletionFunc("context", func(_ *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return contextNames(prefix), cobra.ShellCompDirectiveNoFileComp
	})
	flags.StringVar(&a.archive, "log", "", "answer from an exported log, a state directory, a cluster's archive (s3://BUCKET/PREFIX or a folder) or an archive of varve bugtool instead of asking an agent")
	flags.StringVar(&a.node, "log-node", "", "with --log: answer as the agent of this node (default: the node that wrote the archive)")
	flags.StringVar(&a.flows, "log-flows", "", "with --log: read flows from this copy of a node's folder \"flows\" (default: the one in the state directory)")
	_ = root.MarkPersistentFlagFilename("log")
	_ = root.MarkPersistentFlagDirname("log-flows")
	flags.BoolVar(&a.linearizable, "linearizable", false, "ask the cluster's leader first, so that the answer has every change that was acknowledged before (default: the node answers at once from its own copy of the log)")
	flags.BoolVar(&a.noColor, "no-color", false, "print without colours, as if NO_COLOR were set")
	root.PersistentPreRun = func(*cobra.Command, []string) { a.colors = newPalette(a.coloured(a.stdout)) }

	root.AddGroup(
		&cobra.Group{ID: groupRun, Title: "Run:"},
		&cobra.Group{ID: groupCluster, Title: "Many machines:"},
		&cobra.Group{ID: groupChange, Title: "Connect and protect:"},
		&cobra.Group{ID: groupLook, Title: "Look inside:"},
		&cobra.Group{ID: groupOther, Title: "Other:"},
	)
	root.SetHelpCommandGroupID(groupOther)
	root.SetCompletionCommandGroupID(groupOther)
	add := func(id string, cmds ...*cobra.Command) {
		for _, c := range cmds {
			c.GroupID = id
			root.AddCommand(c)
		}
	}
	add(groupRun, a.agentCommand(), a.dnsProxyCommand(), a.demoCommand(), a.statusCommand(), a.doctorCommand(), a.cniCommand(), a.cleanupCommand())
	add(groupCluster, a.clusterCommand(), a.clustermeshCommand(), a.nodeCommand(), a.encryptCommand(), a.tokenCommand(), a.certificateCommand())
	add(groupChange, a.endpointCommand(), a.namespaceCommand(), a.policyCommand(), a.serviceCommand())
	add(groupLook, a.identityCommand(), a.bpfCommand(), a.bgpCommand(), a.monitorCommand(), a.observeCommand(), a.fqdnCommand(), a.httpCommand(), a.logCommand(), a.snapshotCommand(), a.auditCommand(), a.uiCommand(), a.bugtoolCommand(), a.monitoringCommand())
	add(groupOther, a.contextCommand(), a.migrateCommand(), a.versionCommand(), a.kubernetesCommand(), manCommand())
	a.prepareCommand(root)
	return root
}

// Groups of commands in the help text.
const (
	groupRun     = "run"
	groupCluster = "cluster"
	groupChange  = "change"
	groupLook    = "look"
	groupOther   = "other"
)

// prepareCommand prepares a command and its subcommands. It makes each set a.running when it starts, and removes the empty
// lines around the help texts.
func (a *app) prepareCommand(cmd *cobra.Command) {
	cmd.Long, cmd.Example = strings.TrimSpace(cmd.Long), strings.Trim(cmd.Example, "\n")
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(c *cobra.Command, args []string) error {
			a.running, a.command = true, commandName(c)
			if why := inabilityOf(c).noLog; why != "" && a.archive != "" {
				return usagef("--log: %s", why)
			}
			return run(c, args)
		}
	}
	for _, c := range cmd.Commands() {
		a.prepareCommand(c)
	}
}

// group makes a command that only has subcommands.
func group(use, short, long, example string) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Long: long, Example: example,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				cmd.SetOut(cmd.ErrOrStderr())
				_ = cmd.Help()
				return &exitError{code: exitUsage}
			}
			return usagef("%w; see `%s --help`", unknownCommand(cmd), cmd.CommandPath())
		},
	}
}

// unknownCommand returns an error if the first argument of a group is not one of its commands. cobra checks
// the flags first, so it would report an unknown flag instead.
func unknownCommand(cmd *cobra.Command) error {
	if !cmd.HasSubCommands() || cmd.Flags().NArg() == 0 {
		return nil
	}
	name, hint := cmd.Flags().Arg(0), ""
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		hint = fmt.Sprintf("; did you mean %q?", strings.Join(near, " or "))
	} else {
		hint = nearest.Hint(name, nearest.Names(slices.Values(cmd.Commands()), (*cobra.Command).Name))
	}
	return fmt.Errorf("unknown command %q for %q%s", name, cmd.CommandPath(), hint)
}

func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]...",
		Short: "Show how a command is used",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			var names []string
			if about, _, err := cmd.Root().Find(args); err == nil {
				for _, c := range about.Commands() {
					names = append(names, c.Name()+"\t"+c.Short)
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err == nil && about.HasSubCommands() && len(rest) > 0 {
				err = about.ParseFlags(rest)
			}
			if err = cmp.Or(err, unknownCommand(about)); err != nil {
				return err
			}
			return about.Help()
		},
	}
}

// withClient makes the RunE of a command that needs the agent's API.
func (a *app) withClient(run func(*api.Client, *cobra.Command, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.dial()
		if err != nil {
			return err
		}
		return run(c, cmd, args)
	}
}

// dial returns a client of the agent, or with --log a client that this process answers from the archive.
func (a *app) dial() (*api.Client, error) {
	if a.linearizable && a.archive != "" {
		return nil, usagef("--linearizable: cannot be combined with --log")
	}
	if a.client == nil && a.archive != "" {
		return a.dialArchive()
	}
	if a.client == nil {
		address, credentials, err := a.target()
		if err != nil {
			return nil, err
		}
		options := []api.Option{api.WithoutSession()}
		if credentials != nil {
			options = append(options, api.WithCredentials(credentials))
		}
		if a.linearizable {
			options = append(options, api.WithLinearizable())
		}
		c, err := api.New(address, options...)
		if err != nil {
			return nil, usagef("%s: %w", map[bool]string{true: "--server", false: "--socket"}[credentials != nil], err)
		}
		a.client = c
	}
	return a.client, nil
}
