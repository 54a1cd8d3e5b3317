package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
	"github.com/varve-net/varve/test/vm/wire"
)

// guestTag is the build tag of tests that run only in a virtual machine, because they change the machine's
// clock.
const guestTag = "guest"

// build compiles the init program, the tests, and if a test needs it the varve binary, into dir.
func build(ctx context.Context, dir string, jobs []job) error {
	if err := goBuild(ctx, "build", filepath.Join(dir, "init"), "./test/vm/init"); err != nil {
		return err
	}
	for _, j := range jobs {
		if err := goBuild(ctx, "test", testBinary(dir, j.pkg), "./"+j.pkg); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(jobs, wantsSpeaker) {
		if err := goBuild(ctx, "build", filepath.Join(dir, "varve-bgp"), "./cmd/varve-bgp"); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(jobs, wantsBinary) {
		return goBuild(ctx, "build", filepath.Join(dir, "varve"), "./cmd/varve")
	}
	return nil
}

func wantsBinary(j job) bool { return j.binary }

// wantsSpeaker reports whether a job has a router, and so needs varve-bgp.
func wantsSpeaker(j job) bool { return slices.Contains(j.commands, "bird") }

func goBuild(ctx context.Context, command, out, pkg string) error {
	args := []string{command, "-trimpath", "-ldflags", "-s -w", "-o", out}
	if command == "test" {
		args = append(args, "-c", "-tags", guestTag)
	}
	cmd := exec.CommandContext(ctx, "go", append(args, pkg)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux", "GOARCH=amd64")
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s %s: %w\n%s", command, pkg, err, said)
	}
	return nil
}

// testBinary returns the path of a package's compiled tests.
func testBinary(dir, pkg string) string {
	return filepath.Join(dir, strings.ReplaceAll(pkg, "/", "_")+".test")
}

// contents are the files for an initramfs, besides the init program.
type contents struct {
	jobs    []job
	plan    wire.Plan
	modules []string // without their dependencies
}

// writeInitramfs writes these files. It does not compress them, since an emulated machine needs more time to
// decompress than to read:
//
//	/init
//	/plan.json              the machine's tasks
//	/modules/00-NAME.ko     sorted in the order of loading
//	/src/PACKAGE/test       the tests, with the package's testdata in the same folder
//	/bin/varve              the varve binary
//	/bin/ip ...             commands from this machine, with their libraries
func writeInitramfs(file string, k kernel, dir string, with contents) (err error) {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	buffered := bufio.NewWriter(f)
	c := newCPIO(buffered)
	for _, d := range []string{"proc", "sys", "dev", "tmp", "run", "modules"} {
		c.dir(d)
	}
	c.copy("init", 0o755, filepath.Join(dir, "init"))
	ms, err := modules(context.Background(), k, with.modules)
	if err != nil {
		return err
	}
	for i, m := range ms {
		c.file(fmt.Sprintf("modules/%02d-%s.ko", i, m.name), 0o644, m.data)
	}
	plan, err := json.Marshal(with.plan)
	if err != nil {
		return err
	}
	c.file(strings.TrimPrefix(wire.PlanFile, "/"), 0o644, plan)
	var commands []string
	for _, j := range with.jobs {
		c.copy("src/"+j.pkg+"/test", 0o755, testBinary(dir, j.pkg))
		c.tree("src/"+j.pkg+"/testdata", filepath.Join(j.pkg, "testdata"))
		for _, name := range j.files {
			c.copy("src/"+name, 0o644, name)
		}
		if err := addPlugins(c, j.plugins); err != nil {
			return err
		}
		commands = append(append(commands, everyJob...), j.commands...)
	}
	if slices.ContainsFunc(with.jobs, wantsSpeaker) {
		c.copy("bin/varve-bgp", 0o755, filepath.Join(dir, "varve-bgp"))
	}
	if slices.ContainsFunc(with.jobs, wantsBinary) {
		c.copy("bin/varve", 0o755, filepath.Join(dir, "varve"))
	}
	if slices.ContainsFunc(with.jobs, func(j job) bool { return j.release && j.run != j.quick }) {
		for _, commit := range []string{"8f5b229b", version.LastRelease()} {
			release, err := testbin.BuildRelease(commit)
			if err != nil {
				return err
			}
			c.copy("bin/varve-"+commit, 0o755, release)
		}
	}
	slices.Sort(commands)
	for _, name := range slices.Compact(commands) {
		if err := addCommand(context.Background(), c, name); err != nil {
			return fmt.Errorf("command %s: %w", name, err)
		}
	}
	if err := c.close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// everyJob are commands that the tests of all packages need.
var everyJob = []string{"nsenter", "ip", "ethtool", "cat"}

// addPlugins adds the libraries in a folder; "": none.
func addPlugins(c *cpio, folder string) error {
	if folder == "" {
		return nil
	}
	files, err := os.ReadDir(folder)
	for _, f := range files {
		file := filepath.Join(folder, f.Name())
		c.copy(file[1:], 0o755, file)
	}
	return err
}

// library matches a line of ldd's output: "libc.so.6 => /lib/libc.so.6 (0x7f..)", or only the path for the
// loader.
var library = regexp.MustCompile(`(?m)^\s*(?:\S+ => )?(/\S+) \(0x`)

func addCommand(ctx context.Context, c *cpio, name string) error {
	file, err := exec.LookPath(name)
	if err != nil {
		return err
	}
	c.copy("bin/"+name, 0o755, file)
	libraries, err := output(ctx, "", nil, "ldd", file)
	if err != nil {
		return err
	}
	for _, m := range library.FindAllSubmatch(libraries, -1) {
		lib := strings.TrimPrefix(string(m[1]), "/")
		if !c.has(lib) {
			c.copy(lib, 0o755, string(m[1]))
		}
	}
	return nil
}
