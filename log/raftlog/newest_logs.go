package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

const (
	newestEntries = 64
	newestBytes   = 4 << 20
)

// logCache caches the entries that were stored last. Raft reads each of them several
// times: to send it, to find the entry before the next one, and to apply it.
type logCache struct {
	mu    sync.RWMutex
	logs  []*raft.Log // consecutive entries
	bytes int
}

func (n *logCache) get(index uint64, entry *raft.Log) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if len(n.logs) == 0 || index < n.logs[0].Index || index-n.logs[0].Index >= uint64(len(n.logs)) {
		return false
	}
	*entry = *n.logs[index-n.logs[0].Index]
	return true
}

// add adds entries that follow the last one.
func (n *logCache) add(entries []*raft.Log) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range entries {
		n.logs, n.bytes = append(n.logs, e), n.bytes+len(e.Data)
	}
	drop := 0
	for len(n.logs)-drop > newestEntries || n.bytes > newestBytes && drop < len(n.logs) {
		n.bytes -= len(n.logs[drop].Data)
		n.logs[drop] = nil
		drop++
	}
	n.logs = n.logs[drop:]
}

func (n *logCache) clear() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.logs, n.bytes = nil, 0
}
