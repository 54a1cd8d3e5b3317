package abi

// Dialled is the address and port of a service, as its client has dialled them.
type Dialled struct {
	Addr   Addr
	PortBE [2]byte // 0: the client has dialled the destination itself, or the node cannot know
	_      [6]uint8
}

// Report is a record of the map events. The programs of the last release write only the Event.
type Report struct {
	Event   Event
	Dialled Dialled
}
