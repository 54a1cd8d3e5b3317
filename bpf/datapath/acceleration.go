package datapath

// Acceleration says which receivers get no data from socket to socket.
type Acceleration struct {
	// These say why this kernel needs the exclusion of programs that can call splice(2), of sockets that block, and of
	// programs that may rely on FIONREAD; nil: it does not.
	Splice, Blocking, FIONREAD error
	// SpliceSockets and BlockingSockets count the sockets that these exclusions have left out when they opened.
	SpliceSockets, BlockingSockets uint64
	// UnreadPrograms is the number of programs of which nobody could find out whether they can call splice.
	UnreadPrograms int
	// CountingPrograms is the number of programs that may rely on FIONREAD.
	CountingPrograms int
}
