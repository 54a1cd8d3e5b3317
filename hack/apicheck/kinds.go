package main

import (
	"context"
	"os"

	"github.com/varve-net/varve/hack/apicheck/internal/cliapi"
	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
	"github.com/varve-net/varve/hack/apicheck/internal/goapi"
	"github.com/varve-net/varve/hack/apicheck/internal/helm"
	"github.com/varve-net/varve/hack/apicheck/internal/jsonapi"
	"github.com/varve-net/varve/hack/apicheck/internal/metrics"
	"github.com/varve-net/varve/hack/apicheck/internal/protoapi"
	"github.com/varve-net/varve/hack/apicheck/internal/routes"
	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// kind is one kind of thing that releases offer. Each baseline has a file for it.
type kind struct {
	file string
	// describe returns the text of the file for a version.
	describe func(context.Context, *version) (string, error)
	// compare returns what is gone or changed between two such texts.
	compare func(release, today string) ([]fact.Finding, error)
	// remedy says what to do about a finding.
	remedy string
}

// goFile has the declarations of a baseline.
const goFile = "go.txt"

var kinds = []kind{
	{
		file:     goFile,
		describe: func(_ context.Context, v *version) (string, error) { return goapi.Declare(v.module), nil },
		compare:  goapi.Compare,
		remedy:   "keep it as it was, or as an alias or forwarder in the package's deprecated.go; give the new thing a new name",
	},
	{
		file:     "protobuf.txt",
		describe: func(_ context.Context, v *version) (string, error) { return text(protoapi.Describe(v.module)) },
		compare:  asFacts(fact.Compare),
		remedy:   "keep it as it was, marked as deprecated; give the new thing a new name and number",
	},
	{
		file:     "routes.txt",
		describe: func(_ context.Context, v *version) (string, error) { return text(routes.Describe(v.code)) },
		compare:  asFacts(fact.Compare),
		remedy:   "serve the old route beside the new one",
	},
	{
		file:     "commands.txt",
		describe: func(_ context.Context, v *version) (string, error) { return v.program.Commands().String(), nil },
		compare:  asFacts(fact.Compare),
		remedy:   "keep it working as it did: a command as an alias or hidden, a flag as a deprecated one",
	},
	{
		file:     "settings.txt",
		describe: func(_ context.Context, v *version) (string, error) { return text(v.program.Settings()) },
		compare:  asFacts(fact.Compare),
		remedy:   "go on reading it; a deprecated flag keeps its key and its variable",
	},
	{
		file:     "exit-codes.txt",
		describe: func(ctx context.Context, v *version) (string, error) { return text(v.program.ExitCodes(ctx)) },
		compare:  asFacts(fact.Compare),
		remedy:   "keep the old result, and offer the new one with a flag",
	},
	{
		file:     "output.txt",
		describe: func(_ context.Context, v *version) (string, error) { return text(v.program.Output(v.documents)) },
		compare:  asFacts(fact.Compare),
		remedy:   "print the old field as it was, beside a new one",
	},
	{
		file:     "documents.txt",
		describe: func(_ context.Context, v *version) (string, error) { return v.documents.Describe().String(), nil },
		compare:  asFacts(jsonapi.Compare),
		remedy:   "write and read the old field as it was, beside a new one",
	},
	{
		file:     "metrics.txt",
		describe: func(_ context.Context, v *version) (string, error) { return text(metrics.Describe(v.code)) },
		compare:  asFacts(fact.Compare),
		remedy:   "export the old metric as it was, beside a new one",
	},
	{
		file: "helm.txt",
		describe: func(_ context.Context, v *version) (string, error) {
			return text(helm.Describe(os.DirFS(v.module.Dir)))
		},
		compare: asFacts(helm.Compare),
		remedy:  "keep the value and its default in values.yaml, and use it in a template",
	},
}

func text(facts fact.Set, err error) (string, error) { return facts.String(), err }

func asFacts(compare func(release, today fact.Set) []fact.Finding) func(release, today string) ([]fact.Finding, error) {
	return func(release, today string) ([]fact.Finding, error) {
		return compare(fact.Parse(release), fact.Parse(today)), nil
	}
}

// version is one version of varve.
type version struct {
	module    *source.Module
	code      *flow.Code
	documents *jsonapi.Documents
	program   *cliapi.Program
}

// describe returns the text of each kind for the source in dir, by the name of its file.
func describe(ctx context.Context, dir string, forBaseline bool) (map[string]string, error) {
	m, err := source.Load(ctx, dir)
	if err != nil {
		return nil, err
	}
	scratch, err := os.MkdirTemp("", "apicheck")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(scratch) }()
	v := &version{module: m, code: flow.Index(m.Product())}
	v.documents = jsonapi.Find(m, v.code)
	v.program, err = cliapi.Build(ctx, m, v.code, scratch, !forBaseline)
	if err != nil {
		return nil, err
	}
	texts := map[string]string{}
	for _, k := range kinds {
		texts[k.file], err = k.describe(ctx, v)
		if err != nil {
			return nil, err
		}
	}
	return texts, nil
}
