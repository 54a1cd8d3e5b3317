package cli

import (
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// manCommand writes the help texts as man pages, for packages.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use: "man FOLDER", Short: "Write a man page for each command", Args: cobra.ExactArgs(1), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o750); err != nil {
				return err
			}
			prepareForMan(cmd.Root())
			return doc.GenManTree(cmd.Root(), &doc.GenManHeader{Section: "1", Source: "varve", Manual: "varve"}, args[0])
		},
	}
}

// markdown escapes what the generator would take for markup, or for HTML that it leaves out.
var markdown = strings.NewReplacer(`\`, `\\`, "<", `\<`, "*", `\*`, "_", `\_`)

func prepareForMan(cmd *cobra.Command) {
	cmd.DisableAutoGenTag, cmd.Long = true, escapeProse(cmd.Long)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { f.Usage = escapeProse(f.Usage) })
	for _, c := range cmd.Commands() {
		prepareForMan(c)
	}
}

// escapeProse escapes a text, except between backquotes.
func escapeProse(text string) string {
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = markdown.Replace(parts[i])
	}
	return strings.Join(parts, "`")
}
