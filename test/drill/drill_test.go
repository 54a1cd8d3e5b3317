// Package drill runs docs/reference/restore.md on a cluster of real agents: each kind of copy, for each loss.
package drill

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

var binary string

// sample has each copy, each loss and each procedure once or more. The whole table takes too long for `make test`.
const sample = `^running log|^backup with keys, (one|most)|^backup, most|^snapshot, one|^follower's copy, an object|^archive, all`

var chosen = flag.String("cells", sample, "run the cells that match this expression; . runs the whole table")

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// drill is a cluster, the manual, and the copies that were made as it says. All copies are those of n1.
type drill struct {
	*westCluster
	manual
	// copies has the values of the placeholders for each kind of copy.
	copies map[string]map[string]string
}

// One cluster goes through all cells, from the smallest loss to the largest.
func TestDrill(t *testing.T) {
	t.Parallel()
	d := &drill{manual: readManual(t), westCluster: newWestCluster(t)}
	d.makeCopies()
	procedures := map[string]func(cell){
		"A": d.undo, "B": d.takeObjects, "C": d.joinAgain, "D": d.catchUp, "E": d.recoverFromAVoter, "F": d.continueAlone,
	}
	for _, c := range runs(d.cells, *chosen) {
		run, ok := procedures[c.procedure]
		if !ok {
			t.Fatalf("the drill does not know procedure %s", c.procedure)
		}
		d.begin(c.String())
		run(c)
		d.checkLeader()
		d.checkPackets()
		d.checkSubscriber(c.procedure == "F" && !c.takesLaterEvents())
	}
}

// A new row, column or procedure of the manual must get into the sample.
func TestTheSampleCoversTheTable(t *testing.T) {
	cells := readManual(t).cells
	all := runs(cells, sample)
	for _, c := range cells {
		for _, part := range []string{c.copy + ",", c.loss, ": " + c.procedure} {
			if !slices.ContainsFunc(all, func(run cell) bool { return strings.Contains(run.String(), part) }) {
				t.Errorf("%s: no run has %q", c, part)
			}
		}
	}
}

// runs returns the cells that match a pattern, in the order of their procedures. Procedure E uses no copy, so it runs
// once. It always runs, because F begins with the cluster that it leaves.
func runs(cells []cell, pattern string) (all []cell) {
	recovers := false
	for _, c := range cells {
		isE := c.procedure == "E"
		matches := !isE && regexp.MustCompile(pattern).MatchString(c.String())
		if matches || (isE && !recovers) {
			all, recovers = append(all, c), recovers || isE
		}
	}
	slices.SortStableFunc(all, func(a, b cell) int { return cmp.Compare(a.procedure, b.procedure) })
	return all
}

var placeholderPattern = regexp.MustCompile(`^[A-Z]{2,}$`)

// words fills in the placeholders of a command of the manual. more has further names and values.
func (d *drill) words(m *testcluster.Machine, kind, command string, more ...string) []string {
	d.Helper()
	words := strings.Fields(strings.NewReplacer(append(more, "/var/lib/varve", m.State(), "NODE", m.Name)...).Replace(command))
	for i, word := range words {
		if placeholderPattern.MatchString(word) {
			words[i] = d.copies[kind][word]
			if words[i] == "" {
				d.Fatalf("%s: the drill has no value for %s", command, word)
			}
		}
	}
	return words
}

// do runs a command of the manual on a machine.
func (d *drill) do(m *testcluster.Machine, kind, command string, more ...string) string {
	d.Helper()
	words := d.words(m, kind, command, more...)
	if words[0] == "varve" {
		return d.Varve(m, words[1:]...)
	}
	out := d.Exec(m.NS, words[0], words[1:]...)
	return out
}

// steps returns the commands of a procedure. The drill must know what to do with each.
func (d *drill) steps(c cell, count int) []string {
	d.Helper()
	commands := d.procedures[c.procedure]
	if len(commands) != count {
		d.Fatalf("procedure %s has the commands %q, and the drill knows %d", c.procedure, commands, count)
	}
	return commands
}

// makeCopies makes each kind of copy. Then the cluster gets a change that the copies lack.
func (d *drill) makeCopies() {
	heads := d.File("heads", d.Varve(d.n1, "log", "head"))
	revision := fmt.Sprint(d.revision())
	d.copies = map[string]map[string]string{}
	for kind, command := range d.makes {
		dir := d.TempDir()
		path := filepath.Join(dir, "copy")
		d.copies[kind] = map[string]string{"COPY": path, "FILE": filepath.Join(dir, "file"), "HEADS": heads, "TIME": revision}
		complete := func(ctx context.Context) error {
			_, err := d.n1.Varve(ctx, "--log", path, "policy", "list", "--at", revision)
			return err
		}
		switch kind {
		case follower:
			p := d.background(d.n1, "VARVE_SOCKET="+d.n1.Socket(), d.words(d.n1, kind, command)[1:]...)
			d.Eventually("the follower's copy", complete)
			p.Stop()
		case archive: // the drill keeps the archive as it is now, while the cluster continues to write
			if got := d.words(d.n1, kind, command, "COPY", d.archive)[2:]; !slices.Equal(got, d.flags()[:2]) {
				d.Fatalf("the agents do not run with %q", got)
			}
			d.Eventually("the archive", func(ctx context.Context) error {
				d.Must(os.RemoveAll(path))
				return cmp.Or(os.CopyFS(path, os.DirFS(d.archive)), complete(ctx))
			})
		case withKeys:
			d.backUpWithKeys(path, command)
		default:
			d.do(d.n1, kind, command)
		}
	}
}

// backUpWithKeys adds the keys to a backup at a mount point. Without them, the command must say what a restore costs.
func (d *drill) backUpWithKeys(path, command string) {
	d.Must(os.Mkdir(path, 0o700), unix.Mount("tmpfs", path, "tmpfs", 0, ""), os.Mkdir(filepath.Join(path, "lost+found"), 0o700))
	d.Cleanup(func() { _ = unix.Unmount(path, unix.MNT_DETACH) })
	d.PrintsMatch(d.n1, "must join again.*n2, n3, w1; .*new certificates: auditor", "log", "backup", path)
	d.do(d.n1, withKeys, command)
	if info, err := os.Stat(filepath.Join(path, "keys", "authority.pem")); err != nil || info.Mode().Perm() != 0o600 {
		d.Errorf("the key of the CA: %v, %v", info, err)
	}
	if out, err := d.worker.Varve(d.Context(), d.words(d.worker, withKeys, command, "COPY", d.TempDir())[1:]...); err == nil {
		d.Errorf("a worker has made a backup with keys: %s", out)
	}
}

// undo loses one policy by one change, and then objects of all kinds.
func (d *drill) undo(c cell) {
	steps, before := d.steps(c, 2), fmt.Sprint(d.revision())
	deleted := d.PrintsMatch(d.n1, `revision (\d+)`, "policy", "delete", "web")[1]
	d.Eventually("a change for packets", func(context.Context) error { return d.reaches(d.stranger, d.web.at(80)) })
	d.do(d.n1, c.copy, steps[0], "REVISION", deleted)
	d.checkPackets()
	d.loseObjects()
	d.do(d.n1, c.copy, steps[1], "TIME", before)
}

func (d *drill) takeObjects(c cell) {
	steps := d.steps(c, 2)
	d.loseObjects()
	if c.copy != snapshot {
		d.do(d.n1, c.copy, steps[0])
	}
	d.do(d.n1, c.copy, steps[1])
}

// invitation runs the manual's command on a node, and returns the flags that it prints.
func (d *drill) invitation(m *testcluster.Machine, command string) []string {
	return strings.Fields(d.do(m, "", command))[2:]
}

func (d *drill) joinAgain(c cell) {
	d.changeAfterTheCopies()
	d.loseMachine(d.n2)
	d.start(d.n2, d.invitation(d.n1, d.steps(c, 1)[0])...)
	d.votesAgain(d.n2)
}

func (d *drill) makeStateDir(kind string) {
	if d.stateDir[kind] == nil {
		d.Fatalf("the manual does not say how to make a state directory from %q", kind)
	}
	for _, command := range d.stateDir[kind] {
		d.do(d.n1, kind, command)
	}
}

// catchUp loses the machine of n1 if the copy has keys. Otherwise it loses only the disk, and the containers must keep
// their network.
func (d *drill) catchUp(c cell) {
	d.changeAfterTheCopies()
	if !c.token {
		d.loseMachine(d.n1)
		d.makeStateDir(c.copy)
		d.start(d.n1)
		d.votesAgain(d.n1)
		d.replaceWorkloads()
		return
	}
	d.n1.Agent.Kill()
	d.Must(os.RemoveAll(d.n1.State()))
	d.makeStateDir(c.copy)
	d.Must(d.n1.Start(d.flags()...))
	d.PrintsMatch(d.n1, "start the agent with the line that `varve token create --voter` prints", "status", "-o", "wide")
	d.n1.Agent.Stop()
	d.start(d.n1, d.invitation(d.n2, d.steps(c, 1)[0])...)
	d.votesAgain(d.n1)
}

// replaceWorkloads deletes the endpoints of the lost machine, and starts new containers.
func (d *drill) replaceWorkloads() {
	lost := find(regexp.MustCompile(`(?m)^default +(\S+) .*no interface`), d.do(d.n1, "", d.afterwards[0]))
	for _, name := range lost {
		d.do(d.n1, "", d.afterwards[1], "NAME", name)
	}
	d.runWorkloads()
}

func (d *drill) recoverFromAVoter(c cell) {
	d.changeAfterTheCopies()
	d.loseMachine(d.n2)
	d.loseMachine(d.n3)
	d.n1.Agent.Stop()
	d.do(d.n1, c.copy, d.steps(c, 1)[0]+" --state-dir /var/lib/varve --config "+filepath.Join(d.n1.Dir, "agent.yaml"))
	d.start(d.n1)
	d.voters, d.recovered = []*testcluster.Machine{d.n1}, true
}

// continueAlone loses the last voter, and with it all that came after the copy.
func (d *drill) continueAlone(c cell) {
	steps := d.steps(c, 3)
	d.changeAfterTheCopies()
	d.loseMachine(d.n1)
	if c.loss == allMachines {
		d.loseMachine(d.worker)
	}
	d.changed, d.archive = c.takesLaterEvents(), ""
	flags := d.flags()
	if c.copy == archive {
		own := filepath.Join(d.TempDir(), "archive") // the node writes to it, and the next cell needs it unchanged
		d.Must(os.CopyFS(own, os.DirFS(d.copies[archive]["COPY"])))
		flags = append(flags, d.words(d.n1, c.copy, steps[0], "COPY", own)[2:]...)
	} else {
		d.makeStateDir(c.copy)
	}
	d.Must(d.n1.Start(flags...))
	consequence := "revoked after the copy are valid again.*certificate auditor"
	if c.newCA {
		consequence = "must join again.*w1.*need new certificates: auditor.*connected again: east"
	}
	confirm := strings.Replace(steps[2], "REVISION", `(\d+)`, 1)
	revision := d.PrintsMatch(d.n1, "other voters: n2, n3.*"+consequence+".*"+confirm, d.words(d.n1, c.copy, steps[1])[1:]...)[1]
	d.do(d.n1, c.copy, steps[2], "REVISION", revision)
	d.Ready(d.n1)
	d.PrintsMatch(d.n1, `(?s)backup-restored.*cluster-recovered`, "log", "read")
	credentials := d.Varve(d.n1, "token", "list") + d.Varve(d.n1, "certificate", "list")
	if strings.Contains(credentials, d.token) == c.newCA ||
		strings.Contains(credentials, "auditor") == c.newCA {
		d.Fatalf("new CA: %t, but the valid credentials are:\n%s", c.newCA, credentials)
	}
	switch {
	case c.loss == allMachines:
		d.start(d.worker, d.Invitation(d.n1, "--worker")...)
	case c.newCA:
		d.logs(d.worker, "its certificate was not issued by this cluster's authority")
		d.worker.Agent.Stop()
		d.closeContainers(d.worker)
		d.start(d.worker, append(d.Invitation(d.n1, "--worker"), "--reset")...)
	}
	if c.newCA {
		d.admitReaders()
	}
	d.replaceWorkloads()
}

// takesLaterEvents reports whether a copy in procedure F can ask the worker for the events that it lacks.
func (c cell) takesLaterEvents() bool { return !c.newCA && c.loss != allMachines }

// admitReaders checks that the subscriber and the other cluster were told about the new CA, and lets them in again.
func (d *drill) admitReaders() {
	d.PrintsMatch(d.east, "another cluster answers at its address", "clustermesh", "status")
	d.Varve(d.east, "clustermesh", "disconnect", "west")
	d.Varve(d.n1, "clustermesh", "disconnect", "east")
	d.connect()
	d.subscriberLockedOut()
}
