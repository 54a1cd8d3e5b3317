package dataplane

import (
	"debug/elf"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maySplice reports whether a process could call splice(2). size is the size of its program file. splice does not see
// data that was sent from socket to socket (Linux up to 6.18). The answer is no only if the process is linked
// dynamically, and neither its program nor a library imports splice. It is yes if the process has ended or runs another
// program now. Go programs call splice when they copy one connection to another.
func maySplice(pid int, size int64) bool {
	dir := fmt.Sprintf("/proc/%d", pid)
	program, err := os.Stat(filepath.Join(dir, "exe"))
	if err != nil || program.Size() != size || splices(filepath.Join(dir, "exe")) {
		return true
	}
	maps, err := os.ReadFile(filepath.Join(dir, "maps"))
	if err != nil {
		return true
	}
	seen := map[string]bool{}
	for line := range strings.Lines(string(maps)) {
		// RANGE MODE OFFSET DEVICE INODE PATH (proc(5))
		f := strings.Fields(line)
		if len(f) < 6 || !strings.Contains(f[1], "x") || f[5][0] != '/' || seen[f[5]] {
			continue
		}
		seen[f[5]] = true
		if splices(filepath.Join(dir, "map_files", f[0])) {
			return true
		}
	}
	return false
}

// splices reports whether a program or a library imports splice. If that is unknown, the
// answer is yes.
func splices(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return true
	}
	defer f.Close()
	if f.Section(".dynamic") == nil || f.Section(".go.buildinfo") != nil {
		return true
	}
	imports, err := f.ImportedSymbols()
	return err != nil || slices.ContainsFunc(imports, func(s elf.ImportedSymbol) bool { return s.Name == "splice" })
}
