package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/proxy"
	dnslink "github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/owned"
	"github.com/varve-net/varve/internal/x/socket"
)

// This file finds the processes and files of varve that `varve cleanup` removes.

// LeftoverProxy finds a DNS proxy that still runs after its agent has ended.
func LeftoverProxy(ctx context.Context, apiSocket string) []dataplane.Leftover {
	proxy, ok := proxy.FindProcess(ctx, apiSocket)
	if !ok {
		return nil
	}
	return []dataplane.Leftover{{Kind: "process", Name: fmt.Sprintf("DNS proxy, pid %d", proxy.PID), What: "end", Remove: proxy.Stop}}
}

// LeftoverSpeaker finds a BGP speaker, or its empty folder.
func LeftoverSpeaker(f speakerlink.Folder) []dataplane.Leftover {
	if files, err := os.ReadDir(string(f)); err != nil || (!f.Wanted() && len(files) > 0) {
		return nil
	}
	return []dataplane.Leftover{{
		Kind:   "BGP",
		Name:   string(f),
		What:   "withdraw all routes, end the speaker, and remove",
		Remove: func() error { return errors.Join(bgp.DismissSpeaker(f), f.Remove()) },
	}}
}

// LeftoverFiles finds the sockets and the files of the state directory. With state, that includes the log.
func LeftoverFiles(apiSocket, dnsSocket, stateDir string, state bool) (found []dataplane.Leftover) {
	remove := func(path string) func() error {
		return func() error {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return nil
		}
	}
	secrets := dnslink.SecretsPath(dnsSocket)
	if _, err := os.Lstat(secrets); !errors.Is(err, fs.ErrNotExist) {
		found = append(found, dataplane.Leftover{Kind: "file", Name: secrets, What: "remove", Remove: remove(secrets)})
	}
	for _, path := range []string{apiSocket, dnsSocket} {
		if st, err := os.Lstat(path); err == nil && st.Mode()&fs.ModeSocket != 0 {
			found = append(found, dataplane.Leftover{Kind: "socket", Name: path, What: "remove", Remove: func() error {
				err := remove(path)()
				if dir := filepath.Dir(path); dir == filepath.Dir(socket.Default) {
					_ = os.Remove(dir) // the agent made the folder; Remove fails if others have files in it
				}
				return err
			}})
		}
	}
	if _, err := os.Stat(stateDir); errors.Is(err, fs.ErrNotExist) { // the removal reports any other error
		return found
	}
	if state {
		found = append(found, dataplane.Leftover{
			Kind:   "state",
			Name:   stateDir,
			What:   "delete the log and varve's other files in it",
			Remove: func() error { return removeState(stateDir) },
		})
		others, _ := owned.State.Others(stateDir) // removeState reports an error
		for _, path := range others {
			found = append(found, dataplane.Leftover{Kind: "file", Name: filepath.Join(stateDir, path), What: "stays: varve has not written it"})
		}
		return found
	}
	record := node.HostRecord(stateDir)
	if _, err := os.Stat(record); err == nil {
		found = append(found, dataplane.Leftover{Kind: "file", Name: record, What: "remove", Remove: remove(record)})
	}
	return found
}

// removeState removes varve's files from a state directory. It also removes the directory, unless that is a mount
// point or a link, or has files of others.
func removeState(dir string) error {
	if err := owned.State.Clear(dir); err != nil {
		return err
	}
	err := syscall.Rmdir(dir)
	mustStay := errors.Is(err, syscall.EBUSY) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENOTEMPTY)
	if err == nil || mustStay {
		return nil
	}
	return err
}
