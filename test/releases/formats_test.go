package releases

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testproto"
	"github.com/varve-net/varve/internal/x/netns"
	"github.com/varve-net/varve/internal/x/version"
)

const rule = `Until an upgrade is finished, the last release must be able to take over again. So do one of these:
  - Write the new format only if view.Corrected says so. A new correction waits for "varve cluster upgrade finish".
  - Write a new file beside the old ones. The release must ignore it, and today's code must notice when it is stale.
Then add what remains to "harmless" in formats_test.go, with the reason. Never edit formats.txt.`

// ignoredFlowField matches new fields of the flow record. The release skips fields that it does not know, and so also the rows in
// transfers. It adds up rows that differ only in these fields.
var ignoredFlowField = regexp.MustCompile(`: proto varve\.flow\.v1\.(Block\.transfers|` +
	`Flow\.(stalled|dialled_(service|port)|(sent|received)_(bytes|packets)|(source|destination)_zone))$`)

// harmless has the differences from the last release that do not keep it from taking over, each with the reason.
var harmless = map[string]string{
	"fallback: declared key probes":          ignoredKey,
	"host: declared key transit":             ignoredKey,
	"host: key all":                          ignoredKey,
	"host: key interfaces":                   ignoredKey,
	"host: key ipv4":                         ignoredKey,
	"host: key ipv6":                         ignoredKey,
	"host: key transit":                      ignoredKey,
	"internal/x/owned: word host-stays-open": ignoredFile,
	"unknown file: host-stays-open":          ignoredFile,
	"internal/x/owned: word backup":          "the release does not read this file",
	"internal/x/owned: word progress":        "the release does not read this file, and a stale one only makes a voter more careful",
	"unknown file: log/wal/progress":         "the release does not read this file, and a stale one only makes a voter more careful",
	"unknown file: backup.json":              "the release does not read this file",
}

const (
	ignoredKey  = "the release ignores unknown keys of this JSON file"
	ignoredFile = "the release does not read this file, and writes its own firewall rules"
)

// store is a kind of file.
type store struct {
	name string
	// path matches a path in a state directory, in a backup or in the cluster's directory.
	path string
	// read reports the traits of a file.
	read func(*reader, []byte)
	// goType is the folder and the name of the type that is stored as JSON.
	goType string
	// rare says that the scenario need not write such a file.
	rare bool
}

const flowCopy = `flow-copies/\w+/\d{20}(-\w+){4}\.flows`

const logObject = `archive/varve-archive-1/\d{20}(-\w+){4}/\d{20}(-\w+){5}`

var stores = []store{
	{name: "wal", path: `log/wal/\d{20}\.wal`, read: (*reader).wal},
	{name: "raft.db", path: `log/raft\.db`, read: (*reader).bolt},
	{name: "snapshot", path: `log/snapshots/[\d-]+/state\.bin`, read: (*reader).snapshot},
	{name: "snapshot meta", path: `log/snapshots/[\d-]+/meta\.json`, read: (*reader).json},
	{name: "snapshot sum", path: `log/snapshots/[\d-]+/meta\.json\.sha256`, read: text(`\w{64}  meta\.json\n`)},
	{name: "snapshot probe", path: `log/snapshots/permTest`, read: text(``), rare: true},
	{name: "history", path: `log/history/\d{20}\.history`, read: (*reader).history},
	{name: "checkpoint", path: `log/history/\d{20}\.checkpoint`, read: compressed((*reader).snapshot)},
	{name: "anchors", path: `log/history/anchors`, read: records(44)},
	{name: "floor", path: `log/history/floor`, read: records(12)},
	{name: "original", path: `log/original`, read: text(`\d+`)},
	{name: "lock", path: `log/LOCK|(facts|dns/journal)/lock|dns/starting\.lock`, read: text(`(\d+\n)?`)},
	{name: "joined", path: `joined`, read: text(``)},
	{name: "follows", path: `follows`, read: text(``)},
	{name: "bounded", path: `log/history/bounded`, read: text(``)},
	{name: "older", path: `log/older`, read: text(``), rare: true},
	{name: "backup mark", path: `made-by-varve-log-backup`, read: text(``)},
	{name: "facts", path: `facts/\d{20}\.journal`, read: (*reader).journal},
	{name: "dns journal", path: `dns/journal/\d{20}\.journal`, read: (*reader).journal},
	{name: "dns rules", path: `dns/rules`, read: (*reader).rules, goType: "internal/proxy/link.Rules"},
	{name: "dns log", path: `dns/log/dns\.jsonl`, read: (*reader).json, goType: "internal/proxy/dns.Entry"},
	{name: "request log", path: `dns/requests/dns\.jsonl`, read: (*reader).json, goType: "internal/proxy/dns.Entry"},
	{name: "flows", path: `flows/\d{20}\.flows`, read: (*reader).flows},
	{name: "flow summaries", path: `flows/\d{20}\.summary`, read: (*reader).flows},
	{name: "flow copies", path: flowCopy, read: compressed((*reader).flows), rare: true},
	{name: "heads", path: `heads(-of-others)?`, read: (*reader).heads},
	{name: "digests", path: `tables-[01]\.digests`, read: records(64)},
	{name: "keys", path: `(keys/)?(authority\.pem|node\.pem|signing\.key)`, read: (*reader).pem},
	{name: "identity", path: `identity\.json`, read: (*reader).json, goType: "cluster.identityJSON"},
	{name: "host", path: `host\.json`, read: (*reader).json, goType: "dataplane/internal/hostnet.Record"},
	{name: "pins", path: `pins\.json`, read: (*reader).json, goType: "bpf/pins.record"},
	{name: "voters", path: `voters\.json`, read: (*reader).json, goType: "cluster/member.Peer"},
	{name: "vocabularies", path: `vocabularies\.json`, read: text(`\{("[^"]+":"(\w+( [\d-]+)*(\\n)?)+",?)*\}\n`)},
	{name: "copy", path: `log/copy\.json`, read: (*reader).json, goType: "cluster/epoch.Copy"},
	{name: "epoch", path: `epoch\.json`, read: (*reader).json, goType: "cluster/epoch.File", rare: true},
	{name: "owner", path: `owner\.json`, read: (*reader).json, goType: "cluster/epoch.Owner", rare: true},
	{name: "gaps", path: `gaps\.json`, read: (*reader).json, goType: "internal/reconcile.gap", rare: true},
	{name: "jetstream", path: `jetstream\.json`, read: (*reader).json, goType: "internal/jetstream.memory", rare: true},
	{name: "upgrade", path: `upgrade\.json`, read: (*reader).upgradeMark, goType: "internal/upgrades.mark", rare: true},
	{name: "fallback", path: `fallback\.json`, read: (*reader).json, goType: "internal/service.stored", rare: true},
	{name: "API servers", path: `apiservers\.json`, read: (*reader).json, rare: true},
	{name: "archive alive", path: `archive/varve-archive-1/alive`, read: (*reader).json, goType: "internal/archive.alive"},
	{name: "archive log", path: logObject + `\.records`, read: compressed((*reader).archived), goType: "internal/archive.header"},
	{name: "archive checkpoint", path: logObject + `\.checkpoint`, read: compressed((*reader).snapshot)},
	{name: "archive flows", path: `archive/varve-flows-1/\w+/\d{20}(-\w+){4}\.flows`, read: compressed((*reader).flows)},
	{name: "saved snapshot", path: snapshotFile, read: (*reader).history},
	{name: "export", path: exportFile, read: (*reader).history},
}

// proofs are traits that show that the scenario has filled a store, and has not only created its files.
var proofs = []string{
	"wal: proto varve.event.v1.Event.policy_set",
	`history: block "vblk" kind 1`,
	"facts: proto varve.event.v1.Event.endpoint_created",
	"dns journal: proto varve.event.v1.Event.dns_observed",
	"flows: proto varve.flow.v1.Flow.reason",
	"flows: proto varve.flow.v1.Request.method",
	"flows: proto varve.flow.v1.Request.query_type",
	"flow summaries: proto varve.flow.v1.Flow.request",
	"archive flows: proto varve.flow.v1.Flow.request",
}

// traits is a set of facts about formats, such as "wal: batch version 1" or "identity: key node".
type traits map[string]bool

// Today's agents run on the data of the last release. Their files may have only traits that the release knows.
func TestUnfinishedUpgradeKeepsFormats(t *testing.T) {
	t.Parallel()
	known := readLines(t, formatsPath(version.LastRelease()))
	protobuf := testproto.ReleaseFields(t, version.LastRelease())
	got := formatsOf(t, today, "../..")
	var wrong []string
	for trait := range got {
		_, field, _ := strings.Cut(trait, ": proto ")
		declared := strings.Replace(trait, ": key ", ": declared key ", 1)
		if !known[trait] && !known[declared] && !protobuf[field] {
			wrong = append(wrong, trait)
		}
	}
	for trait := range known {
		if strings.Contains(trait, ": declared key ") && !got[trait] {
			wrong = append(wrong, trait+" is gone")
		}
	}
	wrong = slices.DeleteFunc(wrong, func(trait string) bool { return harmless[trait] != "" || ignoredFlowField.MatchString(trait) })
	if len(wrong) > 0 {
		slices.Sort(wrong)
		t.Errorf("the stored formats differ from those of release %s:\n  %s\n%s", version.LastRelease(), strings.Join(wrong, "\n  "), rule)
	}
}

func formatsPath(release string) string { return filepath.Join("testdata", release, "formats.txt") }

// readLines returns the lines of a file.
func readLines(t *testing.T, path string) map[string]bool {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; testdata/README.md says how to add a release", err)
	}
	all := map[string]bool{}
	for line := range strings.Lines(string(content)) {
		all[strings.TrimSpace(line)] = true
	}
	return all
}

// recordFormats writes the traits of the last release. Those of protobuf follow from its source.
func recordFormats(t *testing.T) {
	source := t.TempDir()
	if err := testbin.ExtractCommit("", version.LastRelease(), source); err != nil {
		t.Fatal(err)
	}
	var lines strings.Builder
	for _, trait := range slices.Sorted(maps.Keys(formatsOf(t, testbin.Release(t, version.LastRelease()), source))) {
		if strings.HasPrefix(trait, "unknown file: ") || strings.Contains(trait, ": unreadable") {
			t.Errorf(`%s; describe the format in "stores"`, trait)
		}
		if !strings.Contains(trait, ": proto ") {
			lines.WriteString(trait + "\n")
		}
	}
	if t.Failed() {
		return
	}
	if err := os.WriteFile(formatsPath(version.LastRelease()), []byte(lines.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}

// formatsOf lets a binary write to every store. It returns the traits of the changed files, and of the binary's source.
func formatsOf(t *testing.T, binary, source string) traits {
	w := openOneVoter(t, version.LastRelease())
	stored := []string{"*/state", archiveDir, backupDir, snapshotFile, exportFile}
	before := w.files(stored...)
	s := startWriters(w, binary)
	s.write("first")
	s.end("unshipped", (*testbin.Process).Stop)
	netns.KillUsersOf(s.node.Dir) // the DNS proxy
	changed := w.files(stored...)
	maps.DeleteFunc(changed, func(path, content string) bool {
		old, existed := before[path]
		return existed && old == content
	})

	found := traits{}
	root := regexp.MustCompile(`^(\w+/state|backup)/`)
	for _, kind := range stores {
		r := &reader{cluster: w, store: kind.name, found: found}
		r.note("path %s", kind.path)
		if kind.goType != "" {
			r.goType(source, kind.goType)
		}
		pattern := regexp.MustCompile(`^(` + kind.path + `)$`)
		written := false
		for path, content := range changed {
			if pattern.MatchString(root.ReplaceAllString(path, "")) {
				r.file(kind.read, []byte(content))
				delete(changed, path)
				written = true
			}
		}
		if !written && !kind.rare {
			t.Errorf("store %q (%s) was not written: the release misses it, or the scenario proves too little", kind.name, kind.path)
		}
	}
	for path := range changed {
		name := regexp.MustCompile(`[\da-f-]{16,}`).ReplaceAllString(root.ReplaceAllString(path, ""), "N")
		found["unknown file: "+name] = true
	}
	for _, proof := range proofs {
		if !found[proof] {
			t.Errorf("no file has %q: the release misses it, or the scenario proves too little", proof)
		}
	}
	r := &reader{cluster: w, store: "internal/x/owned", found: found}
	r.ownedNames(source)
	return found
}

// files returns the content of all files below some patterns, by their paths in the cluster's directory.
func (w *mixedCluster) files(patterns ...string) map[string]string {
	all := map[string]string{}
	for _, pattern := range patterns {
		for _, root := range w.glob(pattern) {
			w.Must(filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
				if err != nil || !e.Type().IsRegular() || strings.HasSuffix(path, ".new") {
					return err
				}
				content, err := os.ReadFile(path)
				all[strings.TrimPrefix(path, w.Dir+"/")] = string(content)
				return err
			}))
		}
	}
	return all
}
