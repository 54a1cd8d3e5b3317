package setting

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
)

// List collects settings. The zero value is empty.
type List struct {
	scratch cobra.Command // has the flags in the order in which they were added
	heading Heading
	late    bool
	all     []*Setting
}

// Under puts the next settings under a heading.
func (l *List) Under(h Heading) { l.heading, l.late = h, false }

// AtEndOf is Under for a heading that is mainly about another feature.
func (l *List) AtEndOf(h Heading) { l.heading, l.late = h, true }

// All returns the settings in the order of the help.
func (l *List) All() []*Setting {
	return slices.SortedStableFunc(slices.Values(l.all), func(a, b *Setting) int { return cmp.Compare(a.place, b.place) })
}

// AddTo adds the flags to a command, in the order of the help.
func (l *List) AddTo(cmd *cobra.Command) {
	cmd.Flags().SortFlags = false
	for _, s := range l.All() {
		if s.Flag != nil {
			cmd.Flags().AddFlag(s.Flag)
		}
	}
}

// Group describes the values of the chart below a path, and places them in values.yaml. What it needs, each of them needs.
func (l *List) Group(path, comment string) Entry {
	s := &Setting{Heading: l.heading, Path: path, Comment: comment, place: 2 * l.heading.place}
	if l.late {
		s.place++
	}
	l.all = append(l.all, s)
	return Entry{s}
}

// Value adds a value of the chart that a written template reads. preset is its default, in YAML.
func (l *List) Value(path, preset, comment string) Entry {
	return l.Group(path, comment).Preset(preset)
}

// entry returns a new entry for a flag that was just added.
func (l *List) entry(name string) Entry {
	e := l.Group("", "").Pods(AgentPod)
	e.s.Flag = l.scratch.Flags().Lookup(name)
	e.s.Flag.Annotations = map[string][]string{HeadingKey: {l.heading.Title}}
	return e
}

// Add adds a flag whose syntax follows from the type of its field. An int64 is a size in bytes.
func (l *List) Add[T any](field *T, name string, preset T, usage string) Entry {
	flags := l.scratch.Flags()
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
		return l.entry(name).Schema("maximum: 65535")
	case *int64:
		return l.Custom(cmdline.Size(to, *to), name, usage).Schema(IsSize)
	case *time.Duration:
		return l.Custom(cmdline.Duration(to, *to), name, usage).Schema(IsDuration)
	default:
		panic(fmt.Sprintf("--%s: no flag takes a %T; use List.Custom", name, preset))
	}
	return l.entry(name)
}

// Custom adds a flag with a syntax of its own.
func (l *List) Custom(value pflag.Value, name, usage string) Entry {
	l.scratch.Flags().Var(value, name, usage)
	return l.entry(name)
}

// Array adds a repeatable flag whose items may contain commas.
func (l *List) Array(field *[]string, name, usage string) Entry {
	l.scratch.Flags().StringArrayVar(field, name, nil, usage)
	return l.entry(name)
}

// Choice adds a flag that takes one of some words.
func (l *List) Choice(field *string, name, preset, usage string, of ...string) Entry {
	cmdline.AddChoiceFlag(&l.scratch, field, name, preset, usage, of...)
	return l.entry(name).Schema("enum: [" + strings.Join(of, ", ") + "]")
}

// Prefix adds a flag that takes a CIDR, or nothing.
func (l *List) Prefix(field *netip.Prefix, name, usage string) Entry {
	return l.Custom(prefixValue{field}, name, usage)
}
