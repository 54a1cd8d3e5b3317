package past

import "github.com/varve-net/varve/log/raftlog"

// A Past asks the log of a node for these abilities. Only a test may import both packages.
var (
	_ viewer      = (*raftlog.Log)(nil)
	_ withHistory = (*raftlog.Log)(nil)
)
