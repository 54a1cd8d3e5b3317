package gitops

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/input"
)

// WithRecursive adds the flag for subfolders to a command that calls FindFiles.
func WithRecursive(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolP("recursive", "R", false,
		"read the subdirectories of a directory that has files of its own; =false leaves them out (default: fail if they have manifests)")
	return cmd
}

// WithTree adds the flags of a command that reads manifests with FindFiles.
func WithTree(cmd *cobra.Command) *cobra.Command {
	return WithHelm(WithCharts(WithVariables(WithRecursive(cmd)), ChartsFlag, ""))
}

// WithHelm adds the flag that renders charts.
func WithHelm(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().Bool("helm", false, "fetch the charts that the manifests name, and render them with the helm in $PATH")
	return cmd
}

// ChartsFlag names the folder with the rendered output of charts.
const ChartsFlag = "charts"

// WithCharts adds a flag for the rendered output of charts. of says whose charts they are.
func WithCharts(cmd *cobra.Command, name, of string) *cobra.Command {
	cmd.Flags().String(name, "", "folder with the rendered output of the Helm charts"+of+": NAMESPACE/RELEASE.yaml or RELEASE.yaml")
	_ = cmd.MarkFlagDirname(name)
	return cmd
}

// WithVariables adds the flag for variables.
func WithVariables(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringArray("var", nil, "NAME=VALUE for a variable ${NAME} that has no value in the repository; repeatable")
	_ = cmd.RegisterFlagCompletionFunc("var", cobra.NoFileCompletions)
	return cmd
}

var assignment = regexp.MustCompile(`(?s)^([A-Za-z_][A-Za-z0-9_]*)=(.*)$`)

// OptionsOf returns what the flags of a command say about reading. It need not have all of them.
func OptionsOf(cmd *cobra.Command, chartsFlag string) (Options, error) {
	options := Options{Stdin: cmd.InOrStdin(), Variables: map[string]string{}}
	options.Recursive, _ = cmd.Flags().GetBool("recursive")
	options.Charts, _ = cmd.Flags().GetString(chartsFlag)
	if info, err := os.Stat(options.Charts); options.Charts != "" && (err != nil || !info.IsDir()) {
		return options, exit.Usagef("--%s: %q is no folder; name one with a file RELEASE.yaml for each chart", chartsFlag, options.Charts)
	}
	if flag := cmd.Flags().Lookup("var"); flag != nil {
		for _, text := range flag.Value.(pflag.SliceValue).GetSlice() {
			match := assignment.FindStringSubmatch(text)
			if match == nil {
				return options, exit.Usagef("--var: %q is not NAME=VALUE; a name has only letters, digits and _", text)
			}
			options.Variables[match[1]] = match[2]
		}
	}
	if useHelm, _ := cmd.Flags().GetBool("helm"); useHelm {
		helm, err := charts.New()
		if err != nil {
			return options, exit.Usagef("--helm: %w", err)
		}
		options.Helm = helm
	}
	return options, nil
}

// FindFiles reads files, directories and standard input, and tells the user what it leaves out. The caller takes objects
// of the class wanted, and must look at the Err of each file.
func FindFiles(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class) ([]input.File, error) {
	if len(paths) == 0 {
		return nil, exit.Usagef("no file is given; name files or directories, or - for standard input")
	}
	options, err := OptionsOf(cmd, ChartsFlag)
	if err != nil {
		return nil, err
	}
	options.Complete = options.Recursive || !cmd.Flags().Changed("recursive")
	t, err := Find(cmd.Context(), paths, options)
	if err != nil {
		return nil, &exit.Error{Code: exit.Usage, Err: err}
	}
	if len(t.Unread) > 0 {
		return nil, exit.Usagef("%s", strings.Join(t.Unread, "\n"))
	}
	for _, note := range t.Notes {
		out.Warn(note)
	}
	files := t.Files(wanted)
	if len(files) == 0 {
		files = []input.File{{Name: paths[0]}} // its parser says what is missing
	}
	return files, nil
}

// FindManifests is like FindFiles, but leaves out the files that have only objects to pass over, and counts those.
// If that leaves no file, it returns the first one, so that its parser says what is missing.
func FindManifests(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class) ([]input.File, error) {
	files, err := FindFiles(out, cmd, paths, wanted)
	if len(files) < 2 {
		return files, err
	}
	var passed input.PassedOver
	kept := slices.DeleteFunc(slices.Clone(files), func(f input.File) bool { return passed.AddFile(f, wanted) })
	fileargs.WarnPassedOver(out, &passed)
	if len(kept) == 0 {
		return files[:1], nil
	}
	return kept, nil
}

// ReadManifests is like FindManifests, but fails with the exit code if a file cannot be used.
func ReadManifests(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class, code int) ([]input.File, error) {
	files, err := FindManifests(out, cmd, paths, wanted)
	if err != nil {
		return nil, err
	}
	return files, cmdline.EachOf(files, func(f input.File) error {
		if f.Err != nil {
			return &exit.Error{Code: code, Err: f.Err}
		}
		return nil
	})
}
