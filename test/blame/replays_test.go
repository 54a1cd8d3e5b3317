package blame

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

var replays = flag.Int("replays", 300, "how many folders TestRandomFolders replays")

// Pods make traffic of all shapes. Then a folder gets random changes. It is replayed and applied, and real packets decide. No exit
// code 0 may be followed by a cut connection, and nearly all answers must be decided.
func TestRandomFolders(t *testing.T) {
	seed := testseed.Get(t)
	w := newSharedCluster(t)
	var mu sync.Mutex
	counts := map[string]int{}
	t.Run("rounds", func(t *testing.T) {
		for number := range *replays {
			t.Run(fmt.Sprint(number), func(t *testing.T) {
				t.Parallel()
				result := newShop(w.with(t), rand.New(rand.NewPCG(seed, uint64(number))), number).replayAndApply()
				mu.Lock()
				defer mu.Unlock()
				counts[result]++
				counts["rounds"]++
			})
		}
	})
	t.Log(counts)
	if undecided := counts["undecided, cut"] + counts["undecided, whole"]; undecided*15 > max(counts["rounds"], 15) {
		t.Errorf("%d of %d answers are undecided", undecided, counts["rounds"])
	}
}

// replayAndApply returns what the replay has said, and what has happened to the connections.
func (s *shop) replayAndApply() string {
	defer s.close()
	s.applyFolder()
	since := s.makeTraffic()
	if s.r.IntN(5) == 0 {
		s.switchVersion()
	}
	changes := s.changeFolder()
	var replay varvev1.AuditReplayResponse
	code := s.ask(&replay, "", s.withFolder("audit", "replay", "--since", since.Format(time.RFC3339Nano))...)
	s.applyFolder()
	// A busy machine must not look like a cut. Where a cut is expected, waiting would only cost time.
	limit := dialLimit
	if code == 0 {
		limit = 5 * time.Second
	}
	cut := s.cutConversations(limit)
	said := map[int]string{0: "safe", 1: "differs", 4: "undecided"}[code]
	if code == 1 && !slices.ContainsFunc(replay.Groups, func(g *varvev1.AuditReplayGroup) bool { return g.Is != "allowed" }) {
		said = "opens"
	}
	result := said + ", whole"
	if len(cut) > 0 {
		result = said + ", cut"
	}
	replay.Coverage, replay.Plan = nil, nil
	switch result {
	case "safe, whole", "differs, cut":
		s.Logf("%s: %s: %v", result, changes, cut)
	case "undecided, cut", "undecided, whole", "differs, whole", "opens, whole":
		s.Logf("%s: %s: %v: %v", result, changes, cut, &replay)
	default:
		s.Errorf("exit code %d after %s, and these are cut: %v: %v", code, changes, cut, &replay)
	}
	return result
}

// withFolder adds the flags that a replay and an apply share.
func (s *shop) withFolder(command ...string) []string {
	return append(command, "--socket", pick(s.r, s.n1, s.n2).Socket(), "--prune", "--set", s.namespace, s.dir)
}

func (s *shop) applyFolder() {
	s.Helper()
	s.writeFolder()
	if out, err := exec.CommandContext(s.Context(), binary, s.withFolder("apply", "--wait")...).CombinedOutput(); err != nil {
		s.Fatalf("apply: %v: %s", err, out)
	}
}

// writeFolder gives each object a file, at a depth that follows from its position.
func (s *shop) writeFolder() {
	s.Must(os.RemoveAll(s.dir))
	for i, o := range s.objects {
		dir := filepath.Join(s.dir, []string{".", "team", "team/apps"}[i%3])
		text, err := yaml.Marshal(o.content)
		s.Must(err, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".yaml")), text, 0o644))
	}
}

// changeFolder makes one to three changes that an apply accepts, and describes them.
func (s *shop) changeFolder() string {
	var texts []string
	for wanted := 1 + s.r.IntN(5)/2; len(texts) < wanted; {
		before := slices.Clone(s.objects)
		text := s.changeObject()
		s.writeFolder()
		if exec.CommandContext(s.Context(), binary, s.withFolder("apply", "--dry-run")...).Run() != nil {
			s.objects = before
			continue
		}
		texts = append(texts, text)
	}
	s.writeFolder()
	return strings.Join(texts, "; ")
}

// changeObject deletes, adds or edits an object. It leaves the old one as it is.
func (s *shop) changeObject() string {
	i := s.r.IntN(len(s.objects))
	name := fmt.Sprint(s.objects[i].content["kind"], " ", s.objects[i].name())
	switch n := s.r.IntN(100); {
	case n < 15:
		s.objects = slices.Delete(s.objects, i, i+1)
		return "deletes " + name
	case n < 35:
		added := pick(s.r, newPolicies...)
		s.add(strings.NewReplacer("APP", pick(s.r, "client", "sender", "web", "db", "statsd", "nobody")).Replace(added))
		return fmt.Sprint("adds ", s.objects[len(s.objects)-1].content)
	}
	text, err := yaml.Marshal(s.objects[i].content)
	edited := new(object)
	s.Must(err, yaml.Unmarshal(text, &edited.content))
	isFixed := func(f field) bool {
		return slices.Contains(identifying, f.path) || strings.HasSuffix(f.path, ".clusterIP")
	}
	fields := slices.DeleteFunc(fieldsOf("", edited.content, nil), isFixed)
	if len(fields) == 0 { // an earlier change has taken the last one
		return s.changeObject()
	}
	f := pick(s.r, fields...)
	value := s.otherValue(f.value)
	if f.value == "v1" {
		value = "v2"
	}
	if value == nil || s.r.IntN(4) == 0 {
		value = "nothing"
		f.remove()
	} else {
		f.set(value)
	}
	s.objects[i] = edited
	return fmt.Sprintf("%s: %s from %v to %v", name, f.path, f.value, value)
}

// switchVersion lets the Service lead to pods that have had no traffic yet.
func (s *shop) switchVersion() {
	for _, o := range s.objects {
		for _, f := range fieldsOf("", o.content, nil) {
			if f.path == ".spec.selector.version" {
				f.set("v2")
			}
		}
	}
	s.applyFolder()
}

// cutConversations names those that fail twice. A Service needs several connections to use each backend.
func (s *shop) cutConversations(limit time.Duration) (cut []string) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, c := range s.conversations {
		all.Go(func() {
			failed := 0
			for i := 0; i < tries*(1+failed) && failed < 2; i++ {
				ctx, cancel := context.WithTimeout(s.Context(), limit)
				if c.try(ctx) != nil {
					failed++
				}
				cancel()
			}
			mu.Lock()
			defer mu.Unlock()
			if failed == 2 {
				cut = append(cut, c.name)
			}
		})
	}
	all.Wait()
	slices.Sort(cut)
	return cut
}
