// Package testdamage damages files as disks do.
package testdamage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
)

// File flips a bit of a file, cuts it, or zeroes a block, and says what it has done. Half of the time, that happens
// among the last bytes that are not zero.
func File(r *rand.Rand, path string) (how string, err error) {
	const block, tail = 4096, 200
	content, err := os.ReadFile(path)
	if err != nil || len(content) == 0 {
		return "nothing", err
	}
	used := max(len(bytes.TrimRight(content, "\x00")), 1)
	reach := []int{used, min(used, tail)}[r.IntN(2)]
	at := used - 1 - r.IntN(reach)
	switch how = []string{"flip", "cut", "zero"}[r.IntN(3)]; how {
	case "flip":
		content[at] ^= 1 << r.IntN(8)
	case "cut":
		content = content[:at]
	default:
		start := at - at%block
		clear(content[start:min(start+block, len(content))])
	}
	return fmt.Sprint(how, " at ", at, " of ", used), os.WriteFile(path, content, 0o600)
}
