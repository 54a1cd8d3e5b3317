package archtest

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Only the list of commands imports a group of commands. Only a file for Linux imports the group that needs the kernel.
func TestGroupsOfCommandsStayApart(t *testing.T) {
	const groups = Module + "/cmd/varve/internal/commands/"
	imports, err := Scan(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	var needLinux []string
	for pkg, list := range imports {
		for _, i := range list {
			if strings.HasPrefix(i.Path, groups) && pkg != "cmd/varve/cli" {
				t.Errorf("%s imports %s; move what both need to a package of cmd/varve/internal", i.File, i.Path)
			}
			if i.Path == groups+"agentcmd" {
				needLinux = append(needLinux, i.File)
			}
		}
	}
	if want := []string{"cmd/varve/cli/machine_linux.go"}; !slices.Equal(needLinux, want) {
		t.Errorf("agentcmd is imported by %q, want only %q, so that varve compiles for other systems", needLinux, want)
	}
}
