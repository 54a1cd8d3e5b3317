package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/tests3"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// replayedCheckpoints has a checkpoint at each of some revisions.
type replayedCheckpoints struct {
	past *past.Past
	at   []log.Revision
}

func (c replayedCheckpoints) Checkpoints() []log.Revision { return slices.Clone(c.at) }

func (c replayedCheckpoints) OpenCheckpoint(at log.Revision) (io.ReadCloser, error) {
	view, err := c.past.ViewOnce(context.Background(), at)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	return io.NopCloser(&b), view.WriteSnapshot(&b)
}

// archiveLog copies the log of a state directory to an archive, as a leader would that appends step records in a round.
func archiveLog(t *testing.T, dir, location string, step log.Revision, checkpoints ...log.Revision) {
	t.Helper()
	ctx, quiet := t.Context(), slog.New(slog.DiscardHandler)
	from, err := past.OpenArchive(ctx, dir, quiet)
	must(t, err)
	defer from.History.Close()
	to, err := archive.Open(location)
	must(t, err)
	var view fsm.View
	w := &archive.Writer{
		Archive: to, Node: "n1", Interval: archive.DefaultInterval, Logger: quiet,
		Past: past.New(past.Config{Log: from.Log, Cluster: from.Cluster, Checkpoints: replayedCheckpoints{from.Past, checkpoints}}),
		View: func() fsm.View { return view },
		Head: func(context.Context) (*witness.Head, error) { return nil, os.ErrNotExist }, // the node has no key
	}
	for view.Revision() < from.Newest() {
		view, err = from.View(ctx, min(view.Revision()+step, from.Newest()))
		must(t, err)
		for more := true; more; {
			more, err = w.Round(ctx, true)
			must(t, err)
		}
	}
}

func TestQuestionsFetchFewObjects(t *testing.T) {
	bucket := &tests3.Mock{Bucket: tests3.Bucket}
	bucket.Delete = tests3.Refusal{Status: http.StatusForbidden, Code: "AccessDenied"} // so nothing is merged
	var gets atomic.Int64
	var refuseCheckpoints atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && !r.URL.Query().Has("list-type") && !strings.HasSuffix(r.URL.Path, "/alive") {
			gets.Add(1)
		}
		if refuseCheckpoints.Load() && strings.HasSuffix(r.URL.Path, ".checkpoint") {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		bucket.ServeHTTP(w, r)
	}))
	defer server.Close()
	for name, value := range tests3.Env(server.URL) {
		t.Setenv(name, value)
	}
	const location = "s3://" + tests3.Bucket + "/prod"
	node := grownLog(t)
	node.grow(200)
	archiveLog(t, node.path, location, 5, 100, 150, 200)

	ask := func(args string) result { return varve(t, nil, "", strings.Fields(args+" --log "+location)...) }
	for args, limit := range map[string]int64{"namespace list": 3, "namespace list --at 152": 4, "log read --from 204": 1} {
		gets.Store(0)
		got, want := ask(args), varve(t, nil, "", strings.Fields(args+" --log "+node.path)...)
		if got != want || got.code != exit.Yes {
			t.Errorf("varve %s:\n%+v\nwant:\n%+v", args, got, want)
		}
		if gets.Load() > limit {
			t.Errorf("varve %s fetches %d objects, want at most %d", args, gets.Load(), limit)
		}
	}
	gets.Store(0)
	if got := ask("log verify"); got.code != exit.Yes || gets.Load() < 30 {
		t.Errorf("a verification fetches %d objects: %+v", gets.Load(), got)
	}

	// A lifecycle rule deletes the oldest records.
	bucket.Change(func(objects map[string][]byte) {
		for key := range objects {
			if name := filepath.Base(key); strings.HasSuffix(name, ".records") && name < fmt.Sprintf("%020d", 121) {
				delete(objects, key)
			}
		}
	})
	for args, shows := range map[string]string{"namespace list": "n=205", "log read": "ns21"} {
		if got := ask(args); got.code != exit.Yes || !strings.Contains(got.stdout, shows) || !strings.Contains(got.stderr, "revisions 1 to 120") {
			t.Errorf("varve %s without the oldest records: %+v", args, got)
		}
	}
	// A checkpoint that the server does not send must not look like one that retention has deleted.
	refuseCheckpoints.Store(true)
	for _, args := range []string{"namespace list", "status", "bpf ipcache list"} {
		if got := ask(args); got.code != exit.Failure || !strings.Contains(got.stderr, "403") {
			t.Errorf("varve %s without checkpoints: %+v", args, got)
		}
	}
}

func TestOvertakenFollowerCatchesUpFromTheArchive(t *testing.T) {
	t.Parallel()
	node, other, dir := grownLog(t), grownLog(t), t.TempDir()
	followOnce(t, node, dir) // the copy begins with revision 1
	short, whole, foreign := t.TempDir(), t.TempDir(), t.TempDir()
	node.grow(5)
	archiveLog(t, node.path, short, 4)
	node.grow(20)
	archiveLog(t, node.path, whole, 4)
	other.grow(25)
	archiveLog(t, other.path, foreign, 4)
	kept := filepath.Join(t.TempDir(), "kept.varve") // what retention has left on the node
	succeed(t, "log", "export", "--log", node.path, "--from", "22", "-f", kept)

	for _, c := range []struct {
		archive, says string
		code, endsAt  int
	}{
		{"", "give the cluster's archive with --archive", exit.Failure, 1},
		{short, "has only 1 to 10", exit.No, 1},
		{foreign, "do not link this copy to the node's log", exit.No, 1},
		{whole, "has them from " + whole + ", up to revision 21", exit.No, 21}, // it ends, since a file sends no new records
	} {
		code, said := runVarve(t, "log", "follow", "--log", kept, "--archive", c.archive, dir)
		if code != c.code || !strings.Contains(said, c.says) {
			t.Errorf("with --archive %q, want %q: exit code %d: %s", c.archive, c.says, code, said)
		}
		if code, said := runVarve(t, "log", "verify", "--log", dir); code != exit.Yes ||
			!strings.Contains(said, fmt.Sprintf("1 to %d\n", c.endsAt)) {
			t.Errorf("after --archive %q, the copy must end at revision %d: exit code %d: %s", c.archive, c.endsAt, code, said)
		}
	}
}
