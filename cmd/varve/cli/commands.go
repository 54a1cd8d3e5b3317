package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/features"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/feature"
)

// sections are the lines of the list of all commands, in their order.
var sections = []struct {
	id    feature.Section
	title string
}{
	{feature.SectionUses, "The log"},
	{feature.SectionRun, "Run"},
	{feature.SectionCluster, "Clusters"},
	{feature.SectionFolder, "Manifests"},
	{feature.SectionChange, "Workloads"},
	{feature.SectionLook, "Inspect"},
	{feature.SectionOther, "Other"},
}

// addCommands adds the commands of all features to the root, and those that belong to none.
func addCommands(root *cobra.Command, conn *connection.Connection, out *output.Printer, m machine) {
	c := &feature.CLI{Conn: conn, Out: out, NewKernelEngine: m.newKernelEngine, WriteFindings: m.writeFindings}
	c.Manifests = fileargs.Manifests{WithFlags: gitops.WithTree, Read: gitops.ReadManifests}
	c.Add(feature.SectionRun, m.recorder, m.agent, m.dnsProxy, m.demo, m.doctor, m.cni, m.cleanup)
	c.Add(feature.SectionOther, versionCommand(out), m.kubernetes, manCommand())
	c.AddBelow("cluster", m.create, m.recover)
	for _, f := range features.All() {
		if commander, ok := f.(feature.Commander); ok {
			commander.Commands(c)
		}
	}
	for _, s := range sections {
		root.AddGroup(&cobra.Group{ID: string(s.id), Title: s.title})
	}
	c.AttachTo(root)
	root.SetHelpCommandGroupID(string(feature.SectionOther))
	root.SetCompletionCommandGroupID(string(feature.SectionOther))
}

// synonyms are names of commands that mean the same. A command with one of them gets the others as aliases.
var synonyms = [][]string{{"delete", "remove", "rm"}, {"get", "show"}, {"list", "ls"}}

func addSynonyms(cmd *cobra.Command) {
	for _, names := range synonyms {
		if i := slices.Index(names, cmd.Name()); i >= 0 {
			cmd.Aliases = slices.Concat(names[:i], names[i+1:])
		}
	}
}
