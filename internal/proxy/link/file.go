package link

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/frame"
)

// ErrDamaged is returned by ReadRules for a file that is not as it was written.
var ErrDamaged = errors.New("damaged")

// header is the first line of the file: its format, and a checksum over the rest.
const header = "varve-dns-rules 1 crc32c=%08x\n"

// WriteRules replaces the content of the file in one step, so that after a crash it has either the old or the
// new content. When it returns, the new content is durable.
func WriteRules(path string, r *Rules) error {
	body, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("rules file %s: %w", path, err)
	}
	err = durable.Replace(path, 0o600, func(w io.Writer) error {
		if _, err := fmt.Fprintf(w, header, frame.Checksum(body)); err != nil {
			return err
		}
		_, err := w.Write(body)
		return err
	})
	if err != nil {
		return fmt.Errorf("rules file %s: %w", path, err)
	}
	return nil
}

// ReadRules reads a file written by WriteRules. The error is fs.ErrNotExist if there is none, and ErrDamaged
// if somebody has changed it.
func ReadRules(path string) (*Rules, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("rules file: %w", err)
	}
	first, body, _ := bytes.Cut(raw, []byte("\n"))
	var sum uint32
	if n, err := fmt.Sscanf(string(first)+"\n", header, &sum); err != nil || n != 1 {
		return nil, fmt.Errorf("rules file %s: %w: %.60q is not a valid header; start the agent, which writes the file again", path, ErrDamaged, first)
	}
	if sum != frame.Checksum(body) {
		return nil, fmt.Errorf("rules file %s: %w: its checksum does not match; start the agent, which writes the file again", path, ErrDamaged)
	}
	var r Rules
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("rules file %s: %w: %w", path, ErrDamaged, err)
	}
	return &r, r.check()
}

// check returns an error if a row or class refers to a set that does not exist.
func (r *Rules) check() error {
	for _, x := range r.Rows {
		if x.Set < EveryName || x.Set >= len(r.Sets) {
			return fmt.Errorf("rules: row %#x: %w: set %d of %d", x.ID, ErrDamaged, x.Set, len(r.Sets))
		}
	}
	for _, x := range r.Classes {
		if x.Set < 0 || x.Set >= len(r.Sets) {
			return fmt.Errorf("rules: class %#x: %w: set %d of %d", x.ID, ErrDamaged, x.Set, len(r.Sets))
		}
	}
	return nil
}
