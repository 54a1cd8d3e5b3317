package recorded

import (
	"google.golang.org/protobuf/encoding/protowire"
)

// Listing says whether an event comes from a list of a cluster's objects. A listing is a state: the order of its events
// means nothing (ADR 149).
type Listing uint8

// Listings.
const (
	NotListed    Listing = iota
	FirstListing         // nothing is known of the time before
	LaterListing         // after a gap
)

// Fields of an event. Its payload comes after them.
const (
	fieldEarliest = 11
	fieldListed   = 12
)

// ListingOf reads only the beginning of an encoded event.
func ListingOf(event []byte) Listing {
	var earliest uint64
	for len(event) > 0 {
		number, _, length := protowire.ConsumeField(event)
		switch {
		case length < 0, number > fieldListed:
			return NotListed
		case number == fieldEarliest:
			earliest, _ = protowire.ConsumeVarint(event[1:])
		}
		switch {
		case earliest == BeforeTheLog, number == fieldListed && earliest == 0:
			return FirstListing
		case number == fieldListed:
			return LaterListing
		}
		event = event[length:]
	}
	return NotListed
}
