package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns/process"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/integrations/cni"
	"github.com/varve-net/varve/internal/feature/bgp/dismiss"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/owned"
)

// cleanupItem is one thing that `varve cleanup` removes, as printed by -o json.
type cleanupItem struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Action string `json:"action"`
	Done   bool   `json:"done"`
	Error  string `json:"error,omitempty"`
}

func (a *app) cleanupCommand() *cobra.Command {
	var yes, dryRun, state, stay bool
	agentFlags := a.agentCommand().Flags()
	cmd := &cobra.Command{
		Use:   "cleanup",
		Short: "Remove everything that varve has put on this machine",
		Long: `
Remove everything that varve has put on this machine: containers' interfaces, programs,
maps, routes, firewall rules, sockets. Kernel settings get their old values back. The
command lists what it will remove, and asks first. The log stays unless you give
--delete-state. Files that varve has not written always stay.

Stop the agent first. Run the command in the network namespace in which the agent ran, and
with the same settings: flags, environment or configuration file.`,
		Example: "  varve cleanup --dry-run\n  varve cleanup --yes --delete-state",
		Args:    noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.output != formatTable && !yes && !dryRun {
				return usagef("--output %s: the command cannot ask for a confirmation; give --yes, or --dry-run to see what would be removed", a.output)
			}
			if s := cmd.Flags().Lookup("socket"); s != nil && s.Changed {
				if err := agentFlags.Set("socket", a.socket); err != nil {
					return err
				}
			}
			if err := loadConfig(agentFlags); err != nil {
				return &exitError{code: exitUsage, err: err}
			}
			err := a.cleanup(cmd.Context(), func(name string) string { return agentFlags.Lookup(name).Value.String() }, yes, dryRun, state)
			if err == nil && stay {
				<-cmd.Context().Done()
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.BoolVarP(&yes, "yes", "y", false, "do not ask")
	flags.BoolVar(&dryRun, "dry-run", false, "only show what would be removed")
	flags.BoolVar(&state, "delete-state", false, "delete the state directory too: the log, its history and the flow record are lost")
	flags.BoolVar(&stay, "stay", false, "do not end after the cleanup; for a DaemonSet, whose pods must keep running")
	for _, name := range []string{"state-dir", "bpf-root", "dns-socket", "cni-conf-dir", "cni-bin-dir", configFlag} {
		flags.AddFlag(agentFlags.Lookup(name))
	}
	return a.withOutput(cmd)
}

// cleanup finds what varve has left on the machine, asks the user, and removes it. setting returns one of the
// agent's settings by its name.
func (a *app) cleanup(ctx context.Context, setting func(string) string, yes, dryRun, state bool) error {
	socket, dir := setting("socket"), setting("state-dir")
	if err := refuseIfAgentRuns(ctx, socket); err != nil {
		return err
	}
	left, release, err := dataplane.Leftovers(ctx, dataplane.Config{PinDir: setting("bpf-root"), HostRecord: agent.HostRecord(dir)}, endpoint.HostPrefix)
	if errors.Is(err, dataplane.ErrPinsBusy) {
		return answerNof("%w", err)
	}
	if err != nil {
		return err
	}
	defer func() { _ = release() }()
	dnsSocket := setting("dns-socket")
	if dnsSocket == "" {
		dnsSocket = filepath.Join(filepath.Dir(socket), filepath.Base(agent.DefaultDNS))
	}
	left = append(append(leftoverProxy(ctx, dnsSocket), left...), leftoverFiles(socket, dnsSocket, dir, state)...)
	left = append(left, leftoverSpeaker(link.FolderOf(socket))...)
	// The order matters. Withdraw all routes before anything else. Then remove the interfaces of varve's containers,
	// so that none has an interface without policy. Containers that another network connected keep running:
	// remove the BPF programs that send their packets to the proxy, then end the proxy, then remove the rest.
	order := map[string]int{"BGP": -4, "interface": -3, "pins": -2, "process": -1}
	slices.SortStableFunc(left, func(a, b dataplane.Leftover) int { return cmp.Compare(order[a.Kind], order[b.Kind]) })
	files, err := cni.Leftovers(setting("cni-conf-dir"), setting("cni-bin-dir"), cni.DefaultCacheDir, socket)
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
	if a.output == formatTable {
		if len(left) == 0 {
			fmt.Fprintln(a.stdout, "nothing of varve is left on this machine")
			return nil
		}
		g := newGrid("KIND", "NAME", "ACTION")
		for _, l := range items {
			g.add(l.Kind, l.Name, l.Action)
		}
		a.printGrid(g, "")
	}
	if !dryRun && !yes && !a.confirm() {
		return answerNof("nothing was removed")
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
	if a.output != formatTable {
		doc, err := json.Marshal(items)
		if err != nil {
			return err
		}
		errs = append(errs, a.printJSON(doc))
	}
	return errors.Join(errs...)
}

// confirm asks the user for a confirmation.
func (a *app) confirm() bool {
	fmt.Fprint(a.stdout, "\nDo all this? [y/N] ")
	line, _ := bufio.NewReader(a.stdin).ReadString('\n')
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}

func refuseIfAgentRuns(ctx context.Context, socket string) error {
	c, err := api.New(socket)
	if err != nil {
		return &exitError{code: exitUsage, err: fmt.Errorf("--socket: %w", err)}
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	s, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return nil // if an agent runs but does not answer, dataplane.Leftovers finds that its pins are in use
	}
	return answerNof("an agent runs (pid %d) and would put everything back; stop it first: `systemctl stop varve-agent`, or `kill %d`", s.Msg.Pid, s.Msg.Pid)
}

// leftoverProxy finds a DNS proxy that still runs after its agent has ended.
func leftoverProxy(ctx context.Context, socket string) []dataplane.Leftover {
	proxy, ok := process.Find(ctx, socket)
	if !ok {
		return nil
	}
	return []dataplane.Leftover{{Kind: "process", Name: fmt.Sprintf("DNS proxy, pid %d", proxy.PID), What: "end", Remove: proxy.Stop}}
}

// leftoverSpeaker finds a BGP speaker, or its empty folder.
func leftoverSpeaker(f link.Folder) []dataplane.Leftover {
	if files, err := os.ReadDir(string(f)); err != nil || !f.Wanted() && len(files) > 0 {
		return nil
	}
	return []dataplane.Leftover{{Kind: "BGP", Name: string(f), What: "withdraw all routes, end the speaker, and remove", Remove: func() error { return errors.Join(dismiss.Speaker(f), f.Remove()) }}}
}

func leftoverFiles(socket, dnsSocket, stateDir string, state bool) (found []dataplane.Leftover) {
	remove := func(path string) func() error {
		return func() error {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return nil
		}
	}
	for _, path := range []string{socket, dnsSocket} {
		if st, err := os.Lstat(path); err == nil && st.Mode()&fs.ModeSocket != 0 {
			found = append(found, dataplane.Leftover{Kind: "socket", Name: path, What: "remove", Remove: func() error {
				err := remove(path)()
				if dir := filepath.Dir(path); dir == filepath.Dir(agent.DefaultSocket) {
					_ = os.Remove(dir) // the agent made the folder; Remove fails if others have files in it
				}
				return err
			}})
		}
	}
	if _, err := os.Stat(stateDir); err != nil {
		return found
	}
	if state {
		found = append(found, dataplane.Leftover{
			Kind: "state", Name: stateDir, What: "delete the log and varve's other files in it", Remove: func() error { return removeState(stateDir) },
		})
		others, _ := owned.State.Others(stateDir) // removeState reports an error
		for _, path := range others {
			found = append(found, dataplane.Leftover{Kind: "file", Name: filepath.Join(stateDir, path), What: "stays: varve has not written it"})
		}
		return found
	}
	if record := agent.HostRecord(stateDir); exists(record) {
		found = append(found, dataplane.Leftover{Kind: "file", Name: record, What: "remove", Remove: remove(record)})
	}
	return found
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// removeState removes varve's files from a state directory. It also removes the directory, unless that is a mount
// point or a link, or has files of others.
func removeState(dir string) error {
	if err := owned.State.Clear(dir); err != nil {
		return err
	}
	err := syscall.Rmdir(dir)
	if err == nil || errors.Is(err, syscall.EBUSY) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENOTEMPTY) {
		return nil
	}
	return err
}
