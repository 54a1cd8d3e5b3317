package recorder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	assertionsEvery = 2 * time.Second
	// maxAssertionEvents is the size of an atomic group.
	maxAssertionEvents = 64
)

// AssertionKeeper makes the assertions of the log equal to those of a file or a folder.
type AssertionKeeper struct {
	Path     string
	Author   self.Author
	Follower *Follower
	Logger   *slog.Logger

	problem atomic.Pointer[error]
}

var _ component.Checker = (*AssertionKeeper)(nil)

// Run implements [component.Component].
func (k *AssertionKeeper) Run(ctx context.Context) error {
	k.Follower.AwaitCurrent(ctx, false) // else each assertion would begin as unmatched
	for range timing.Every(ctx, assertionsEvery) {
		err := k.sync(ctx)
		last := k.problem.Swap(&err)
		isNew := last == nil || fmt.Sprint(*last) != fmt.Sprint(err)
		if err != nil && isNew && ctx.Err() == nil {
			k.Logger.Error("the assertions of the log stay as they are", "error", err)
		}
	}
	return nil
}

// Checks implements [component.Checker].
func (k *AssertionKeeper) Checks() []component.Check {
	return []component.Check{{Name: "assertions-file", Run: func(context.Context) (string, error) {
		switch err := k.problem.Load(); {
		case err == nil:
			return k.Path + " is not read yet", nil
		case *err != nil:
			return "", fmt.Errorf("the assertions of the log stay as they are: %w", *err)
		}
		return "the log has the assertions of " + k.Path, nil
	}}}
}

func (k *AssertionKeeper) sync(ctx context.Context) error {
	want, err := readAssertions(k.Path)
	if err != nil {
		return err
	}
	events := assertionEvents(k.Author.Log.View(), want)
	for _, e := range events {
		e.Stream, _ = log.StreamOf(e) // the manifests had valid names
		k.Author.OfAdmin(e).Actor.Name = "file:" + filepath.Base(k.Path)
	}
	for group := range slices.Chunk(events, maxAssertionEvents) {
		results, err := k.Author.Log.Append(ctx, group...)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(results, func(r log.Result) bool { return r.Reason != "" }); i >= 0 {
			return errors.New(results[i].Reason)
		}
	}
	return nil
}

// assertionEvents returns the events that give a state exactly some assertions. Deletions make room first.
func assertionEvents(view fsm.View, want map[string]*eventpb.AssertionSet) (all []*eventpb.Event) {
	for a := range view.Assertions() {
		if want[a.Ref.String()] == nil {
			all = append(all, &eventpb.Event{Payload: &eventpb.Event_AssertionDeleted{AssertionDeleted: &eventpb.AssertionDeleted{Ref: a.Set.Ref}}})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if have, exists := view.Assertion(fsm.ParseEndpointRef(name)); !exists || !proto.Equal(have.Set, want[name]) {
			all = append(all, &eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: want[name]}})
		}
	}
	return all
}

// readAssertions returns them by NAMESPACE/NAME. It fails if there is none, as while a file is being written.
func readAssertions(path string) (map[string]*eventpb.AssertionSet, error) {
	files, err := filesAt(path)
	if err != nil {
		return nil, err
	}
	all := map[string]*eventpb.AssertionSet{}
	for _, file := range files {
		text, err := input.ReadFile(file)
		if err != nil {
			return nil, err
		}
		sets, err := assertion.ReadFile(input.File{Name: file, Text: text})
		if err != nil {
			return nil, err
		}
		for _, set := range sets {
			name := set.Ref.Namespace + "/" + set.Ref.Name
			if all[name] != nil {
				return nil, fmt.Errorf("%s: the assertion %s is there twice; remove one", file, name)
			}
			all[name] = set
		}
	}
	switch {
	case len(all) == 0:
		return nil, fmt.Errorf("%s: has no assertion; add one, or remove the last one with `varve assertion delete`", path)
	case len(all) > fsm.MaxAssertions:
		return nil, fmt.Errorf("%s: has %d assertions, and at most %d are allowed", path, len(all), fsm.MaxAssertions)
	}
	return all, nil
}

// filesAt returns a file, or the files of a folder. A mounted ConfigMap also has names that begin with two dots.
func filesAt(path string) (files []string, _ error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	return files, err
}
