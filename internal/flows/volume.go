package flows

// Amount counts IP packets, and their bytes with the IP header.
type Amount struct{ Packets, Bytes uint64 }

// Volume is what connections have carried, as their client sees it.
type Volume struct{ Sent, Received Amount }

// Add adds the volume of other connections.
func (v *Volume) Add(other Volume) {
	v.Sent.add(other.Sent)
	v.Received.add(other.Received)
}

func (a *Amount) add(other Amount) {
	a.Packets += other.Packets
	a.Bytes += other.Bytes
}
