package speaker

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/durable"
)

// saved lets a speaker that starts again go on without an agent.
type saved struct {
	// Boot is the kernel's id of this boot. After the next one, the kernel serves none of the routes.
	Boot   string
	Update speakerlink.Update
	Past   past
}

func bootID() (string, error) {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return string(id), err
}

func (s *speaker) whole() saved {
	return saved{
		Update: speakerlink.Update{Sessions: s.sessions, Passwords: s.passwords, Whole: true, Announce: s.table.Routes()}, Past: s.past,
	}
}

func save(f speakerlink.Folder, s saved) (err error) {
	s.Boot, err = bootID()
	if err != nil {
		return err
	}
	return durable.Replace(f.Saved(), 0o600, func(w io.Writer) error { return json.NewEncoder(w).Encode(s) })
}

// load returns what a speaker has saved since the last boot, or nil.
func load(f speakerlink.Folder) (*saved, error) {
	data, err := os.ReadFile(f.Saved())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var s saved
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, err
	}
	if boot, err := bootID(); err != nil || boot != s.Boot {
		return nil, err
	}
	return &s, nil
}
