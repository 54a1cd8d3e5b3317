//go:build linux

package nodes

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/varve-net/varve/fsm"
)

// ErrNewSettings is returned by a machine that waits for its state, when its configuration file has changed. The caller
// must read the settings again.
var ErrNewSettings = errors.New("the configuration file has changed")

// readNodeMark compares the state directory with the mark that the machine's last agent has left.
func (s *Stored) readNodeMark(n JoinConfig) {
	s.marks, s.mark = n.Marks, n.Marks.Read(ThisMachine())
	m := s.mark
	if m == nil {
		return
	}
	const begin = "To make the machine a new node instead, start the agent with the line that `varve token create` prints in its cluster, " +
		"or run `varve cluster create` for a new cluster without policies"
	was := fmt.Sprintf("this machine was node %s of cluster %s, and keeps its last host firewall", m.Node, m.Cluster)
	here, _ := filepath.Abs(s.Path) // after an error, the directories count as different
	mayBeMarked := m.StateDir == "" || m.StateDir == here || m.ServerID == s.ID.ServerID
	switch {
	case s.Known && (mayBeMarked || !n.DefaultStateDir):
	case s.Known:
		s.Misplaced = fmt.Sprintf("%s. Its state was in %s, but no setting names that, and %s has another node. "+
			"Restore the configuration file, and the node continues by itself. To use this directory, name it in the setting state-dir",
			was, m.StateDir, here)
	case m.StateDir == "":
		s.Misplaced = fmt.Sprintf("this machine was a node, but %s has no state, and its mark in %s cannot be read. "+
			"Mount its disk, or restore the configuration file or a backup, and the node continues by itself. %s", here, n.Marks, begin)
	case m.StateDir == here:
		s.Misplaced = fmt.Sprintf("%s. But its state directory %s is empty. "+
			"Mount its disk, or restore a backup, and the node continues by itself. %s", was, here, begin)
	default:
		s.Misplaced = fmt.Sprintf("%s. Its state was in %s, but state-dir is now %s, which is empty. "+
			"Restore the configuration file (config.yaml), and the node continues by itself. %s", was, m.StateDir, here, begin)
	}
}

// HostFirewall returns the state whose policies hold for the host until the agent has started, and the node's name in
// it. That is View, or else what the machine has kept with its mark.
func (s *Stored) HostFirewall() (view fsm.View, node string, err error) {
	_, inView := s.View.Node(s.ID.Node)
	switch {
	case s.mark == nil, inView && s.Misplaced == "":
	case !s.Known || s.Misplaced != "" || s.mark.ServerID == s.ID.ServerID:
		view, err = s.marks.Firewall()
		return view, s.mark.Node, err
	}
	return s.View, s.ID.Node, nil
}

// hasNewSettings reports whether other settings may name the state for which the machine waits.
func (s *start) hasNewSettings() bool {
	return s.Misplaced != "" && s.SettingsChanged != nil && s.SettingsChanged()
}
