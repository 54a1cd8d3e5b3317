package agentflags

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cmd/varve/internal/settings"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/proxy/dns"
)

// AddAll adds all flags of the agent, and returns all settings. file is the default configuration file.
func (f *Agent) AddAll(cmd *cobra.Command, cfg *agent.Config, df *Proxy, proxy *dns.Config, file string) []*Setting {
	f.Given = cmd.Flags().Changed
	cmd.Flags().SortFlags = false
	l := &list{cmd: cmd}
	f.addNode(l, cfg, file)
	f.addNetwork(l, cfg)
	f.addRecords(l, cfg, df, proxy)
	f.addMachine(l, cfg)
	addPods(l)
	return l.all
}

// Set returns the agent's flags, for a command that needs some of its settings. file is the default
// configuration file.
func Set(file string) *pflag.FlagSet {
	cmd := new(cobra.Command)
	new(Agent).AddAll(cmd, new(agent.Config), new(Proxy), new(dns.Config), file)
	return cmd.Flags()
}

// Settings returns all flags of the agent and all values of the Helm chart, in the order of the help.
func Settings() []*Setting {
	return new(Agent).AddAll(new(cobra.Command), new(agent.Config), new(Proxy), new(dns.Config), "")
}

// list collects settings, and adds their flags to a command.
type list struct {
	cmd         *cobra.Command
	title, note string // of the current heading
	all         []*Setting
}

// heading begins a section of the help and of values.yaml. Only values.yaml shows the note.
func (l *list) heading(title, note string) {
	l.title, l.note = title, note
}

// group describes the values of the chart below a path, and places them in values.yaml. What it needs, each of them needs.
func (l *list) group(path, comment string) *Setting {
	s := &Setting{Heading: l.title, HeadingNote: l.note, Path: path, Comment: comment}
	l.all = append(l.all, s)
	return s
}

// value adds a value of the chart that a written template reads. preset is its default, in YAML.
func (l *list) value(path, preset, comment string) *Setting {
	return l.group(path, comment).preset(preset)
}

// entry returns a new entry for a flag that the command has.
func (l *list) entry(name string) *Setting {
	s := l.group("", "").pods(agentPod)
	s.Flag = l.cmd.Flags().Lookup(name)
	s.Flag.Annotations = map[string][]string{settings.Heading: {l.title}}
	return s
}

// add adds a flag whose syntax follows from the type of its field. An int64 is a size in bytes.
func add[T any](l *list, field *T, name string, preset T, usage string) *Setting {
	flags := l.cmd.Flags()
	*field = preset
	switch to := any(field).(type) {
	case *bool:
		flags.BoolVar(to, name, *to, usage)
	case *string:
		flags.StringVar(to, name, *to, usage)
	case *[]string:
		flags.StringSliceVar(to, name, *to, usage)
	case *int:
		flags.IntVar(to, name, *to, usage)
	case *uint32:
		flags.Uint32Var(to, name, *to, usage)
	case *uint64:
		flags.Uint64Var(to, name, *to, usage)
	case *uint16:
		flags.Uint16Var(to, name, *to, usage)
		return l.entry(name).schema("maximum: 65535")
	case *int64:
		return l.custom(cmdline.Size(to, *to), name, usage).schema(isSize)
	case *time.Duration:
		return l.custom(cmdline.Duration(to, *to), name, usage).schema(isDuration)
	default:
		panic(fmt.Sprintf("--%s: no flag takes a %T; use list.custom", name, preset))
	}
	return l.entry(name)
}

// custom adds a flag with a syntax of its own.
func (l *list) custom(value pflag.Value, name, usage string) *Setting {
	l.cmd.Flags().Var(value, name, usage)
	return l.entry(name)
}

// array adds a repeatable flag whose items may contain commas.
func (l *list) array(field *[]string, name, usage string) *Setting {
	l.cmd.Flags().StringArrayVar(field, name, nil, usage)
	return l.entry(name)
}

// choice adds a flag that takes one of some words.
func (l *list) choice(field *string, name, preset, usage string, of ...string) *Setting {
	cmdline.AddChoiceFlag(l.cmd, field, name, preset, usage, of...)
	return l.entry(name).schema("enum: [" + strings.Join(of, ", ") + "]")
}
