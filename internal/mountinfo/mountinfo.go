// Package mountinfo reads the kernel's list of mounts; see proc_pid_mountinfo(5).
package mountinfo

import (
	"os"
	"strings"
)

// Mount is one line of the list.
type Mount struct {
	Device string // MAJOR:MINOR
	Root   string // the folder of the file system that is mounted
	Point  string // the path at which it is mounted
	Type   string // of the file system
}

// Read returns the mounts that a process sees. pid is its number, or "self".
func Read(pid string) ([]Mount, error) {
	text, err := os.ReadFile("/proc/" + pid + "/mountinfo")
	if err != nil {
		return nil, err
	}
	return parse(string(text)), nil
}

// unescape undoes the kernel's escapes in a path.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func parse(text string) (mounts []Mount) {
	for line := range strings.Lines(text) {
		// ID PARENT DEVICE ROOT POINT OPTIONS... - TYPE SOURCE OPTIONS
		before, after, ok := strings.Cut(line, " - ")
		fields := strings.Split(before, " ") // a path may have other white space, which the kernel does not escape
		if ok && len(fields) >= 5 {
			kind, _, _ := strings.Cut(after, " ")
			mounts = append(mounts, Mount{Device: fields[2], Root: unescape.Replace(fields[3]), Point: unescape.Replace(fields[4]), Type: kind})
		}
	}
	return mounts
}
