package cli

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/setting"
)

// flagSection has the flags below one heading.
type flagSection struct {
	title string
	flags *pflag.FlagSet
}

// flagSections returns the flags of a command by heading. Only `varve agent` has more than one.
func flagSections(cmd *cobra.Command) (sections []flagSection) {
	if commandName(cmd) != "agent" {
		return []flagSection{{title: "Flags", flags: cmd.LocalFlags()}}
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		title := "Common flags" // for --help
		if heading := f.Annotations[setting.HeadingKey]; heading != nil {
			title = heading[0]
		}
		i := slices.IndexFunc(sections, func(s flagSection) bool { return s.title == title })
		if i < 0 {
			i = len(sections)
			sections = append(sections, flagSection{title: title, flags: pflag.NewFlagSet(title, pflag.ContinueOnError)})
			sections[i].flags.SortFlags = false
		}
		sections[i].flags.AddFlag(f)
	})
	return sections
}
