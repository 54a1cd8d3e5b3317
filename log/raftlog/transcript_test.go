package raftlog

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/transcript"
	"github.com/varve-net/varve/log"
)

var update = flag.Bool("update", false, "write what the transcripts in testdata give now; review the difference")

// TestTranscripts runs the scripts in testdata/transcripts. They show what a log keeps when its process dies.
//
//	start           opens the log
//	append ID...    appends one event for each request id
//	snapshot        takes a snapshot
//	kill            leaves the files as they are at this moment, without closing the log
//	tear BYTES      removes the last bytes of the history, as a power failure may
//	read            lists the revisions with their request ids
func TestTranscripts(t *testing.T) {
	transcript.Run(t, *update, func(t *testing.T) transcript.Answer {
		return (&process{t: t, dir: t.TempDir()}).answer
	})
}

// process is the user of a log in a transcript.
type process struct {
	t   *testing.T
	dir string
	log *Log
}

func (p *process) answer(words []string, _ string) string {
	var lines []string
	var err error
	switch words[0] {
	case "start":
		p.log = open(p.t, testConfig(p.dir))
		sameAsReplay(p.t, p.log)
		return fmt.Sprintf("revision %d; events replayed: %d", p.log.View().Revision(), p.log.Replayed())
	case "append":
		outcomes := map[log.Outcome]string{log.OutcomeApplied: "applied", log.OutcomeRepeat: "was applied before,"}
		for _, id := range words[1:] {
			r := mustAppend(p.t, p.log, namespaceSet(id, id))[0]
			lines = append(lines, fmt.Sprintf("%s: %s at revision %d", id, outcomes[r.Outcome], r.Revision))
		}
	case "snapshot":
		err = p.log.Snapshot(p.t.Context())
	case "kill":
		live := os.DirFS(p.dir)
		for err = fs.ErrNotExist; errors.Is(err, fs.ErrNotExist); { // the log may rename a file that it prepares
			p.dir = p.t.TempDir()
			err = os.CopyFS(p.dir, live)
		}
	case "tear":
		var n int
		n, err = strconv.Atoi(words[1])
		edit(p.t, historyFile(p.dir), func(b []byte) []byte { return b[:len(b)-n] })
	case "read":
		ids := allIDs(p.t, p.log)
		lines = make([]string, len(ids))
		for id, revision := range ids {
			lines[revision-1] = fmt.Sprint(revision, " ", id)
		}
	default:
		p.t.Fatalf("unknown command %q", words)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	if lines == nil {
		return "ok"
	}
	return strings.Join(lines, "\n")
}
