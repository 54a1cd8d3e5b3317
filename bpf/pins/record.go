package pins

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/varve-net/varve/internal/x/frame"
)

// Place says where ids are valid. After a reboot, or in a copy of the state directory for another node, they name the
// objects of others.
type Place struct {
	Boot   string `json:"boot"`
	Netns  uint64 `json:"netns"` // its cookie
	PinDir string `json:"pin_dir"`
}

type record struct {
	Place
	IDs      IDs    `json:"ids"`
	Checksum uint32 `json:"checksum"`
}

func (r record) checksum() uint32 { return frame.Checksum(fmt.Append(nil, r.Place, r.IDs)) }

// Write replaces the file at path. It does not sync, because no id outlives a crash of the machine.
func Write(path string, at Place, ids IDs) error {
	r := record{Place: at, IDs: ids}
	r.Checksum = r.checksum()
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return errors.Join(err, os.RemoveAll(path+".new"))
	}
	return os.Rename(path+".new", path)
}

// Read returns the ids in the file at path. It returns none if there is no file, or if it is for another place.
func Read(path string, at Place) (IDs, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return IDs{}, nil
	} else if err != nil {
		return nil, err
	}
	var r record
	if json.Unmarshal(text, &r) != nil || r.Checksum != r.checksum() {
		return nil, fmt.Errorf("%s is damaged; the agent writes it again", path)
	}
	if r.Place != at {
		return IDs{}, nil
	}
	return r.IDs, nil
}
