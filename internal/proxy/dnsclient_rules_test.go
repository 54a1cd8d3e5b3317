//go:build linux

package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/projections"
)

// If nothing about DNS names has changed, the rules are not computed again, and the file is still correct.
func TestDNSRulesFollowTheTables(t *testing.T) {
	alike := 0
	dir := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		g, change := gencluster.Small(t)
		path := filepath.Join(dir, "rules")
		d := &dnsRules{
			path: path, cluster: "default", node: gencluster.Node, local: workload.NewLocal(gencluster.Node),
			proxy: &fakeProxy{rules: path}, logger: slog.New(slog.DiscardHandler),
		}
		p := projections.New(gencluster.Node)
		failed := fmt.Errorf("the kernel said no")
		for range rapid.IntRange(1, 12).Draw(t, "rounds") {
			if err := change(); err != nil {
				t.Fatal(err)
			}
			view := g.State.View()
			tables, delta, err := p.Update(view)
			if err != nil {
				t.Fatal(err)
			}
			fails := rapid.IntRange(0, 5).Draw(t, "fails") == 0
			if d.unchanged(d.local.Of(view), &delta) {
				alike++
			}
			err = d.Update(context.Background(), view, tables, &delta, func() error {
				if fails {
					return failed
				}
				return nil
			})
			if fails {
				if err != failed { // the same error value
					t.Fatalf("the kernel's error became %v", err)
				}
				p.Forget()
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			if want := rulesOf("default", gencluster.Node, d.local.Of(view), tables); !sameRules(d.inFile, want) {
				t.Fatalf("rules %+v, want %+v", d.inFile, want)
			}
		}
	})
	if alike == 0 {
		t.Error("all rules were always made anew")
	}
}
