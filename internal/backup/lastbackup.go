package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
)

// This file remembers the newest backup of a node's log, so that `varve status` can show its age.

// Last describes a backup as its command has reported it.
type Last struct {
	Time     time.Time    `json:"time"`
	Revision log.Revision `json:"revision"`
	Place    string       `json:"place"`
	Keys     bool         `json:"keys"`
}

// LastBackupFolder is a node's state directory.
type LastBackupFolder string

func (f LastBackupFolder) path() string { return filepath.Join(string(f), "backup.json") }

// Save replaces the stored description. Two calls must not run at once.
func (f LastBackupFolder) Save(b Last) error {
	return durable.Replace(f.path(), 0o640, func(w io.Writer) error { return json.NewEncoder(w).Encode(b) })
}

// LastBackupNode is what a node knows besides its backups.
type LastBackupNode struct {
	Now      time.Time
	Revision log.Revision
	Votes    bool
	// Archive says how far the archive is behind the log; empty: the cluster has none.
	Archive string
}

// Describe returns the line of `varve status`.
func (f LastBackupFolder) Describe(n LastBackupNode) string {
	text := f.describeBackup(n)
	if n.Archive != "" {
		return n.Archive + "; " + text
	}
	return text
}

func (f LastBackupFolder) describeBackup(n LastBackupNode) string {
	var b Last
	data, err := os.ReadFile(f.path())
	if err == nil {
		err = json.Unmarshal(data, &b)
	}
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && !n.Votes:
		return "no backup of this worker; `varve status` at a voter shows the age of its backup"
	case missing && n.Archive != "":
		return "no backup of this node"
	case missing:
		return socket.Warning + "NO BACKUP of this node is known, and there is no archive; " +
			"run `varve log backup --with-keys DIR`, or set --archive"
	case err != nil:
		return fmt.Sprintf("the age of the newest backup is unknown until the next one: %v", err)
	}
	keys := "without a new copy of the keys"
	if b.Keys {
		keys = "with keys"
	}
	age := max(n.Now.Sub(b.Time), 0).Round(time.Second)
	return fmt.Sprintf("the newest backup is %s old: revision %d of %d, %s, in %s", age, b.Revision, n.Revision, keys, b.Place)
}
