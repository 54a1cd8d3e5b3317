package archive

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/coreos/go-systemd/v22/unit"
)

// fstabEscapes undoes the escapes in a path of fstab; see getmntent(3).
var fstabEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// plannedMount returns the file that names a file system for a mount point: fstab(5), or a unit of systemd.mount(5). etc is
// the folder with the machine's settings. It returns "" if no readable file does.
func plannedMount(etc, point string) string {
	fstab := filepath.Join(etc, "fstab")
	text, _ := os.ReadFile(fstab) // containers have none
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0][0] != '#' && filepath.Clean(fstabEscapes.Replace(fields[1])) == point {
			return fstab
		}
	}
	file := filepath.Join(etc, "systemd", "system", unit.UnitNamePathEscape(point)+".mount")
	if _, err := os.Stat(file); err != nil {
		return ""
	}
	return file
}
