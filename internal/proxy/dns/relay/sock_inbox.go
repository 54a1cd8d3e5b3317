package relay

import "golang.org/x/sys/unix"

const (
	// InboxSize is how many datagrams an Inbox receives at once.
	InboxSize = 16
	// answerSize is the longest datagram. Only the received part takes memory.
	answerSize = 1 << 16
)

// Inbox receives several datagrams of a connected socket with one system call. It is not safe for
// concurrent use, and must not be copied.
type Inbox struct {
	msgs [InboxSize]message
	iovs [InboxSize]unix.Iovec
	data [InboxSize][answerSize]byte
}

// NewInbox returns an Inbox.
func NewInbox() *Inbox {
	b := new(Inbox)
	for i := range b.msgs {
		b.msgs[i].setBuffer(b.data[i][:], &b.iovs[i])
	}
	return b
}

// Receive reads the waiting datagrams of a socket from DialUDP, and returns their number. The error is EAGAIN
// if there are none.
func (b *Inbox) Receive(fd int) (int, error) { return receive(fd, b.msgs[:]) }

// At returns the i-th datagram of the last Receive. It is valid until the next Receive.
func (b *Inbox) At(i int) []byte { return b.data[i][:b.msgs[i].n] }
