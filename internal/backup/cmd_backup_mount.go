package backup

import (
	"os"
	"path/filepath"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/x/durable"
)

// partialName ends the name of the folder in which a new backup is made.
const partialName = ".varve-partial"

// publishInside replaces the parts of a backup at a mount point one by one. The log comes last, in one step. Afterwards
// the directory work has the old parts.
func (b *backup) publishInside() error {
	if err := os.WriteFile(filepath.Join(b.dir, backupMark), nil, 0o640); err != nil {
		return err
	}
	for _, name := range []string{cluster.IdentityFile, epoch.KeysDir, "log"} {
		made, path := filepath.Join(b.work, name), filepath.Join(b.dir, name)
		if !fileargs.Exists(made) { // a backup without keys
			continue
		}
		if err := durable.Exchange(made, path); err != nil {
			return err
		}
	}
	return nil
}
