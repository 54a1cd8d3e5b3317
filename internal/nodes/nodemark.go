package nodes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/durable"
)

// The code in nodemark*.go keeps, outside of the state directory, the mark that a machine is a node, and its last host firewall
// (ADR 156). With them, a machine that boots without its state stays closed, and does not begin a new cluster.

// DefaultFolder is beside the default state directory, which may be a mount point.
const DefaultFolder MarkFolder = "/var/lib/varve-host"

const (
	markFile     = "node.json"
	firewallFile = "firewall.snapshot"
)

// MarkFolder has the two files. The empty one has none, and takes none.
type MarkFolder string

// Mark says which node a machine was.
type Mark struct {
	Cluster  string        `json:"cluster"`
	Node     string        `json:"node"`
	ServerID string        `json:"serverId"`
	StateDir string        `json:"stateDir"`
	BPFRoot  string        `json:"bpfRoot"`
	Machine  MarkedMachine `json:"machine"`
}

// MarkedMachine tells a machine from the clones of its image. A field is empty if it is not known.
type MarkedMachine struct {
	ID          string `json:"id"`
	ProductUUID string `json:"productUuid"`
}

// ThisMachine describes the machine of the caller.
func ThisMachine() MarkedMachine {
	read := func(path string) string {
		text, _ := os.ReadFile(path) // many machines have only one of the two
		return strings.TrimSpace(string(text))
	}
	return MarkedMachine{ID: read("/etc/machine-id"), ProductUUID: read("/sys/class/dmi/id/product_uuid")}
}

// isOther reports whether something proves that two machines differ.
func (m MarkedMachine) isOther(than MarkedMachine) bool {
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	return differ(m.ID, than.ID) || differ(m.ProductUUID, than.ProductUUID)
}

func (f MarkFolder) path(name string) string { return filepath.Join(string(f), name) }

// Read returns the mark of a machine, or nil if there is none, or only that of the machine from which it was cloned.
// A mark that cannot be read is returned without fields: the machine was a node all the same.
func (f MarkFolder) Read(on MarkedMachine) *Mark {
	if f == "" {
		return nil
	}
	text, err := os.ReadFile(f.path(markFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	m := new(Mark)
	if err != nil || json.Unmarshal(text, m) != nil {
		return new(Mark)
	}
	if m.Machine.isOther(on) {
		return nil
	}
	return m
}

// Firewall returns the last state in which a policy selected the node. It is empty if none did at the end.
func (f MarkFolder) Firewall() (fsm.View, error) {
	file, err := os.Open(f.path(firewallFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fsm.View{}, nil
	}
	if err != nil {
		return fsm.View{}, err
	}
	defer file.Close()
	state, err := fsm.ReadSnapshot(file)
	if err != nil {
		return fsm.View{}, fmt.Errorf("%s: %w", file.Name(), err)
	}
	return state.View(), nil
}

// write stores a mark. firewall is the state if a policy selects the node, else nil.
func (f MarkFolder) write(m Mark, firewall *fsm.View) error {
	err := os.MkdirAll(string(f), 0o700)
	switch {
	case err != nil:
	case firewall != nil:
		err = durable.Replace(f.path(firewallFile), 0o600, firewall.WriteSnapshot)
	default:
		err = removeFile(f.path(firewallFile))
	}
	if err != nil {
		return err
	}
	return durable.Replace(f.path(markFile), 0o600, func(w io.Writer) error { return json.NewEncoder(w).Encode(m) })
}

// Exists reports whether the folder is there.
func (f MarkFolder) Exists() bool {
	_, err := os.Stat(string(f))
	return !errors.Is(err, fs.ErrNotExist)
}

// Remove deletes the files, and the folder unless it has files of others.
func (f MarkFolder) Remove() (err error) {
	for _, name := range []string{markFile, firewallFile} {
		err = errors.Join(err, removeFile(f.path(name)), removeFile(f.path(name+".new")))
	}
	_ = os.Remove(string(f)) // it fails if others have files in it
	return err
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
