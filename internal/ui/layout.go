package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/d2lang/dagro"
)

// The code in layout*.go arranges the boxes and lines of the page's map in columns, with the layered method of
// Dagre. The page chooses what to show, and stretches the result to its window.

// The limits of a Graph. The page shows fewer boxes and lines, since nobody could read that many.
const (
	maxBoxes  = 250
	maxLines  = 250
	maxHeight = 1000
)

// Distances, in pixels.
const (
	// above is free space above each box. The name of a group fits into it.
	above = 14
	// boxGap and lineGap are the further space around a box, and around a line or the frame of a group.
	boxGap, lineGap = 2, 9
)

// attempts is how many orders of the boxes are tried. Dagre's result depends on the order, and with groups it
// fails for a few.
const attempts = 16

// LayoutGraph is what the map shows.
type LayoutGraph struct {
	Boxes []LayoutBox  `json:"boxes"`
	Lines []LayoutLine `json:"lines"`
}

// LayoutBox is a workload or another party. All boxes have the same width.
type LayoutBox struct {
	Group  string  `json:"group"`  // its namespace; empty: none
	Height float64 `json:"height"` // in pixels
}

// LayoutLine joins two different boxes, given by their index.
type LayoutLine struct {
	From int `json:"from"`
	To   int `json:"to"`
}

// Layout has the places of a Graph's parts. A line that is horizontal in each column, and bends only between
// the columns, touches no box.
type Layout struct {
	Boxes []LayoutPlace `json:"boxes"` // in the order of Graph.Boxes
	// Lines has, in the order of Graph.Lines, the y of a line in each column between its two ends.
	Lines [][]float64 `json:"lines"`
	// Frames surround the groups. If no layout with groups was found, there are none.
	Frames []LayoutFrame `json:"frames"`
}

// LayoutPlace is where a box is.
type LayoutPlace struct {
	Column int     `json:"column"` // from 0, at the left
	Top    float64 `json:"top"`
}

// LayoutFrame surrounds the boxes of one group, and no others.
type LayoutFrame struct {
	Group  string  `json:"group"`
	First  int     `json:"first"` // column
	Last   int     `json:"last"`
	Top    float64 `json:"top"`
	Bottom float64 `json:"bottom"`
}

// ErrInvalid is returned for a Graph that is too large, or that contradicts itself.
var ErrInvalid = errors.New("invalid graph")

// Arrange computes a plan. The same graph always gets the same plan.
func Arrange(ctx context.Context, g LayoutGraph) (Layout, error) {
	if err := g.check(); err != nil {
		return Layout{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if len(g.Boxes) == 0 {
		return Layout{}, nil
	}
	var plans []Layout
	for attempt := range attempts {
		if err := ctx.Err(); err != nil {
			return Layout{}, err
		}
		if plan, err := g.arrange(attempt * len(g.Boxes) / attempts); err == nil {
			plans = append(plans, plan)
		}
	}
	if len(plans) > 0 {
		return slices.MinFunc(plans, func(a, b Layout) int { return cmp.Compare(g.cost(a), g.cost(b)) }), nil
	}
	g.Boxes = slices.Clone(g.Boxes)
	for i := range g.Boxes {
		g.Boxes[i].Group = ""
	}
	return g.arrange(0)
}

// cost is low for a plan that is easy to read: it is not high, and its lines are short and flat.
func (g LayoutGraph) cost(plan Layout) (cost float64) {
	const column, height = 60, 6 // weights, relative to one pixel that a line rises or falls
	for i, l := range g.Lines {
		ys := slices.Concat([]float64{plan.Boxes[l.From].Top}, plan.Lines[i], []float64{plan.Boxes[l.To].Top})
		for j, y := range ys[1:] {
			cost += column + math.Abs(y-ys[j])
		}
	}
	return cost + height*slices.MaxFunc(plan.Boxes, func(a, b LayoutPlace) int { return cmp.Compare(a.Top, b.Top) }).Top
}

func (g LayoutGraph) check() error {
	if len(g.Boxes) > maxBoxes || len(g.Lines) > maxLines {
		return fmt.Errorf("%d boxes and %d lines; at most %d and %d are possible", len(g.Boxes), len(g.Lines), maxBoxes, maxLines)
	}
	for i, b := range g.Boxes {
		if b.Height < 1 || b.Height > maxHeight {
			return fmt.Errorf("box %d has the height %g; it must be 1 to %d", i, b.Height, maxHeight)
		}
	}
	for i, l := range g.Lines {
		if l.From == l.To || min(l.From, l.To) < 0 || max(l.From, l.To) >= len(g.Boxes) {
			return fmt.Errorf("line %d joins %d and %d; it must join two of the %d boxes", i, l.From, l.To, len(g.Boxes))
		}
	}
	return nil
}

// arrange runs Dagre once. It gives it the boxes in a circle that begins with the box start.
func (g LayoutGraph) arrange(start int) (Layout, error) {
	n := len(g.Boxes)
	node := func(box int) int { return (box + n - start) % n }
	in := dagro.LayoutInput{
		RankDir:   "LR",
		RankSep:   20,
		NodeSep:   boxGap,
		EdgeSep:   lineGap,
		Acyclicer: "greedy",
		Nodes:     make([]dagro.LayoutNode, n),
	}
	var groups []string // their nodes follow those of the boxes
	for i := range n {
		b, parent := g.Boxes[(i+start)%n], -1
		if b.Group != "" {
			if !slices.Contains(groups, b.Group) {
				groups = append(groups, b.Group)
				in.Nodes = append(in.Nodes, dagro.LayoutNode{ID: strconv.Itoa(len(in.Nodes)), Parent: -1})
			}
			parent = n + slices.Index(groups, b.Group)
		}
		in.Nodes[i] = dagro.LayoutNode{ID: strconv.Itoa(i), Parent: parent, Width: 100, Height: above + b.Height}
	}
	for i, l := range slices.Concat(g.Lines, g.rows()) {
		e := dagro.NewLayoutEdge(node(l.From), node(l.To))
		e.Name, e.HasName = strconv.Itoa(i), true
		in.Edges = append(in.Edges, e)
	}
	var out dagro.LayoutOutput
	if err := dagro.LayoutTyped(&in, &out); err != nil {
		return Layout{}, fmt.Errorf("layout of the map: %w", err)
	}

	var columns []float64 // their x
	for _, at := range out.Nodes[:n] {
		columns = append(columns, math.Round(at.X))
	}
	slices.Sort(columns)
	columns = slices.Compact(columns)
	var plan Layout
	for i, name := range groups {
		at := out.Nodes[n+i]
		plan.Frames = append(plan.Frames, LayoutFrame{Group: name, First: len(columns), Top: at.Y - at.Height/2, Bottom: at.Y + at.Height/2})
	}
	for i, b := range g.Boxes {
		at := out.Nodes[node(i)]
		column := slices.Index(columns, math.Round(at.X))
		plan.Boxes = append(plan.Boxes, LayoutPlace{Column: column, Top: at.Y - at.Height/2 + above})
		if f := slices.Index(groups, b.Group); f >= 0 {
			plan.Frames[f].First, plan.Frames[f].Last = min(plan.Frames[f].First, column), max(plan.Frames[f].Last, column)
		}
	}
	for _, e := range out.Edges[:len(g.Lines)] {
		ys := []float64{}
		for _, p := range e.Points[1 : len(e.Points)-1] {
			if slices.Contains(columns, math.Round(p.X)) {
				ys = append(ys, p.Y)
			}
		}
		plan.Lines = append(plan.Lines, ys)
	}
	if !g.fits(plan) {
		return Layout{}, errors.New("layout of the map: its parts overlap")
	}
	return plan, nil
}

// rows returns invisible lines that put the boxes without lines side by side. Dagre would put them all into
// one high column.
func (g LayoutGraph) rows() (lines []LayoutLine) {
	joined := map[int]bool{}
	for _, l := range g.Lines {
		joined[l.From], joined[l.To] = true, true
	}
	// A column is about three times as wide as a row is high, relative to the sides of a window.
	length := max(3, int(math.Sqrt(float64(len(g.Boxes))/3)))
	alone := map[string][]int{}
	for i, b := range g.Boxes {
		if joined[i] {
			continue
		}
		if row := alone[b.Group]; len(row)%length != 0 {
			lines = append(lines, LayoutLine{From: row[len(row)-1], To: i})
		}
		alone[b.Group] = append(alone[b.Group], i)
	}
	return lines
}

// fits reports whether a plan keeps the promises of [Layout] and [LayoutFrame]. Dagre can lose a box while it sorts
// groups, and then returns no error. The comparisons are false for NaN.
func (g LayoutGraph) fits(plan Layout) bool {
	for i, l := range g.Lines {
		if from, to := plan.Boxes[l.From].Column, plan.Boxes[l.To].Column; len(plan.Lines[i]) != max(from-to, to-from)-1 {
			return false
		}
	}
	for i, at := range plan.Boxes {
		top, bottom := at.Top, at.Top+g.Boxes[i].Height
		apart := func(from, to float64) bool { return to < top || from > bottom }
		for j, other := range plan.Boxes[:i] {
			if other.Column == at.Column && !apart(other.Top, other.Top+g.Boxes[j].Height) {
				return false
			}
		}
		for _, f := range plan.Frames {
			if f.Group == g.Boxes[i].Group {
				if inside := f.Top < top && bottom < f.Bottom; !inside {
					return false
				}
			} else if f.First <= at.Column && at.Column <= f.Last && !apart(f.Top, f.Bottom) {
				return false
			}
		}
		for j, l := range g.Lines {
			from, to := plan.Boxes[l.From].Column, plan.Boxes[l.To].Column
			if min(from, to) < at.Column && at.Column < max(from, to) {
				if y := plan.Lines[j][max(at.Column-from, from-at.Column)-1]; !apart(y, y) {
					return false
				}
			}
		}
	}
	return true
}
