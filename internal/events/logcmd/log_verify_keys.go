package logcmd

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
)

// checkKeys returns what is wrong with the keys of a backup or a state directory, or "". self is its node in the log, or nil.
func checkKeys(path string, self *fsm.Node) string {
	hasKeys := func(dir string) bool {
		return slices.ContainsFunc(epoch.KeyFiles, func(name string) bool { return fileargs.Exists(filepath.Join(dir, name)) })
	}
	var err error
	remedy := "make a new backup with --with-keys"
	if backup := filepath.Join(path, epoch.KeysDir); hasKeys(backup) {
		err = errors.Join(fileargs.CheckCertificates(backup, true), fileargs.CheckSigningKey(backup, self))
	} else if fileargs.Exists(filepath.Join(path, member.CredentialsFile)) {
		err = errors.Join(fileargs.CheckCertificates(path, member.Votes(path)), fileargs.CheckSigningKey(path, self))
		remedy = "`varve doctor` on that node says how its agent would start"
	}
	if err != nil {
		return fmt.Sprintf("a key is damaged: %v; %s", err, remedy)
	}
	return ""
}
