package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The generated parts of docs/benchmarks.md are between the lines begin and end.
func begin(name string) string { return "<!-- figures: " + name + " -->" }

const end = "<!-- end -->"

// reportCommand draws the plots and writes the figures into the document.
func reportCommand(_ context.Context, args []string, _, stderr io.Writer) error {
	fs := flag.NewFlagSet("report", flag.ContinueOnError)
	fs.SetOutput(stderr)
	in := fs.String("in", "", "JSON file with the results")
	docs := fs.String("docs", "", "directory of benchmarks.md; plots are written to its subdirectory img")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *in == "" || *docs == "" {
		return errors.New("-in and -docs must be given")
	}
	r, err := readJSON(*in)
	if err != nil {
		return err
	}
	return writeReport(*docs, r)
}

// writeReport replaces the figures of the sections that have run. If some have not, each that has names its run.
func writeReport(docs string, r *Results) error {
	path := filepath.Join(docs, "benchmarks.md")
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := string(b)
	ran := slices.DeleteFunc(slices.Clone(sections), func(s section) bool { return !slices.Contains(r.Tried, s.name) })
	parts, ownRun := map[string]string{"ratios": ratiosHead}, ""
	if len(ran) == len(sections) {
		parts["machine"] = machineText(r)
	} else {
		ownRun = fmt.Sprintf("Measured in a run of its own, which began %s, with varve %s and %s, on %s.\n\n",
			r.Started, r.Machine.Versions["varve"], counted(r.Rounds, "round"), r.Machine.CPU)
	}
	for _, s := range sections {
		rows := ratiosOnPage(text, s)
		if slices.Contains(r.Tried, s.name) {
			rows = strings.Replace(ratioRows(r, s), "| ", rowMark(s), 1)
			parts[s.name] = sectionText(r, s) + ownRun
		}
		parts["ratios"] += rows
	}
	parts["ratios"] += "\n"
	for name, figures := range parts {
		head, rest, ok := strings.Cut(text, begin(name)+"\n")
		_, tail, ended := strings.Cut(rest, end)
		switch {
		case ok && ended:
			text = head + begin(name) + "\n\n" + figures + end + tail
		case figures != "":
			return fmt.Errorf("%s: has no line %q with %q after it", path, begin(name), end)
		}
	}
	for _, s := range ran {
		for _, t := range s.plots {
			if err := os.WriteFile(filepath.Join(docs, "img", t.file), []byte(plot(r, s, t)), 0o644); err != nil {
				return err
			}
		}
	}
	return os.WriteFile(path, []byte(text), 0o644)
}

const notMeasured = "not measured"

// ratiosHead begins the table that compares varve with its peers.
const ratiosHead = "| work | varve | peer | figure | ratio | range | |\n|---|--:|---|--:|--:|---|---|\n"

// rowMark begins the first row of a section in that table.
func rowMark(s section) string { return "| <!-- " + s.name + " -->" }

// ratiosOnPage returns the rows that a section has in that table.
func ratiosOnPage(page string, s section) string {
	_, rows, found := strings.Cut(page, rowMark(s))
	if !found {
		return ""
	}
	rows, _, _ = strings.Cut(rows, "\n\n")
	rows, _, _ = strings.Cut(rows, "\n| <!-- ")
	return rowMark(s) + rows + "\n"
}

// ratioRows returns a section's rows for that table.
func ratioRows(r *Results, s section) string {
	var w strings.Builder
	for _, c := range s.comparisons {
		own, peer := c.find(r, s.name)
		if own == nil || peer == nil {
			fmt.Fprintf(&w, "| %s | %s | %s | | | | |\n", c.work, notMeasured, c.peer)
			continue
		}
		each := ratios(own, peer)
		low, high, _ := likelyRange(each)
		fmt.Fprintf(&w, "| %s | %s | %s | %s | **%s** | %s to %s | %s |\n",
			c.work, number(median(own.Values)), c.peer, number(median(peer.Values)), number(median(each)), number(low), number(high), c.verdict(each))
	}
	return w.String()
}

func machineText(r *Results) string {
	m := r.Machine
	var versions []string
	for _, name := range slices.Sorted(maps.Keys(m.Versions)) {
		versions = append(versions, name+" "+m.Versions[name])
	}
	text := fmt.Sprintf("Unless a section names another, the figures are from one run, which began %s and took %.0f minutes. Each comparison has %s of %g s; other figures may have fewer.\nMachine: %d cores of %s, %d MiB, Linux %s, %s.\nVersions: %s.\n\n",
		r.Started, r.Seconds/60, counted(r.Rounds, "round"), r.RoundSeconds, m.CPUs, m.CPU, m.MemoryMB, m.Kernel, m.Disk, strings.Join(versions, ", "))
	for _, name := range slices.Sorted(maps.Keys(r.Failed)) {
		text += fmt.Sprintf("The section `%s` has failed.\n\n", name)
	}
	for _, l := range r.Left {
		text += fmt.Sprintf("Not measured: %s.\n\n", l)
	}
	return text
}

// sectionText returns what the page shows of a section besides its comparisons.
func sectionText(r *Results, s section) string {
	var w strings.Builder
	if len(s.figures) > 0 {
		w.WriteString("| | |\n|---|--:|\n")
		for _, f := range s.figures {
			text := notMeasured
			if series := f.find(r, s.name); series != nil {
				text = number(median(series.Values))
			}
			fmt.Fprintf(&w, "| %s | %s |\n", f.what, text)
		}
		w.WriteString("\n")
	}
	for _, t := range s.tables {
		writeTable(&w, r, s, t, func(series, _ *Series) string { return number(median(series.Values)) })
	}
	for _, t := range s.plots {
		fmt.Fprintf(&w, "![%s](img/%s)\n\n", t.title, t.file)
	}
	return w.String()
}

// writeAll writes every figure of a section: the median, the lowest and highest value, and the ratio to the reference.
func writeAll(w io.Writer, r *Results, s section) {
	for _, metric := range r.metrics(s.name) {
		writeTable(w, r, s, table{metric: metric, title: s.name + ": " + metric}, func(series, reference *Series) string {
			text := number(median(series.Values))
			if len(series.Values) > 1 {
				text += fmt.Sprintf(" (%s to %s)", number(quantile(series.Values, 0)), number(quantile(series.Values, 1)))
			}
			if reference != nil && reference != series {
				text += fmt.Sprintf(", **%.2f**", median(ratios(series, reference)))
			}
			return text
		})
	}
	if len(s.comparisons) > 0 {
		fmt.Fprintln(w, ratiosHead+ratioRows(r, s))
	}
}

func writeTable(w io.Writer, r *Results, s section, t table, cell func(series, reference *Series) string) {
	cases, subjects := r.cases(s.name, t.metric)
	if len(cases) == 0 {
		fmt.Fprintf(w, "%s: %s.\n\n", t.title, notMeasured)
		return
	}
	fmt.Fprintf(w, "| %s | %s |\n|---%s|\n", t.title, strings.Join(cases, " | "), strings.Repeat("|--:", len(cases)))
	for _, subject := range subjects {
		fmt.Fprintf(w, "| %s |", subject)
		for _, column := range cases {
			text := ""
			if series := r.find(s.name, t.metric, column, subject); series != nil {
				text = cell(series, r.find(s.name, t.metric, column, s.reference))
			}
			fmt.Fprintf(w, " %s |", text)
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w)
}

// number formats v with about three significant digits.
func number(v float64) string {
	switch {
	case v >= 1e6:
		return fmt.Sprintf("%.2fM", v/1e6)
	case v >= 1e4:
		return fmt.Sprintf("%.1fk", v/1e3)
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v > 0 && v < 0.1:
		return fmt.Sprintf("%.2g", v)
	default:
		return fmt.Sprintf("%.2f", v)
	}
}
