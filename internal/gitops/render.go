package gitops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/openapi"

	"github.com/varve-net/varve/internal/x/input"
)

const (
	// maxObjects is how many objects kustomize gets at once. Its time grows with the square of that number.
	maxObjects = 2048
	// batchObjects is how many it gets at once if they do not depend on each other.
	batchObjects = 64
	// maxGrowth is how much memory one run of kustomize may take. Patches can copy a value again and again.
	maxGrowth = 2 << 30
)

// rendered is an object that kustomize has made.
type rendered struct {
	origin string // "" for a generated object
	node   *yaml.Node
}

var (
	// runs keeps what kustomize makes, by the digest of the input: two revisions share most of it.
	runs sync.Map
	// slots bounds the runs at a time.
	slots = make(chan struct{}, runtime.GOMAXPROCS(0))
	// schemaLock guards kustomize's global schema. Runs can share it once it is loaded.
	schemaLock sync.RWMutex
	loadSchema = sync.OnceValue(openapi.Schema)
)

type buildResult struct {
	objects []rendered
	err     error
}

// run is the work of kustomize on one input.
type run struct {
	buildResult
	top  string // of the reader that has started it, for the paths in its error
	done chan struct{}
}

// render starts kustomize on a stage. The build has its objects after [build.wait].
func (r *reader) render(s *stage) *build {
	b := &build{gaps: slices.Clone(s.gaps), used: s.used, items: slices.Clone(s.odd)}
	if s.strict == nil || !r.spend(s.size) {
		return b
	}
	key, lenient := fmt.Sprint(s.digest, len(s.gaps) > 0), len(s.gaps) > 0
	stored, known := runs.LoadOrStore(key, &run{top: cmp.Or(r.top, r.dir), done: make(chan struct{})})
	work := stored.(*run)
	if !known {
		go func() {
			defer close(work.done)
			work.objects, work.err = inBatches(r.ctx, s, false)
			if work.err != nil && lenient && !isFatal(work.err) {
				work.objects, work.err = inBatches(r.ctx, s, true)
			}
			if isFatal(work.err) {
				runs.Delete(key)
			}
		}()
	}
	b.pending = func() {
		<-work.done
		r.collect(b, s, work)
	}
	return b
}

func (b *build) wait() {
	if pending := b.pending; pending != nil {
		b.pending = nil
		pending()
	}
}

func (r *reader) collect(b *build, s *stage, work *run) {
	switch {
	case isFatal(work.err):
		r.err = cmp.Or(r.err, fmt.Errorf("%s: %w", r.shown(s.path), work.err))
	case work.err != nil:
		gap := r.broken(s.path, &input.Error{Problem: "kustomize cannot render it: " + r.tidy(work)}, s.digest)
		for _, path := range s.used {
			gap.Paths = append(gap.Paths, r.relative(path))
		}
		b.gaps = append(b.gaps, gap)
	}
	for _, o := range work.objects {
		source := r.origins[o.origin]
		made, _ := input.ObjectsOf(relocate(o.node, source.Node)) // kustomize has read its header
		for _, object := range made {
			b.items = append(b.items, item{cmp.Or(source.path, s.path), object})
		}
	}
	rank := map[string]int{} // batches must not change the order of the files
	s.rank(rank)
	slices.SortStableFunc(b.items, func(x, y item) int { return cmp.Compare(rank[x.path], rank[y.path]) })
}

func isFatal(err error) bool {
	return errors.Is(err, errGrowth) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

func inBatches(ctx context.Context, s *stage, lenient bool) (all []rendered, err error) {
	if s.objects-s.free > maxObjects || (s.coupled && s.objects > maxObjects) {
		return nil, fmt.Errorf("it has over the limit of %d objects that patches or names may connect; split it", maxObjects)
	}
	slots <- struct{}{}
	defer func() { <-slots }()
	box := &sandbox{stages: map[string]*stage{}, served: map[string][]byte{}, batches: map[string]map[int][][]byte{}, lenient: lenient}
	count := 1
	if !s.coupled {
		count += s.free / batchObjects
	}
	box.add(s, count)
	if box.ambiguous {
		return nil, errors.New("it includes a base with helmCharts in two namespaces; name each overlay by itself")
	}
	for box.batch = 0; box.batch < count; box.batch++ {
		objects, err := watch(ctx, func() ([]rendered, error) { return kustomize(box, s) })
		if err != nil {
			return nil, err
		}
		all = append(all, slices.DeleteFunc(objects, func(o rendered) bool {
			kind := Text(o.node, "kind")
			generated := o.origin == "" && (kind == "ConfigMap" || kind == "Secret")
			return box.batch > 0 && generated // each batch generates them
		})...)
	}
	return all, nil
}

var errGrowth = fmt.Errorf("kustomize needs more than the limit of %d MiB of memory for it; look for patches that copy values",
	maxGrowth>>20)

// watch runs f, but does not wait for it once it takes too much memory or the context ends.
func watch(ctx context.Context, f func() ([]rendered, error)) ([]rendered, error) {
	heap := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	done, start, tick := make(chan buildResult, 1), heap(), time.NewTicker(20*time.Millisecond)
	defer tick.Stop()
	go func() {
		var out buildResult
		defer func() {
			if p := recover(); p != nil {
				out.err = fmt.Errorf("%v", p)
			}
			done <- out
		}()
		out.objects, out.err = f()
	}()
	for {
		select {
		case out := <-done:
			return out.objects, out.err
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-tick.C:
			if heap() > start+maxGrowth {
				return nil, errGrowth
			}
		}
	}
}

func kustomize(box *sandbox, s *stage) (objects []rendered, err error) {
	loadSchema()
	if s.schema {
		schemaLock.Lock()
		defer schemaLock.Unlock()
		defer openapi.Schema()
		defer openapi.ResetOpenAPI()
	} else {
		schemaLock.RLock()
		defer schemaLock.RUnlock()
	}
	options := &krusty.Options{
		Reorder:          krusty.ReorderOptionNone,
		LoadRestrictions: types.LoadRestrictionsNone,
		PluginConfig:     types.DisabledPluginConfig(),
	}
	resources, err := krusty.MakeKustomizer(options).Run(box, s.home)
	if err != nil {
		return nil, err
	}
	for _, resource := range resources.Resources() {
		node := resource.YNode()
		annotations := With(At(node, "metadata", "annotations"), nil, originKey)
		if len(annotations.Content) == 0 {
			annotations = nil
		}
		objects = append(objects, rendered{Text(node, "metadata", "annotations", originKey), With(node, annotations, "metadata", "annotations")})
	}
	return objects, nil
}

// tidy shortens an error of kustomize to its cause, and names paths as the user knows them.
func (r *reader) tidy(work *run) string {
	text := work.err.Error()
	for _, step := range []string{"recursed accumulation of path ", "recursed merging from path ", "merging resources from "} {
		if i := strings.LastIndex(text, step); i >= 0 {
			text = "in " + text[i+len(step):]
		}
	}
	top := strings.TrimSuffix(r.shown(cmp.Or(r.top, r.dir)), ":.")
	if r.Checkout != nil {
		top += ":"
	} else {
		top += "/"
	}
	return fmt.Sprintf("%.400s", strings.NewReplacer(work.top+"/", top, "\n", " ").Replace(text))
}
