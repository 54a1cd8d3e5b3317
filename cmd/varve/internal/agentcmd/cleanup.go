package agentcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/cni/plugin"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/x/socket"
)

// cleanupItem is one thing that `varve cleanup` removes, as printed by -o json.
type cleanupItem struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Action string `json:"action"`
	Done   bool   `json:"done"`
	Error  string `json:"error,omitempty"`
}

// Cleanup returns `varve cleanup`.
func Cleanup(out *output.Printer, configFile string) *cobra.Command {
	var yes, dryRun, state, stay bool
	agentFlags := agentflags.Set(configFile)
	cmd := &cobra.Command{
		Use:   "cleanup",
		Short: "Remove everything that varve has put on this machine",
		Long: `
Remove everything that varve has put on this machine: containers' interfaces, eBPF programs,
maps, routes, firewall rules, sockets. Kernel settings get their old values back. The
command lists what it will remove, and asks first. The log stays unless you give
--delete-state. Files that varve has not written always stay.

Stop the agent first. Run the command in the network namespace in which the agent ran, and
with the same settings: flags, environment or configuration file.`,
		Example: "  varve cleanup --dry-run\n  varve cleanup --yes --delete-state",
		Args:    cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out.Format != output.Table && !yes && !dryRun {
				return exit.Usagef("--output %s: the command cannot ask for a confirmation; "+
					"give --yes, or --dry-run to see what would be removed", out.Format)
			}
			if s := cmd.Flags().Lookup("socket"); s != nil && s.Changed {
				if err := agentFlags.Set("socket", s.Value.String()); err != nil {
					return err
				}
			}
			if err := setting.Load(agentFlags); err != nil {
				return &exit.Error{Code: exit.Usage, Err: err}
			}
			setting := func(name string) string { return agentFlags.Lookup(name).Value.String() }
			err := cleanup(cmd.Context(), out, cmd.InOrStdin(), setting, yes, dryRun, state)
			if err == nil && stay {
				<-cmd.Context().Done()
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be removed")
	flags.BoolVar(&state, "delete-state", false, "delete the state directory too: the log, its history and the flow record are lost")
	flags.BoolVar(&stay, "stay", false, "do not end after the cleanup; for a DaemonSet, whose pods must keep running")
	for _, name := range []string{"state-dir", "bpf-root", "dns-socket", "cni-conf-dir", "cni-bin-dir", setting.FileFlag} {
		flags.AddFlag(agentFlags.Lookup(name))
	}
	return out.WithFlag(cmd)
}

// cleanup finds what varve has left on the machine, asks the user, and removes it. setting returns one of the
// agent's settings by its name.
func cleanup(ctx context.Context, out *output.Printer, stdin io.Reader, setting func(string) string, yes, dryRun, state bool) error {
	socket, dir := setting("socket"), setting("state-dir")
	if err := refuseIfAgentRuns(ctx, socket); err != nil {
		return err
	}
	kernel := dataplane.Config{PinDir: setting("bpf-root"), HostRecord: node.HostRecord(dir)}
	left, release, err := dataplane.Leftovers(ctx, kernel, datapath.HostPrefix)
	if errors.Is(err, dataplane.ErrPinsBusy) {
		return exit.Nof("%w", err)
	}
	if err != nil {
		return err
	}
	defer func() { _ = release() }() // the lock ends with the process anyway
	dnsSocket := setting("dns-socket")
	if dnsSocket == "" {
		dnsSocket = filepath.Join(filepath.Dir(socket), filepath.Base(node.DefaultDNS))
	}
	left = append(append(LeftoverProxy(ctx, dnsSocket), left...), LeftoverFiles(socket, dnsSocket, dir, state)...)
	folder, remove := nodes.ExistingMark(kernel.PinDir)
	if folder != "" {
		const what = "remove the mark that this machine is a node, and its last host firewall"
		left = append(left, dataplane.Leftover{Kind: "file", Name: folder, What: what, Remove: remove})
	}
	left = append(left, LeftoverSpeaker(speakerlink.FolderOf(socket))...)
	// The order matters. Withdraw all routes before anything else. Then remove the interfaces of varve's containers,
	// so that none has an interface without policy. Containers that another network connected keep running:
	// remove the BPF programs that send their packets to the proxy, then end the proxy, then remove the rest.
	order := map[string]int{"BGP": -4, "interface": -3, "pins": -2, "process": -1}
	slices.SortStableFunc(left, func(a, b dataplane.Leftover) int { return cmp.Compare(order[a.Kind], order[b.Kind]) })
	files, err := plugin.Leftovers(setting("cni-conf-dir"), setting("cni-bin-dir"), plugin.DefaultCacheDir, socket)
	if err != nil {
		return err
	}
	for _, f := range files {
		left = append(left, dataplane.Leftover{Kind: "CNI", Name: f.Path, What: f.What, Remove: f.Remove})
	}
	items := make([]cleanupItem, len(left))
	for i, l := range left {
		items[i] = cleanupItem{Kind: l.Kind, Name: l.Name, Action: l.What}
	}
	if out.Format == output.Table {
		if len(left) == 0 {
			fmt.Fprintln(out.Stdout, "nothing of varve is left on this machine")
			return nil
		}
		g := output.NewGrid("KIND", "NAME", "ACTION")
		for _, l := range items {
			g.Add(l.Kind, l.Name, l.Action)
		}
		out.PrintGrid(g, "")
	}
	if !dryRun && !yes && !confirm(out, stdin) {
		return exit.Nof("nothing was removed")
	}
	var errs []error
	for i, l := range left {
		if dryRun || l.Remove == nil {
			continue
		}
		if err := l.Remove(); err != nil {
			items[i].Error = err.Error()
			errs = append(errs, fmt.Errorf("%s %s: %w", l.Kind, l.Name, err))
			continue
		}
		items[i].Done = true
	}
	if out.Format != output.Table {
		doc, err := json.Marshal(items)
		if err != nil {
			return err
		}
		errs = append(errs, out.PrintJSON(doc))
	}
	return errors.Join(errs...)
}

// confirm asks the user for a confirmation.
func confirm(out *output.Printer, stdin io.Reader) bool {
	fmt.Fprint(out.Stdout, "\nDo all this? [y/N] ")
	line, _ := bufio.NewReader(stdin).ReadString('\n') // no answer means no
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}

// refuseIfAgentRuns asks for no status: an agent that waits or hangs gives none, and may hold no pins.
func refuseIfAgentRuns(ctx context.Context, address string) error {
	path, err := socket.Path(address)
	if err != nil {
		return &exit.Error{Code: exit.Usage, Err: fmt.Errorf("--socket: %w", err)}
	}
	const remedy = "would put everything back; stop it first: `systemctl stop varve-agent`"
	switch pid, listens := listeningProcess(ctx, path); {
	case !listens:
		return nil
	case pid == 0:
		return exit.Nof("an agent may run behind %s, and %s, or remove that socket if none does", path, remedy)
	default:
		return exit.Nof("an agent runs (pid %d) and %s, or `kill %d`", pid, remedy, pid)
	}
}
