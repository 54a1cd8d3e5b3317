package mountinfo

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// A mount keeps its path, whatever bytes the path has and whatever lines come before it.
func FuzzParse(f *testing.F) {
	f.Add("25 1 254:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw", "run/netns/blue")
	f.Add("31 25 0:27 / /sys/fs/cgroup rw - cgroup2  rw\n1 2 - x", "tmp/a - b\\040\t\n")
	f.Add("", "tmp/a\fb\u00a0c")
	f.Fuzz(func(t *testing.T, others, path string) {
		path = "/" + path
		var escaped []byte
		for _, c := range []byte(path) {
			if strings.IndexByte(" \t\n\\", c) >= 0 {
				escaped = fmt.Appendf(escaped, `\%03o`, c)
			} else {
				escaped = append(escaped, c)
			}
		}
		got := parse(fmt.Sprintf("%s\n40 25 0:4 %s %[2]s rw shared:7 master:2 - nsfs nsfs rw\n", others, escaped))
		if want := append(parse(others+"\n"), Mount{"0:4", path, path, "nsfs"}); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
