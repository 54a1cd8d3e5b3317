package epoch

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/system"
)

// originalPath is the path of a file that holds its own birth time. No program can set that time, so in a copy of the
// file the two differ. They stay equal after a reboot, a rename, and on a disk that has moved.
func originalPath(stateDir string) string { return filepath.Join(stateDir, "log", "original") }

// birthTimes returns the time that a file holds, and the one that it has. 0 means unknown.
func birthTimes(path string) (recorded, actual int64) {
	text, _ := os.ReadFile(path)                         // a missing or damaged file says nothing
	recorded, _ = strconv.ParseInt(string(text), 10, 64) // 0 if it is damaged
	return recorded, system.BirthTime(path)
}

// WasCopied reports whether the files of a log were copied since [MarkOriginal]. In doubt it returns false: another
// kernel may begin or stop to report birth times.
func WasCopied(stateDir string) bool {
	recorded, actual := birthTimes(originalPath(stateDir))
	bothKnown := recorded != 0 && actual != 0
	return recorded == neverBorn || (bothKnown && recorded != actual)
}

// neverBorn is a birth time that no file has.
const neverBorn = 1

// MarkCopied makes [WasCopied] true for a disk image, which keeps its birth times.
func MarkCopied(stateDir string) error {
	return durable.Replace(originalPath(stateDir), 0o640, func(w io.Writer) error {
		_, err := fmt.Fprint(w, neverBorn)
		return err
	})
}

// MarkOriginal says that a node runs with these files of its log.
func MarkOriginal(stateDir string) error {
	path := originalPath(stateDir)
	if recorded, actual := birthTimes(path); exists(path) && recorded == actual {
		return nil
	}
	_ = os.Remove(path) // if the disk is full, the next start must not see a copy again
	return durable.Replace(path, 0o640, func(w io.Writer) error {
		_, err := fmt.Fprint(w, system.BirthTime(path+durable.Unfinished))
		return err
	})
}
