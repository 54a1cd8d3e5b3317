package dns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log/eventpb"
)

// seedMagic is the beginning of a file of older versions, with the names that the agent sent after the
// journal was lost. After it come a number, and then each event with its length and CRC32C.
const seedMagic = "varve-dns-seed 1\n"

// errSeed is the error for a damaged file.
var errSeed = errors.New("damaged; remove it and start the agent, which sends the names in the log again")

// readSeed reads the events in that file. It returns none if there is no file.
func readSeed(path string) (known []*eventpb.DnsObserved, err error) {
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("seed: %w", err)
	}
	if len(raw) < len(seedMagic)+8 || string(raw[:len(seedMagic)]) != seedMagic {
		return nil, fmt.Errorf("seed %s: %w", path, errSeed)
	}
	format := frame.Format{BodyOnly: true}
	for raw = raw[len(seedMagic)+8:]; len(raw) > 0; {
		whole := format.Cut(raw)
		if whole == nil || format.Check(whole) != "" {
			return nil, fmt.Errorf("seed %s: %w", path, errSeed)
		}
		f := new(eventpb.DnsObserved)
		if err := proto.Unmarshal(whole[frame.Header:], f); err != nil {
			return nil, fmt.Errorf("seed %s: %w: %w", path, errSeed, err)
		}
		known, raw = append(known, f), raw[len(whole):]
	}
	return known, nil
}
