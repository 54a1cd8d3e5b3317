package releases

import (
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

var recordFlag = flag.String("record", "", "write testdata for this commit with its real binary, before it is tested")

// scenario makes a release write data, in the directory of a cluster. It returns the machines, and the questions to
// ask about the data. The agents may still run.
type scenario func(w *mixedCluster, release, binary string) (*recording, []question)

// scenarios returns the scenarios that a release can play, by the name of their archive.
func scenarios(release string) map[string]scenario {
	if release == firstRelease {
		return map[string]scenario{"node": playNode}
	}
	if release == fourthRelease {
		return map[string]scenario{"requests": playRequests}
	}
	if release == fifthRelease {
		return map[string]scenario{"operated": playOperated}
	}
	if release == sixthRelease {
		return map[string]scenario{"summaries": playSummaries}
	}
	if release == seventhRelease {
		return map[string]scenario{"labels": playLabels}
	}
	all := map[string]scenario{"node": playNode, "cluster": playCluster}
	if release != secondRelease {
		all["archived"] = playArchived
	}
	return all
}

// record writes the archives of a release, and the formats of the last one. It does not replace an archive that exists.
func record(t *testing.T, release string) {
	if !slices.Contains(version.Releases(), release) {
		t.Fatalf("-record: %s is not in testbin.Releases; add it there first", release)
	}
	binary := testbin.Release(t, release)
	// The log has the paths of the containers' namespaces. They must not depend on this machine.
	const neutral = "/run/varve-recording"
	if err := os.Mkdir(neutral, 0o700); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(neutral)
	defer os.Setenv("TMPDIR", os.TempDir())
	os.Setenv("TMPDIR", neutral)
	for name, play := range scenarios(release) {
		archive := archivePath(release, name)
		if _, err := os.Stat(archive); !errors.Is(err, fs.ErrNotExist) {
			t.Logf("%s stays, since the data of a release must never change", archive)
			continue
		}
		t.Run("record "+name, func(t *testing.T) {
			w := newMixedCluster(t)
			r, questions := play(w, release, binary)
			w.Must(w.Close())
			files := append([]string{snapshotFile, exportFile}, r.Inputs...)
			for _, m := range r.Machines {
				files = append(files, filepath.Join(m.Name, "state"))
			}
			if r.Archive {
				files = append(files, archiveDir)
			}
			data := filepath.Join(w.Dir, "data.tar.gz")
			w.pack(data, files)
			r.Answers = answersOf(t, binary, data, r, questions)
			if t.Failed() {
				return
			}
			text, err := json.MarshalIndent(r, "", " ")
			w.Must(err)
			w.Must(os.WriteFile(filepath.Join(w.Dir, answersFile), text, 0o600))
			w.Must(os.MkdirAll(filepath.Dir(archive), 0o755))
			w.pack(archive, append(files, answersFile))
		})
	}
	if release == version.LastRelease() {
		t.Run("record formats", recordFormats)
	}
}

// pack writes files of the cluster's directory into an archive.
func (w *mixedCluster) pack(archive string, files []string) {
	w.Helper()
	args := append([]string{"--numeric-owner", "--sort=name", "-czf", archive, "-C", w.Dir}, files...)
	if out, err := exec.Command("tar", args...).CombinedOutput(); err != nil {
		w.Fatalf("%s: %v: %s", archive, err, out)
	}
}

// answersOf opens a copy of the data with the release, in the same way as the tests open it with today's binary.
func answersOf(t *testing.T, binary, data string, r *recording, questions []question) (answers []answer) {
	w := newMixedCluster(t)
	w.unpack(data)
	ask := func(ofAgents bool) {
		for _, q := range questions {
			if (q.Agent != "") != ofAgents {
				continue
			}
			a, said := w.ask(binary, "UTC", q)
			if len(a.Output) == 0 {
				t.Errorf("varve %s (agent %q) gives no answer: %s", q.Command, q.Agent, said)
			}
			answers = append(answers, a)
		}
	}
	ask(false)
	w.boot(binary, r)
	ask(true)
	return answers
}

// questionsTo returns each line of commands as a question to each source. A source is the name of a machine, whose
// agent is asked, or a path in the archive.
func questionsTo(sources []string, commands string) (all []question) {
	for _, source := range sources {
		for line := range strings.Lines(strings.TrimSpace(commands)) {
			q := question{Agent: source, Command: strings.TrimSpace(line)}
			if strings.ContainsAny(source, "./") {
				q = question{Command: q.Command + " --log " + source}
			}
			all = append(all, q)
		}
	}
	return all
}
