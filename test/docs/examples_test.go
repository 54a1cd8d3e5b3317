package docs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// newExampleStage returns a stage whose folder has a copy of the examples.
func newExampleStage(t *testing.T) *stage {
	t.Helper()
	s := newStage(t)
	s.Must(os.CopyFS(filepath.Join(s.dir, "examples"), os.DirFS("../../examples")))
	return s
}

// The manifests do what their comments say.
func TestExampleManifests(t *testing.T) {
	t.Parallel()
	s := newExampleStage(t)
	s.flags = []string{"--bpf-lb-sock=false", "--dns-proxy", "external", "--bgp-speaker", "external"}
	s.start()
	for name, addr := range map[string]string{"web": "10.244.0.5", "db": "10.244.0.6", "api": "10.244.0.7"} {
		s.add(name, addr, map[string]string{"app": name})
	}
	for _, command := range append(s.firstCommands("../examples/README.md"), "varve service apply examples/load-balancer/bgp.yaml") {
		if out := s.run(command + "; echo $?"); !strings.HasSuffix(out, "\n0\n") {
			t.Fatalf("%s:\n%s", command, out)
		}
	}
	for question, want := range map[string]string{
		"shop/web --to shop/db --port 5432":                                     "allowed",
		"shop/web --to shop/db --port 22":                                       "denied",
		"shop/db --to shop/web --port 80":                                       "denied",
		"shop/web --to shop/api --port 80 --path /public/a":                     "allowed",
		"shop/web --to shop/api --port 80 --method DELETE --path /orders":       "denied",
		"shop/api --to 192.0.2.53 --port 53/udp --dns-name eu.carriers.example": "allowed",
		"shop/api --to 192.0.2.53 --port 53/udp --dns-name other.example":       "denied",
		"shop/web --to 203.0.113.1 --port 22":                                   "allowed",
		"shop/web --to 198.51.100.1 --port 22":                                  "denied",
	} {
		if got := s.run("varve policy verdict --from " + question); !strings.HasPrefix(got, want) {
			t.Errorf("--from %s, want %s:\n%s", question, want, got)
		}
	}
	for _, step := range [][2]string{
		{"varve service get shop/web", "192.0.2.200"},
		{"varve service edge list", "l2"},
		{"varve bgp routes", "192.0.2.200/32"},
	} {
		s.Eventually(step[0]+" prints "+step[1], func(context.Context) error {
			if got := s.run(step[0]); !strings.Contains(got, step[1]) {
				return errors.New(got)
			}
			return nil
		})
	}
}

// The script of the CI job comments on a change that opens a port, and fails for a broken policy.
func TestExampleWorkflow(t *testing.T) {
	t.Parallel()
	var workflow struct {
		Jobs map[string]struct{ Steps []struct{ Run string } }
	}
	if err := yaml.Unmarshal([]byte(read(t, "../examples/ci/policy-diff.yml")), &workflow); err != nil {
		t.Fatal(err)
	}
	s := newExampleStage(t)
	s.env = []string{"PULL_REQUEST=7", "GIT_CONFIG_GLOBAL=" + os.DevNull}
	s.write([]string{"# job.sh", `gh() { echo "gh $*"; cat "$5"; }`, workflow.Jobs["policy"].Steps[1].Run})
	const in, commit = "cd examples/policies && ",
		" && git add *.yaml && git -c user.name=test -c user.email=test@example.com commit -qm change"
	s.succeeds(in + "git init -q" + commit)
	out := s.succeeds(in + "sed -i s/5432/5433/ web-to-db.yaml" + commit + " && bash -e ../../job.sh")
	if !strings.Contains(out, "gh pr comment 7 --body-file comment.md") || !strings.Contains(out, "5433") {
		t.Errorf("the job prints:\n%s", out)
	}
	if out := s.run(in + "sed -i s/5433/99999/ web-to-db.yaml" + commit + " && bash -e ../../job.sh; echo $?"); !strings.HasSuffix(out,
		"\n1\n") {
		t.Errorf("the job passes a broken policy:\n%s", out)
	}
}

// The jobs for Linux hosts show a change, fail for a broken file, and apply the merge.
func TestExampleApplyWorkflow(t *testing.T) {
	t.Parallel()
	var workflow struct {
		Jobs map[string]struct{ Steps []struct{ Run string } }
	}
	if err := yaml.Unmarshal([]byte(read(t, "../examples/ci/apply.yml")), &workflow); err != nil {
		t.Fatal(err)
	}
	s := newExampleStage(t)
	s.flags = []string{"--bpf-lb-sock=false", "--dns-proxy", "external"}
	s.start()
	s.env = []string{"PULL_REQUEST=7", "RUNNER_TEMP=" + t.TempDir(), "GIT_CONFIG_GLOBAL=" + os.DevNull}
	s.succeeds("varve certificate create diff --role reader && varve certificate create apply")
	for name, job := range workflow.Jobs {
		s.write([]string{
			"# " + name + ".sh", `gh() { cat "$5"; }`,
			"export VARVE_SERVER=127.0.0.1:1,127.0.0.1 CREDENTIAL=$(cat " + name + ".pem)", job.Steps[1].Run,
		})
	}
	const commit = " && git add cluster && git -c user.name=test -c user.email=test@example.com commit -qm change && "
	for _, step := range [][2]string{
		{"git init -q && cp -r examples/policies cluster" + commit + "bash -e apply.sh", "5 created"},
		{"rm cluster/web-to-db.yaml" + commit + "bash -e diff.sh", "`policy/cnp/shop/db deleted`"},
		{"bash -e apply.sh", "1 deleted"},
		{"varve log tail -o json | grep $(git rev-parse HEAD)", `"applied"`},
		{"echo 'a: [' > cluster/broken.yaml; bash -e diff.sh || echo the job fails", "the job fails"},
	} {
		if out := s.run(step[0] + "; echo $?"); !strings.Contains(out, step[1]) || !strings.HasSuffix(out, "\n0\n") {
			t.Errorf("%s, want %q:\n%s", step[0], step[1], out)
		}
	}
}
