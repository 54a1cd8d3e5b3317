package agentcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/node"
)

// Doctor returns `varve doctor`.
func Doctor(out *output.Printer, configFile string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose what keeps varve from working on this machine",
		Long: `
Diagnose what keeps varve from working on this machine: kernel, modules, file systems,
clock, ports, routes, firewalls, CNI files and network managers. Each finding says what it
breaks, and how to fix it. The command changes nothing. The exit code is 1 if a finding is
a fault, and else 4 if a check could not look. Other warnings do not count.

It also prints how the agent would start, and why: create, continue, join, catch up,
recover or wait. A node that cannot start by itself counts as a fault.

Run it as root, before or after the installation. It takes all settings of 'varve agent':
flags, environment and configuration file. If an agent runs, it takes that one's.`,
		Example: "  varve doctor\n  varve doctor --cni --enable-ipsec\n  varve doctor -o json",
		Args:    cmdline.NoArgs,
	}
	given := addAgentSettings(configFile, cmd)
	given.hide()
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		needs, err := given.ofThisMachine(cmd, configFile, "the doctor looks only at")
		if err != nil {
			return err
		}
		needs.LoadPrograms = func() error { return tryPrograms(&given.cfg) }
		found := diagnose(cmd.Context(), given, needs)
		answer := found.Answer()
		if out.Format == output.Table {
			showFindings(out, found)
			return report.Exit(answer)
		}
		doc, err := json.Marshal(found)
		if err != nil {
			return err
		}
		return cmp.Or(report.PrintDocument(out, doc, answer), report.Exit(answer))
	}
	return out.WithFlag(cmd)
}

// WriteFindings writes the findings for the bugtool. It loads no programs, since the agent has.
func WriteFindings(ctx context.Context, configFile string, socket string, w io.Writer) error {
	given := addAgentSettings(configFile, &cobra.Command{})
	if err := given.set.Set("socket", socket); err != nil {
		return err
	}
	needs, err := machineNeeds(ctx, configFile, given)
	if err != nil {
		return err
	}
	encoder := json.NewEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(diagnose(ctx, given, needs))
}

// diagnose checks the machine, and adds how its agent would start.
func diagnose(ctx context.Context, given *agentSettings, needs doctor.Config) doctor.Report {
	found := doctor.Run(ctx, needs)
	found.Findings = append(found.Findings, given.unseen...)
	start, err := agent.PlanStart(ctx, given.cfg)
	if err == nil {
		found.Start, found.OK = &start, found.OK && !start.Blocked
		return found
	}
	found.Findings = append(found.Findings, doctor.Finding{
		Check: "state", Severity: doctor.Warning, Problem: "the state directory cannot be read: " + err.Error(),
		Breaks: "the agent may not start", Remedy: "sudo varve doctor", Unseen: true,
	})
	return found
}

// tryPrograms loads the programs that the settings need, with maps of their own, and releases them.
func tryPrograms(cfg *node.Config) error {
	objs, err := bpf.LoadUnpinned(map[string]uint32{"ct4": 1024, "ct6": 1024})
	if err != nil {
		return err
	}
	defer objs.Close()
	uplinks, err := objs.LoadUplinks(cfg.MaglevPlaces, cfg.Encryption != nil)
	if err != nil {
		return err
	}
	uplinks.Close()
	if cfg.Services != nil && cfg.Services.Sockets {
		sockets, err := objs.LoadSockets()
		if err != nil {
			return err
		}
		sockets.Close()
	}
	if cfg.SockOps {
		sockOps, err := objs.LoadSockOps()
		if err != nil {
			return err
		}
		sockOps.Close()
	}
	return nil
}

func showFindings(out *output.Printer, r doctor.Report) {
	found := map[string]bool{}
	for _, f := range r.Findings {
		severity := out.Colors.Warn.Sprint(f.Severity)
		if f.Severity == doctor.Fault {
			severity = out.Colors.Bad.Sprint("FAULT")
		}
		found[f.Check] = true
		// No table, which would break the lines of a command.
		fmt.Fprintf(out.Stdout, "%s %s: %s\n  breaks: %s\n  remedy: %s\n", severity, f.Check, f.Problem, f.Breaks, f.Remedy)
		for _, command := range f.Commands {
			fmt.Fprintln(out.Stdout, "    "+command)
		}
		fmt.Fprintln(out.Stdout)
	}
	if s := r.Start; s != nil {
		fmt.Fprintf(out.Stdout, "start: %s\n  reason: %s\n", s.Action, s.Reason)
		if len(s.Rebuilds) > 0 {
			fmt.Fprintf(out.Stdout, "  rebuilds: %s\n", strings.Join(s.Rebuilds, ", "))
		}
		fmt.Fprintln(out.Stdout)
	}
	var good []string
	for _, check := range r.Checks {
		if !found[check] {
			good = append(good, check)
		}
	}
	fmt.Fprintf(out.Stdout, "%s: %s\n", out.Colors.Good.Sprint("ok"), strings.Join(good, ", "))
}
