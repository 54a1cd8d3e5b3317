package cli

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/version"
)

// versionCommand returns `varve version`.
func versionCommand(out *output.Printer) *cobra.Command {
	return out.WithFlag(&cobra.Command{
		Use:   "version",
		Short: "Show the version of varve",
		Args:  cmdline.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			v := version.Get()
			if out.Format != output.Table {
				doc, err := json.Marshal(v)
				if err != nil {
					return err
				}
				return out.PrintJSON(doc)
			}
			fmt.Fprintf(out.Stdout, "varve %s", v.Version)
			if v.Commit != "" {
				fmt.Fprintf(out.Stdout, ", commit %.12s", v.Commit)
				if v.Modified {
					fmt.Fprint(out.Stdout, " with changes")
				}
			}
			fmt.Fprintf(out.Stdout, ", %s, %s\n", v.Go, v.Platform)
			return nil
		},
	})
}
