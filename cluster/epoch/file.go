package epoch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/durable"
)

const fileName = "epoch.json"

// File is what a state directory remembers about epochs. A node of a cluster that was never recovered has none.
type File struct {
	// Epoch is the newest one that the node has entered. Its log may not have reached it yet.
	Epoch uint64 `json:"epoch"`
	// Begin is set until the node's log records that the node begins Epoch.
	Begin *Recovery `json:"begin,omitempty"`
	// Survives is set with Begin until the node has become the only voter of the log that it has.
	Survives bool `json:"survives,omitempty"`
	// KeepsCA says that the cluster keeps its CA in Epoch, if the node has the key.
	KeepsCA bool `json:"keeps_ca,omitempty"`
	// Unproved says that the node has begun Epoch from a copy, and has no proof that its cluster is gone.
	Unproved bool `json:"unproved,omitempty"`
	// Follow is set until a node whose log is a copy has become a worker of these voters.
	Follow []Voter `json:"follow,omitempty"`
	// Due is the epoch that the cluster must reach, because the node runs with a copy of its whole state directory.
	Due uint64 `json:"due,omitempty"`
	// SetAside is set from when the node has put away a log with events that Epoch lacks, until the new log records that.
	SetAside bool `json:"set_aside,omitempty"`
	// Endpoints are the node's own in that log, each an encoded eventpb.EndpointCreated.
	Endpoints [][]byte `json:"endpoints,omitempty"`
}

// Load reads the file of a state directory, or returns the zero value if there is none.
func Load(stateDir string) (f File, err error) {
	_, err = readJSON(filepath.Join(stateDir, fileName), &f, "restore the file from a copy")
	return f, err
}

// Update loads the file of a state directory, calls change, and saves it.
func Update(stateDir string, change func(*File)) error {
	f, err := Load(stateDir)
	if err != nil {
		return err
	}
	change(&f)
	return f.Save(stateDir)
}

// Save returns when the file is durable.
func (f File) Save(stateDir string) error {
	if err := os.MkdirAll(stateDir, 0o750); err != nil {
		return err
	}
	return writeJSON(filepath.Join(stateDir, fileName), f)
}

// readJSON decodes a file, if it exists. Its error ends with the remedy.
func readJSON(path string, into any, remedy string) (found bool, _ error) {
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, into)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("%s: %w; %s", path, err, remedy)
	}
	return err == nil, nil
}

func writeJSON(path string, value any) error {
	return durable.Replace(path, 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(value) })
}
