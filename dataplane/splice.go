package dataplane

import (
	"debug/elf"
	"errors"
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
func splices(path string) (yes bool) {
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
	return err != nil || slices.ContainsFunc(imports, func(s elf.ImportedSymbol) bool { return s.Name == "splice" })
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
