package feature

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/policy/policytest"
)

// Commander is a feature that has commands.
type Commander interface {
	Commands(*CLI)
}

// Section is a section of `varve help`.
type Section string

// The sections. Package cli has their titles and their order.
const (
	SectionUses    Section = "uses"
	SectionRun     Section = "run"
	SectionCluster Section = "cluster"
	SectionFolder  Section = "folder"
	SectionChange  Section = "change"
	SectionLook    Section = "look"
	SectionOther   Section = "other"
)

// CLI is what a feature builds its commands from, and adds them to. The order of the calls does not matter: the help sorts
// commands by name.
type CLI struct {
	Conn *connection.Connection
	Out  *output.Printer
	// Manifests reads what the arguments of a command name.
	Manifests fileargs.Manifests
	// NewKernelEngine makes the engine "bpf" of `policy test`.
	NewKernelEngine func() (policytest.Engine, error)
	// WriteFindings writes what the doctor finds on this machine. It is nil if there is no doctor.
	WriteFindings func(ctx context.Context, socket string, w io.Writer) error

	top   []*cobra.Command
	below []subcommands
}

type subcommands struct {
	parent   string
	commands []*cobra.Command
}

// Add adds top-level commands to a section.
func (c *CLI) Add(section Section, commands ...*cobra.Command) {
	for _, cmd := range commands {
		cmd.GroupID = string(section)
	}
	c.top = append(c.top, commands...)
}

// AddBelow adds subcommands to the top-level command with the name parent, which any feature may add.
func (c *CLI) AddBelow(parent string, commands ...*cobra.Command) {
	c.below = append(c.below, subcommands{parent, commands})
}

// AttachTo adds all commands to root. It panics if no feature has added the parent of a subcommand.
func (c *CLI) AttachTo(root *cobra.Command) {
	root.AddCommand(c.top...)
	for _, sub := range c.below {
		i := slices.IndexFunc(c.top, func(cmd *cobra.Command) bool { return cmd.Name() == sub.parent })
		if i < 0 {
			panic(fmt.Sprintf("no feature has added the command %q", sub.parent))
		}
		c.top[i].AddCommand(sub.commands...)
	}
}
