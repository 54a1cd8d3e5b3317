package speakerlink

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Program is the name of the speaker's program, which lies beside varve.
const Program = "varve-bgp"

// Folder is the path of the folder that an agent and its speaker share. Only its owner can open its files.
type Folder string

// FolderOf returns the folder of the agent that has this socket.
func FolderOf(agentSocket string) Folder {
	return Folder(filepath.Join(filepath.Dir(agentSocket), "bgp"))
}

// Socket returns the path at which the speaker answers.
func (f Folder) Socket() string { return filepath.Join(string(f), "speaker.sock") }

// Saved returns the path of the file from which a speaker that starts again gets its sessions and routes.
func (f Folder) Saved() string { return filepath.Join(string(f), "saved.json") }

// wanted returns the path of the file that exists while the node has BGP. systemd starts the speaker when it appears,
// and the speaker ends when it is gone.
func (f Folder) wanted() string { return filepath.Join(string(f), "wanted") }

// Wanted reports whether the node needs a speaker.
func (f Folder) Wanted() bool {
	_, err := os.Stat(f.wanted())
	return err == nil
}

// Want says that the node needs a speaker.
func (f Folder) Want() error {
	if err := os.MkdirAll(string(f), 0o700); err != nil {
		return err
	}
	return os.WriteFile(f.wanted(), nil, 0o600)
}

func (f Folder) leaving() string { return filepath.Join(string(f), "leaving") }

// Leaving reports whether the agent has said that the node shuts down.
func (f Folder) Leaving() bool {
	_, err := os.Stat(f.leaving())
	return err == nil
}

// SetLeaving tells a speaker in a pod whether the end of the pod is a shutdown of the node.
func (f Folder) SetLeaving(leaving bool) error {
	if leaving {
		return os.WriteFile(f.leaving(), nil, 0o600)
	}
	return remove(f.leaving())
}

// Unwant says that the node needs no speaker.
func (f Folder) Unwant() error { return remove(f.wanted()) }

// Clear removes the files of a speaker that has ended. The folder stays, since a container may have mounted it.
func (f Folder) Clear() error { return remove(f.Socket(), f.Saved(), f.Saved()+".new", f.leaving()) }

// Remove removes the folder of a speaker that has ended.
func (f Folder) Remove() error { return errors.Join(f.Clear(), remove(string(f))) }

func remove(paths ...string) (err error) {
	for _, path := range paths {
		if failed := os.Remove(path); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
