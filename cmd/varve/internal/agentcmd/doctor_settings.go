package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/system"
)

// agentSettings are the agent's settings in a command that does not start one.
type agentSettings struct {
	set   *pflag.FlagSet
	flags agentflags.Agent
	cfg   node.Config
	// unseen has a warning for each input that a running agent has not given.
	unseen []doctor.Finding
}

func addAgentSettings(configFile string, cmd *cobra.Command) *agentSettings {
	s := &agentSettings{set: pflag.NewFlagSet("agent", pflag.ContinueOnError)}
	s.flags.AddAll(cmd, &s.cfg, configFile)
	s.set.AddFlagSet(cmd.Flags()) // without the flags that the command adds later
	return s
}

// hide leaves the list of settings to `varve agent --help`.
func (s *agentSettings) hide() {
	s.set.VisitAll(func(f *pflag.Flag) { f.Hidden = f.Name != setting.FileFlag && f.Name != "socket" })
}

// ofThisMachine is machineNeeds for a command that refuses to work on another machine.
func (s *agentSettings) ofThisMachine(cmd *cobra.Command, configFile, only string) (needs doctor.Config, err error) {
	for _, flag := range []string{"server", "context"} {
		if cmd.Flags().Changed(flag) {
			return needs, exit.Usagef("--%s: %s the machine on which it runs; run it on that node", flag, only)
		}
	}
	needs, err = machineNeeds(cmd.Context(), configFile, s)
	if err != nil {
		return needs, &exit.Error{Code: exit.Usage, Err: err}
	}
	return needs, nil
}

// machineNeeds completes the settings, and returns what they need of the machine. The order is: the command's flags,
// flags and environment of a running agent, the command's environment, the configuration file.
func machineNeeds(ctx context.Context, configFile string, s *agentSettings) (needs doctor.Config, err error) {
	path := s.cfg.Socket
	if !s.set.Changed("socket") {
		first := addAgentSettings(configFile, &cobra.Command{})
		if s.set.Changed(setting.FileFlag) {
			err = first.set.Set(setting.FileFlag, s.flags.Config)
		}
		if err := errors.Join(err, first.load()); err != nil {
			return needs, err
		}
		path = first.cfg.Socket
	}
	path, err = socket.Path(path)
	if err != nil {
		return needs, fmt.Errorf("socket: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, calls.LastAnswerTimeout)
	defer cancel()
	pid, running := listeningProcess(ctx, path)
	if running {
		err = s.takeFrom(pid)
	}
	if err := errors.Join(err, s.load()); err != nil {
		return needs, err
	}
	if err := s.flags.Fill(&s.cfg, io.Discard); err != nil {
		return needs, err
	}
	_ = s.cfg.Connect() // the client for Kubernetes works only in a pod
	needs = doctor.MachineNeeds(&s.cfg)
	needs.Running, needs.AgentPID = running, pid
	if running {
		ranges, several, err := clusterRanges(ctx, path)
		if err == nil {
			needs.Ranges, needs.Peers = ranges, several
		} else {
			s.noteUnseen("ranges", "the agent does not list the cluster's nodes: "+err.Error(), "varve status")
		}
	}
	return needs, nil
}

// load reads the environment and the file. Only root may read the package's file, since it can have a token.
func (s *agentSettings) load() error {
	err := setting.Load(s.set)
	if errors.Is(err, os.ErrPermission) && os.Geteuid() != 0 {
		s.noteUnseen("settings", "the agent's settings cannot be read: "+err.Error(), "run `sudo varve doctor`")
		return nil
	}
	return err
}

func (s *agentSettings) noteUnseen(check, problem, remedy string) {
	s.unseen = append(s.unseen, doctor.Finding{
		Check: check, Severity: doctor.Warning, Problem: problem, Breaks: "a problem may stay hidden", Remedy: remedy, Unseen: true,
	})
}

// listeningProcess reports whether a process listens on a unix socket. pid is 0 if it is hidden from this one.
func listeningProcess(ctx context.Context, path string) (pid int, listens bool) {
	conn, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "unix", path)
	if err != nil {
		return 0, errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.EAGAIN) // EAGAIN: it accepts no calls
	}
	defer conn.Close()
	if peer, err := system.Peer(conn.(*net.UnixConn)); err == nil {
		pid = int(peer.Pid)
	}
	return pid, true
}

// takeFrom sets what is not set yet from the flags and the environment of a running agent, as far as it can read them.
func (s *agentSettings) takeFrom(pid int) error {
	read := func(file string) []string {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
		if err != nil {
			s.noteUnseen("settings", "the settings of the running agent cannot be read: "+err.Error(),
				"run `sudo varve doctor` where the agent's process is visible, or give it the agent's flags")
		}
		return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
	}
	given := map[string]bool{}
	s.set.VisitAll(func(f *pflag.Flag) { given[f.Name] = f.Changed })
	args := read("cmdline")
	if !slices.Contains(args, "agent") {
		return nil
	}
	s.set.ParseErrorsAllowlist.UnknownFlags = true // it may be a newer version
	err := s.set.ParseAll(args[1:], func(f *pflag.Flag, value string) error {
		if given[f.Name] {
			return nil
		}
		if f.Name == setting.FileFlag && value == input.StdinPath {
			return errors.New("it has read them from standard input; give the same file with --config")
		}
		return s.set.Set(f.Name, value)
	})
	environment := read("environ")
	s.set.VisitAll(func(f *pflag.Flag) {
		for _, variable := range environment {
			value, ok := strings.CutPrefix(variable, setting.EnvName(f.Name)+"=")
			hasValue := ok && value != ""
			if hasValue && !f.Changed && setting.IsSetting(f) {
				err = errors.Join(err, s.set.Set(f.Name, value))
			}
		}
	})
	if err != nil {
		return fmt.Errorf("settings of the agent with pid %d: %w", pid, err)
	}
	return nil
}

// clusterRanges asks an agent for the ranges of all nodes, and whether there are several.
func clusterRanges(ctx context.Context, path string) (ranges []netip.Prefix, several bool, err error) {
	c, err := api.New(path)
	if err != nil {
		return nil, false, err
	}
	defer c.Close()
	list, err := c.Nodes.List(ctx, connect.NewRequest(&varvev1.ListNodesRequest{}))
	if err != nil {
		return nil, false, err
	}
	nodes := slices.DeleteFunc(list.Msg.Nodes, (*varvev1.Node).GetLeft)
	for _, n := range nodes {
		for _, text := range n.EndpointCidrs {
			if r, err := netip.ParsePrefix(text); err == nil {
				ranges = append(ranges, r)
			}
		}
	}
	return ranges, len(nodes) > 1, nil
}
