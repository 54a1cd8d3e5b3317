// Package output prints the results of commands: as tables with colours, or as JSON or YAML.
package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/internal/x/yamltext"
)

// Printer is where one run of the program prints, and how. It is not safe for concurrent use.
type Printer struct {
	// Stdout and Stderr take text for people. They break its lines at the width of a terminal, and rename its commands.
	// Stdout changes nothing if the format is not [Table], or with OnlyData.
	Stdout, Stderr io.Writer
	// Data and Log are the same two streams, for what must arrive as it is written.
	Data, Log io.Writer
	// OnlyData says that all standard output of the command is for programs.
	OnlyData bool
	// Commands describes the commands in texts.
	Commands Commands
	// Now and Zone are the clock and the time zone for output.
	Now  func() time.Time
	Zone *time.Location
	// Format is the value of -o. With -o wide it is [Table], and Wide is set: tables have all columns.
	Format string
	Wide   bool
	// NoColor is the value of --no-color.
	NoColor bool
	// Colors print plain text until ChooseColors is called.
	Colors Palette

	printedRows bool
	busy        atomic.Bool
}

// New returns a printer of tables without colours, with the local time.
func New(stdout, stderr io.Writer) *Printer {
	p := &Printer{Data: stdout, Log: stderr, Now: time.Now, Zone: time.Local, Format: Table, Colors: newPalette(false)}
	p.Stdout, p.Stderr = newTextWriter(p, stdout, true), newTextWriter(p, stderr, false)
	return p
}

// Output formats.
const (
	Table = "table"
	wide  = "wide" // a table with all columns, even if the terminal is too narrow
	JSON  = "json"
	YAML  = "yaml"
	JUnit = "junit" // only for test reports
)

var formats = []string{Table, wide, JSON, YAML}

// formatValue is the value of -o: one of the command's formats.
type formatValue struct {
	out     *Printer
	formats []string
}

func (v formatValue) String() string { return v.out.Format }
func (v formatValue) Type() string   { return "format" }
func (v formatValue) Set(s string) error {
	if !slices.Contains(v.formats, s) {
		return fmt.Errorf("is not one of %s", strings.Join(v.formats, ", "))
	}
	v.out.Wide = s == wide
	if v.out.Wide {
		s = Table
	}
	v.out.Format = s
	return nil
}

// WithFlag adds the flag -o to a command. more are formats besides those that all commands have.
func (p *Printer) WithFlag(cmd *cobra.Command, more ...string) *cobra.Command {
	formats := slices.Concat(formats, more)
	cmd.Flags().VarP(formatValue{p, formats}, "output", "o", "output: "+strings.Join(formats, ", "))
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// Print writes a message in the chosen format, as one document. human writes it as text or a table.
func (p *Printer) Print(m proto.Message, human func()) error {
	if p.Format == Table {
		human()
		return nil
	}
	doc, err := pbjson.MarshalWhole(m)
	if err != nil {
		return err
	}
	return p.PrintJSON(doc)
}

// PrintJSON writes a JSON document, indented or as YAML.
func (p *Printer) PrintJSON(doc []byte) error {
	var out bytes.Buffer
	if p.Format == YAML {
		y, err := yamltext.FromJSON(doc)
		if err != nil {
			return err
		}
		out.Write(y)
	} else {
		if err := json.Indent(&out, doc, "", "  "); err != nil {
			return err
		}
		out.WriteByte('\n')
	}
	_, err := p.Data.Write(out.Bytes())
	return err
}

// PrintItem writes one message of a stream: a line of JSON, or a YAML document.
func (p *Printer) PrintItem(m proto.Message) error {
	doc, err := pbjson.MarshalWhole(m)
	if err != nil {
		return err
	}
	if p.Format == YAML {
		fmt.Fprintln(p.Data, "---")
		return p.PrintJSON(doc)
	}
	_, err = p.Data.Write(append(doc, '\n'))
	return err
}

// Time formats a time, given in nanoseconds since 1970, in the printer's zone.
func (p *Printer) Time(ns int64) string {
	return time.Unix(0, ns).In(p.Zone).Format(units.EventTime)
}

// RevisionAt returns a text with a revision and its time.
func (p *Printer) RevisionAt(revision uint64, ns int64) string {
	if ns == 0 {
		return fmt.Sprintf("revision %d", revision)
	}
	return fmt.Sprintf("revision %d of %s", revision, p.Time(ns))
}

// Warn prints a warning on standard error.
func (p *Printer) Warn(text string) { fmt.Fprintf(p.Stderr, "varve: warning: %s\n", text) }

// PrintMoment prints, on standard error, the moment of the past that a table shows.
func (p *Printer) PrintMoment(at *varvev1.Moment) {
	if at != nil {
		fmt.Fprintln(p.Stderr, p.Colors.Dim.Sprint("at "+p.RevisionAt(at.Revision, at.TimeUnixNs)))
	}
}
