package endpoint

import (
	"errors"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/x/units"
)

// bandwidth is the value of a flag in bits a second, in the format of Kubernetes: 10M.
type bandwidth struct{ bits *uint64 }

var bandwidthUnits = []struct {
	suffix string
	bits   uint64
}{{"G", 1e9}, {"M", 1e6}, {"k", 1e3}, {"", 1}}

func (b bandwidth) Type() string { return "bits" }

// String uses the largest unit that needs no fraction: 1500k.
func (b bandwidth) String() string {
	if b.bits == nil || *b.bits == 0 {
		return ""
	}
	for _, u := range bandwidthUnits {
		if *b.bits%u.bits == 0 {
			return strconv.FormatUint(*b.bits/u.bits, 10) + u.suffix
		}
	}
	return ""
}

func (b bandwidth) Set(s string) error {
	n, err := units.ParseSize(s)
	if err != nil || n == 0 || n > 1e15 || strings.HasSuffix(s, "B") {
		return errors.New("is no bandwidth; give bits a second, such as 500k, 10M or 1G")
	}
	*b.bits = uint64(n)
	return nil
}
