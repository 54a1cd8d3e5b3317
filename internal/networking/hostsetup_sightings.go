//go:build linux

package networking

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/netfilter"
)

// sighting is a connection that a limit would cut.
type sighting struct {
	netfilter.Connection
	Chain string `json:"chain,omitempty"` // of the host, which may drop it
}

// String returns the connection for people.
func (c sighting) String() string {
	known := map[uint8]string{
		unix.IPPROTO_TCP: "TCP", unix.IPPROTO_UDP: "UDP", unix.IPPROTO_SCTP: "SCTP", unix.IPPROTO_ICMP: "ICMP", unix.IPPROTO_ICMPV6: "ICMPv6",
	}
	protocol := cmp.Or(known[c.Protocol], fmt.Sprint("protocol ", c.Protocol))
	server := c.Server.String()
	if c.Server.Port() == 0 {
		server = c.Server.Addr().String()
	}
	if c.Chain != "" {
		server += " (if " + c.Chain + " drops it)"
	}
	return fmt.Sprintf("%s from %s to %s", protocol, c.Client, server)
}

// sightings has the time at which each connection was last seen.
type sightings map[sighting]time.Time

// put adds a connection, or updates its time.
func (s sightings) put(c sighting, seen time.Time) {
	seen = seen.UTC().Truncate(time.Hour) // so that the file changes seldom
	if seen.After(s[c]) {
		s[c] = seen
	}
}

// note is like put, but adds none to maxKept others.
func (s sightings) note(c sighting, seen time.Time) {
	_, has := s[c]
	if has || len(s) < maxKept {
		s.put(c, seen)
	}
}

func (s sightings) names() (all []string) {
	for c := range s {
		all = append(all, c.String())
	}
	slices.Sort(all)
	return all
}

func (s sightings) connections() (all []netfilter.Connection) {
	for c := range s {
		all = append(all, c.Connection)
	}
	return all
}

// stored is a sighting in the file.
type stored struct {
	sighting
	Seen time.Time `json:"seen"`
}

// MarshalJSON returns a sorted list.
func (s sightings) MarshalJSON() ([]byte, error) {
	list := []stored{}
	for c, seen := range s {
		list = append(list, stored{c, seen})
	}
	slices.SortFunc(list, func(a, b stored) int { return cmp.Compare(a.String(), b.String()) })
	return json.Marshal(list)
}

// UnmarshalJSON reads that list.
func (s *sightings) UnmarshalJSON(text []byte) error {
	var list []stored
	err := json.Unmarshal(text, &list)
	*s = sightings{}
	for _, c := range list {
		s.put(c.sighting, c.Seen)
	}
	return err
}
