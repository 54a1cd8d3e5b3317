package sockmap

import (
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
)

// classify finds out by its files whether a process could call splice(2), for a process whose memory
// bpf/include/socket/imports.h could not read. size is the size of its program file. It cannot if the
// process is linked dynamically, and neither its program nor a library imports splice. It is abi.ProgramUnknown if the
// process has ended, runs another program now, or is hidden from the agent, as in a pod.
func classify(pid int, size int64) abi.ProgramKind {
	dir := fmt.Sprintf("/proc/%d", pid)
	program, err := os.Stat(filepath.Join(dir, "exe"))
	if err != nil || program.Size() != size {
		return abi.ProgramUnknown
	}
	maps, err := os.ReadFile(filepath.Join(dir, "maps"))
	if err != nil || len(maps) == 0 {
		return abi.ProgramUnknown
	}
	imports := map[string]bool{}
	if !maySplice(dir, maps, imports) {
		if imports["ioctl"] && imports["epoll_ctl"] {
			return abi.ProgramCounts
		}
		return abi.ProgramReads
	}
	if _, err := os.Stat(filepath.Join(dir, "exe")); err != nil { // it has ended meanwhile
		return abi.ProgramUnknown
	}
	return abi.ProgramSplices
}

// maySplice reports whether the program or a library of the process with this folder and these maps may call splice.
// If not, imports has all that they import.
func maySplice(dir string, maps []byte, imports map[string]bool) bool {
	if splices(filepath.Join(dir, "exe"), imports) {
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
		if splices(filepath.Join(dir, "map_files", f[0]), imports) {
			return true
		}
	}
	return false
}

// splices reports whether a program or a library imports splice. If that is unknown, the
// answer is yes. It adds the file's imports to names.
func splices(path string, names map[string]bool) (yes bool) {
	defer func() { yes = recover() != nil || yes }() // a container has made the file, and package elf may panic
	file, err := os.Open(path)
	if err != nil {
		return true
	}
	defer file.Close()
	f, err := elf.NewFile(&limitedFile{file, maxELFBytes})
	if err != nil || f.Section(".dynamic") == nil || f.Section(".go.buildinfo") != nil {
		return true
	}
	// Only sections for debuggers are normally compressed.
	if slices.ContainsFunc(f.Sections, func(s *elf.Section) bool {
		return (s.Flags&elf.SHF_COMPRESSED != 0 || strings.HasPrefix(s.Name, ".zdebug")) && s.Type != elf.SHT_PROGBITS
	}) {
		return true
	}
	imports, err := f.ImportedSymbols()
	for _, s := range imports {
		names[s.Name] = true
	}
	return err != nil || names["splice"]
}

// maxELFBytes is how much splices reads of a file. The headers of its sections may claim any size.
const maxELFBytes = 32 << 20

// limitedFile fails when too many bytes were read.
type limitedFile struct {
	file *os.File
	left int
}

func (f *limitedFile) ReadAt(b []byte, offset int64) (int, error) {
	if f.left -= len(b); f.left < 0 {
		return 0, errors.New("the symbols are too large")
	}
	return f.file.ReadAt(b, offset)
}
