package releases

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// answersFile is the file in each archive with its [recording].
const answersFile = "answers.json"

// recording describes an archive, and has the answers that the release gave about its data.
type recording struct {
	// Machines have their state directories at NAME/state. Their order gives them their addresses.
	Machines []storedMachine
	// Archive says that the agents have kept an archive of the cluster in [archiveDir].
	Archive bool `json:",omitempty"`
	// LostPeer says that the snapshot has a node that may vote, and is not in Machines.
	LostPeer bool `json:",omitempty"`
	// TypedWhy says that only the typed fields count in the answers of `audit why`. See [withoutWhyWording].
	TypedWhy bool `json:",omitempty"`
	// Inputs are further files that the questions name.
	Inputs  []string `json:",omitempty"`
	Answers []answer
}

// Files that the first machine has saved.
const (
	snapshotFile = "snapshot.varve"
	exportFile   = "export.varve"
	archiveDir   = "./archive"
)

type storedMachine struct {
	Name  string
	Flags []string // that its agent needs
}

// question is a command whose answer does not depend on when it is asked.
type question struct {
	// Agent is the machine whose agent answers; empty: the command reads files of the archive.
	Agent string `json:",omitempty"`
	// Command has the arguments, separated by spaces. Paths are relative to the archive.
	Command string
}

type answer struct {
	question
	ExitCode int
	Output   []any // the JSON values that it has printed
}

func archivePath(release, name string) string {
	return filepath.Join("testdata", release, name+".tar.gz")
}

// unpack extracts an archive into the cluster's directory.
func (w *mixedCluster) unpack(archive string) {
	w.Helper()
	if out, err := exec.Command("tar", "-xzf", archive, "-C", w.Dir).CombinedOutput(); err != nil {
		w.Fatalf("%s: %v: %s", archive, err, out)
	}
}

// open extracts an archive, and returns its recording.
func (w *mixedCluster) open(archive string) *recording {
	w.Helper()
	w.unpack(archive)
	text, err := os.ReadFile(filepath.Join(w.Dir, answersFile))
	w.Must(err)
	r := new(recording)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	w.Must(decoder.Decode(r))
	return r
}

// keepFlows keeps an agent from deleting stored flows because of their age.
const keepFlows = "--flow-store-max-age=2000000h"

// boot starts the agents on the unpacked state directories, as after a reboot of all machines.
func (w *mixedCluster) boot(binary string, r *recording) (machines []*testcluster.Machine) {
	w.Helper()
	for _, s := range r.Machines {
		m := w.AddMachine(s.Name)
		m.Binary = binary
		w.Must(m.Start(slices.Concat([]string{keepFlows}, s.Flags, w.archiveFlags(r))...))
		if w.later != 0 {
			w.Must(m.SetClock(w.later))
		}
		machines = append(machines, m)
	}
	for _, m := range machines {
		w.Ready(m)
	}
	if !slices.Contains(r.Machines[0].Flags, "--dns-proxy=off") {
		w.proxyAnswers(machines[0])
	}
	return machines
}

// archiveFlags returns the flags with which an agent keeps the archive of a recording, if that has one.
func (w *mixedCluster) archiveFlags(r *recording) []string {
	if !r.Archive {
		return nil
	}
	return []string{"--archive=" + filepath.Join(w.Dir, archiveDir), "--archive-interval=200ms", "--archive-flows-max-age=2000000h"}
}

// ask runs a question with -o json in the cluster's directory, in a time zone.
func (w *mixedCluster) ask(binary, zone string, q question) (a answer, stderr string) {
	w.Helper()
	cmd := exec.CommandContext(w.Context(), binary, append(strings.Fields(q.Command), "-o", "json")...)
	cmd.Dir = w.Dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VARVE_") })
	cmd.Env = append(cmd.Env, "TZ="+zone, "VARVE_SOCKET="+filepath.Join(w.Dir, q.Agent, "varve.sock"))
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if _, ended := errors.AsType[*exec.ExitError](err); !ended {
		w.Must(err)
	}
	a = answer{question: q, ExitCode: cmd.ProcessState.ExitCode()}
	decoder := json.NewDecoder(bytes.NewReader(out))
	decoder.UseNumber()
	for {
		var value any
		if err := decoder.Decode(&value); errors.Is(err, io.EOF) {
			return a, said.String()
		} else if err != nil {
			w.Fatalf("varve %s: %v:\n%s", q.Command, err, out)
		}
		a.Output = append(a.Output, value)
	}
}
