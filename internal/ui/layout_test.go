package ui

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
)

// randomGraph has cycles, lines in both directions, boxes without lines, and boxes without a group.
func randomGraph(seed uint64) (g LayoutGraph) {
	r := rand.New(rand.NewPCG(seed, 1))
	boxes, size := 2+r.IntN(60), 1+r.IntN(12)
	for i := range boxes {
		b := LayoutBox{Height: float64(26 + 14*r.IntN(3))}
		if i >= size {
			b.Group = fmt.Sprint("team-", i/size)
		}
		g.Boxes = append(g.Boxes, b)
	}
	for range r.IntN(2 * boxes) {
		l := LayoutLine{From: r.IntN(boxes), To: r.IntN(boxes)}
		if r.IntN(10) < 7 {
			l.To = min(boxes-1, l.From/size*size+r.IntN(size))
		}
		if l.From != l.To {
			g.Lines = append(g.Lines, l)
		}
	}
	return g
}

func TestEveryGraphGetsTheSamePlanWithItsGroups(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		g := randomGraph(seed)
		plan, err := Arrange(t.Context(), g)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if len(plan.Frames) == 0 && g.Boxes[len(g.Boxes)-1].Group != "" {
			t.Errorf("seed %d: the groups are lost", seed)
		}
		if again, _ := Arrange(t.Context(), g); !reflect.DeepEqual(plan, again) {
			t.Errorf("seed %d: the second plan differs", seed)
		}
	}
}

func TestOverlapsAreFound(t *testing.T) {
	t.Parallel()
	g := LayoutGraph{Boxes: []LayoutBox{{"", 20}, {"shop", 20}, {"", 20}}, Lines: []LayoutLine{{2, 0}}}
	for name, change := range map[string]func(*Layout){
		"":                        func(*Layout) {},
		"a line behind a box":     func(p *Layout) { p.Lines[0][0] = 10 },
		"a line without a place":  func(p *Layout) { p.Lines[0] = nil },
		"a box outside its frame": func(p *Layout) { p.Frames[0].Bottom = 10 },
		"a box in a wrong frame":  func(p *Layout) { p.Frames[0].Last = 2 },
		"two boxes in one place":  func(p *Layout) { p.Boxes[1].Column, p.Frames = 0, nil },
	} {
		plan := Layout{Boxes: []LayoutPlace{{0, 0}, {1, 0}, {2, 0}}, Lines: [][]float64{{40}}, Frames: []LayoutFrame{{"shop", 1, 1, -5, 25}}}
		change(&plan)
		if got := g.fits(plan); got != (name == "") {
			t.Errorf("%q: fits is %v", name, got)
		}
	}
}

func TestBoxesWithoutLinesMakeRows(t *testing.T) {
	t.Parallel()
	var g LayoutGraph
	for range 48 {
		g.Boxes = append(g.Boxes, LayoutBox{Group: "idle", Height: 26})
	}
	plan, err := Arrange(t.Context(), g)
	if err != nil || plan.Frames[0].Last != 3 {
		t.Errorf("want four columns, got %v, %v", plan.Frames, err)
	}
}

func TestBadGraphsAreRefused(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`[`:                        "unexpected EOF",
		`{"boxes":[{"height":0}]}`: "box 0 has the height 0",
		`{"boxes":[{"height":9}],"lines":[{"from":0,"to":1}]}`:  "line 0 joins 0 and 1",
		`{"boxes":[{}` + strings.Repeat(",{}", maxBoxes) + `]}`: "251 boxes",
	} {
		answer := httptest.NewRecorder()
		ServeLayout(answer, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(body)))
		if answer.Code != http.StatusBadRequest || !strings.Contains(answer.Body.String(), want) {
			t.Errorf("want %q, got %d: %s", want, answer.Code, answer.Body)
		}
	}
}
