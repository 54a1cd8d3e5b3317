package cli

import (
	"errors"
	"fmt"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/feature/archive"
	"github.com/varve-net/varve/log"
)

// commandsThatVerify are those that read all of a cluster's archive, with its signed heads.
var commandsThatVerify = []string{"log verify", "audit verify"}

// openClusterArchive opens the cluster's archive that --log names, and returns the node that wrote it last.
func (a *app) openClusterArchive() (node string, err error) {
	from, err := archive.Open(a.archive)
	if err != nil {
		return "", usagef("--log: %w", err)
	}
	if !slices.Contains(commandsThatVerify, a.command) {
		if a.archiveReader, err = from.OpenReader(a.ctx); err != nil {
			return "", fmt.Errorf("--log: %w", err)
		}
		a.warnOfArchive(a.archiveReader.Warnings()...)
		return a.archiveReader.Node, nil
	}
	if a.downloaded, err = from.Download(a.ctx); err != nil {
		return "", fmt.Errorf("--log: %w", err)
	}
	for _, err := range a.downloaded.Damage {
		a.warnOfArchive(err.Error())
	}
	a.warnOfArchive(a.downloaded.Notes...)
	return a.downloaded.Node, nil
}

// warnOfArchive prints the warnings that it has not printed before.
func (a *app) warnOfArchive(warnings ...string) {
	for _, text := range warnings {
		if !slices.Contains(a.archiveWarnings, text) {
			a.archiveWarnings = append(a.archiveWarnings, text)
			fmt.Fprintf(a.stderr, "varve: %s: %s\n", a.colors.warn.Sprint("warning"), text)
		}
	}
}

// commandsWithFlows are those for which the flows in a cluster's archive are downloaded.
var commandsWithFlows = []string{"observe", "ui", "audit replay", "policy suggest", "policy unused", "policy diff"}

// archivedFlows returns the flows in the archive that --log names, or nil if the command needs none.
func (a *app) archivedFlows() *archive.FlowFolder {
	from, err := archive.Open(a.archive)
	if err != nil || !slices.Contains(commandsWithFlows, a.command) { // openClusterArchive has reported the error
		return nil
	}
	return from.Flows()
}

// addArchiveFindings adds to the result of a verification what only the download knows.
func (a *app) addArchiveFindings(v *varvev1.VerifyResponse) {
	if a.downloaded == nil {
		return
	}
	if first, ok := errors.AsType[*log.CorruptError](errors.Join(a.downloaded.Damage...)); ok {
		v.BadRevision, v.Problem = uint64(first.Revision), first.What
	}
	for _, note := range a.downloaded.Abandoned {
		fmt.Fprintln(a.stderr, note)
	}
}
