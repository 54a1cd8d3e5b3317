//go:build linux

package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/cniconf"
)

// others returns the configurations of other networks; none if the folder does not exist yet.
func (c CNI) others() ([]cniconf.Config, error) {
	others, err := cniconf.Others(c.ConfDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return others, err
}

// has reports whether ConfDir has a file.
func (c CNI) has(name string) bool {
	_, err := os.Stat(filepath.Join(c.ConfDir, name))
	return err == nil
}

func (c Config) checkCNI() (found []Finding, err error) {
	if c.CNI == nil {
		return nil, nil
	}
	for _, file := range []struct{ dir, name, setting string }{
		{c.CNI.BinDir, cniconf.Plugin, "cni-bin-dir"}, {c.CNI.ConfDir, cniconf.File, "cni-conf-dir"},
	} {
		_, missing := os.Stat(filepath.Join(file.dir, file.name))
		if st, dir, err := fileSystem(file.dir); missing != nil && err == nil && st.Flags&unix.ST_RDONLY != 0 {
			f := readOnly(file.dir, dir, file.setting, "the agent cannot install "+file.name+", and runtimes do not find varve")
			f.unnoticed = true
			found = append(found, f)
		}
	}
	if c.Running && c.CNI.has(cniconf.File+".cilium_bak") && !c.CNI.has(cniconf.File) {
		return append(found, Finding{
			Severity: Fault, unnoticed: true,
			Problem: "Cilium renames varve's configuration in " + c.CNI.ConfDir,
			Breaks:  "runtimes do not call varve for new containers",
			Remedy:  "give Cilium the Helm value cni.exclusive=false, and restart its agents",
		}), nil
	}
	first := cniconf.File
	if c.CNI.has(cniconf.EarlyFile) {
		first = cniconf.EarlyFile
	}
	others, err := c.CNI.others()
	for _, other := range others {
		if c.CNI.Exclusive && !other.IsMultus() {
			continue // the agent renames it
		}
		// Runtimes use only the first configuration. podman can choose another one, so it may be there on purpose.
		if filepath.Base(other.Path) < first && other.Bypasses() {
			f := Finding{
				Severity: Warning, Problem: fmt.Sprintf("runtimes read %s before varve's configuration", other.Path),
				Breaks: "new containers get neither varve's network nor its policies",
				Remedy: fmt.Sprintf("mv %s %s/10-%s", other.Path, c.CNI.ConfDir, filepath.Base(other.Path)),
			}
			if other.IsMultus() {
				f.Severity, f.unnoticed = faultIf(c.Running && c.CNI.Exclusive), true
				f.Problem = fmt.Sprintf("Multus calls another network than varve (%s)", other.Path)
				f.Remedy = "when the agent runs, let Multus choose again: kubectl -n kube-system rollout restart daemonset/kube-multus-ds"
			}
			found = append(found, f)
		}
		break
	}
	return slices.Concat(found, c.CNI.missingFlannel(others)), err
}
