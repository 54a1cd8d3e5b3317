package socket

import (
	"net"
	"os"

	"github.com/varve-net/varve/internal/x/system"
)

// Own is a connection whose other end is in this process.
type Own struct{ net.Conn }

// Caller returns the process at the other end of a connection, and its part of an actor's name from [system.Login]. The
// process is nil if it is unknown.
func Caller(c net.Conn) (process *system.Process, login string) {
	switch c := c.(type) {
	case Own:
		return &system.Process{Pid: int32(os.Getpid()), Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}, ""
	case *net.UnixConn:
		if process, err := system.Peer(c); err == nil {
			return process, system.Login(c, process)
		}
	}
	return nil, ""
}
