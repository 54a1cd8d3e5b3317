package releases

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// playSummaries stores summaries of flows in each place: on their node, as the voter's copy of a removed worker, and in
// the archive. The log has a set of objects, a published port and a team's certificate. Only the voter is stored.
func playSummaries(w *mixedCluster, _, binary string) (*recording, []question) {
	flags := []string{"--dns-proxy=off", "--bpf-lb-sock=false"}
	r := &recording{TypedWhy: true, Inputs: []string{archiveDir}, Machines: []storedMachine{{"n1", flags}}}
	began := time.Now()
	w.Must(os.Mkdir(filepath.Join(w.Dir, archiveDir), 0o700))
	n1 := w.AddMachine("n1")
	w.start(n1, binary, slices.Concat(flags, smallFiles, w.archiveFlags(&recording{Archive: true}))...)
	web, db, stranger := w.run(n1, "web"), w.run(n1, "db"), w.run(n1, "stranger")
	w.Connect(n1, "shop/published", "published", "--publish", "8080:80")
	w.VarveLine(n1, "certificate create shop-team --namespaces shop -o "+filepath.Join(w.Dir, "team.pem"))

	// The stranger reaches the database until the set is applied.
	w.reaches(stranger, port80(db.IPv4))
	w.applyAsSet(n1, shopPolicies)
	w.reaches(web, port80(db.IPv4))
	w.blocked(stranger, port80(db.IPv4))
	w.blocked(db, netip.AddrPortFrom(stranger.IPv4, 81)) // nothing listens there
	w.observed(n1, "refused")
	broken := w.revision(n1)
	w.archived(n1, fmt.Sprint("audit at ", broken))

	// An agent sums up its flows when it stops. Without the details, questions about this period read the summaries.
	n1.Agent.Stop()
	w.awaitFile("n1/state/flows/*.summary", "VARVEFLW")
	for _, details := range w.glob("n1/state/flows/*.flows") {
		w.Must(os.Remove(details))
	}

	// A voter keeps copies only without an archive.
	w.start(n1, binary, slices.Concat(flags, smallFiles)...)
	w.reaches(web, port80(db.IPv6))
	w.copyFlowsOfAWorker(n1, binary, flags, db)
	saved := w.saveSnapshot(n1)
	w.notes(n1)
	w.finish(n1)
	n1.Agent.Stop()

	const exactTime = "2006-01-02T15:04:05.000000000Z"
	fill := strings.NewReplacer("BROKEN", fmt.Sprint(broken), "SAVED", fmt.Sprint(saved),
		"BEGAN", began.UTC().Format(exactTime), "END", time.Now().UTC().Format(exactTime)).Replace
	return r, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile}, fill(`
			audit at SAVED
			audit at SAVED --tables n1`)),
		questionsTo([]string{archiveDir}, fill("audit at BROKEN")),
		questionsTo([]string{"n1", exportFile}, fill("log read --to SAVED")),
		questionsTo([]string{"n1"}, fill(`
			audit why --from shop/stranger --to shop/db --port 80 --at BROKEN
			audit why --from shop/db --to shop/stranger --port 81 --at BROKEN
			policy verdict --from shop/db --to shop/stranger --port gre --at SAVED
			endpoint get shop/published --at SAVED
			certificate list --at SAVED
			observe --all-nodes --from-pod shop/far --since BEGAN --until END
			audit verify --until SAVED`)),
		questionsTo([]string{"n1", "n1/state", archiveDir}, fill("observe --since BEGAN --until END")),
		questionsTo([]string{"n1/state", exportFile, archiveDir}, "log verify"),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
}

// applyAsSet applies a manifest as the set "shop".
func (w *mixedCluster) applyAsSet(m *testcluster.Machine, manifest string) {
	w.Helper()
	file := filepath.Join(w.Dir, "set.yaml")
	w.Must(os.WriteFile(file, []byte(manifest), 0o600))
	w.VarveLine(m, "apply --set shop "+file)
	w.Ready(m)
}

// copyFlowsOfAWorker lets the worker n2 join, record a connection that a policy denies, and leave.
func (w *mixedCluster) copyFlowsOfAWorker(voter *testcluster.Machine, binary string, flags []string, server *testcluster.Container) {
	w.Helper()
	n2 := w.AddMachine("n2")
	join := strings.Fields(w.VarveLine(voter, "token create"))[2:]
	w.start(n2, binary, slices.Concat(flags, []string{"--voter=false"}, join)...)
	w.blocked(w.run(n2, "far"), port80(server.IPv4))
	w.observed(n2, "shop/far")
	n2.Agent.Stop()
	w.awaitFile(voter.Name+"/state/flow-copies/n2/*.flows", "")
	w.VarveLine(voter, "node remove n2")
}
