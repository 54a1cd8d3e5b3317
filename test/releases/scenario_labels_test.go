package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// playLabels stores a namespace with more than 256 labels, a set of objects that is applied twice, a published port, and
// flows with their summaries. The node has an archive.
func playLabels(w *mixedCluster, _, binary string) (*recording, []question) {
	flags := []string{"--dns-proxy=off", "--bpf-lb-sock=false"}
	r := &recording{Archive: true, TypedWhy: true, Machines: []storedMachine{{"n1", flags}}}
	began := time.Now()
	w.Must(os.Mkdir(filepath.Join(w.Dir, archiveDir), 0o700))
	n1 := w.AddMachine("n1")
	w.start(n1, binary, slices.Concat(flags, smallFiles, w.archiveFlags(r))...)
	web, db, stranger := w.run(n1, "web"), w.run(n1, "db"), w.run(n1, "stranger")
	w.Connect(n1, "shop/published", "published", "--publish", "8080:80")

	var labels []string
	for i := range 300 {
		labels = append(labels, fmt.Sprintf("key%d=value", i))
	}
	w.VarveLine(n1, "namespace apply labelled --labels "+strings.Join(labels, ","))

	w.applyAsSet(n1, strings.ReplaceAll(shopPolicies, "app: web", "app: stranger"))
	w.reaches(stranger, port80(db.IPv4))
	w.applyAsSet(n1, shopPolicies)
	w.reaches(web, port80(db.IPv4))
	w.blocked(stranger, port80(db.IPv4))
	w.observed(n1, "default deny")
	broken := w.revision(n1)
	saved := w.saveSnapshot(n1)
	w.notes(n1)
	w.archived(n1, fmt.Sprint("audit at ", saved))
	w.finish(n1)
	n1.Agent.Stop()
	w.awaitFile("n1/state/flows/*.summary", "VARVEFLW")

	const exactTime = "2006-01-02T15:04:05.000000000Z"
	fill := strings.NewReplacer("BROKEN", fmt.Sprint(broken), "SAVED", fmt.Sprint(saved),
		"BEGAN", began.UTC().Format(exactTime), "END", time.Now().UTC().Format(exactTime)).Replace
	return r, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile, archiveDir}, fill(`
			audit at SAVED
			audit at SAVED --tables n1`)),
		questionsTo([]string{"n1", exportFile}, fill(`
			log read --to SAVED
			namespace list --at SAVED`)),
		questionsTo([]string{"n1"}, fill(`
			audit why --from shop/stranger --to shop/db --port 80 --at BROKEN
			endpoint get shop/published --at SAVED
			audit verify --until SAVED`)),
		questionsTo([]string{"n1", "n1/state", archiveDir}, fill("observe --since BEGAN --until END")),
		questionsTo([]string{"n1/state", exportFile, archiveDir}, "log verify"),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
}
