package netfilter

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// All traffic that leaves the node shares two limited resources: the kernel's connection tracking table, which is
// needed for answers, and the ports of the node's own address for each destination. A container that uses up one of
// them would block all others. So the rules limit how fast a container may open connections, and the containers with
// the most connections lose some before a resource is full.
const (
	// usablePorts is how many masqueraded connections one port of one host can have.
	usablePorts = 65536 - 1024
	// Shares apply when the used fraction of a resource reaches nearlyFull. Connections are then removed until the used
	// fraction is roomLeft.
	nearlyFull, roomLeft = 0.75, 0.5
	// full is the used fraction at which an error is reported.
	full = 0.95
	// leastShare is the fraction that every container may use, no matter how much the host itself uses.
	leastShare = 1.0 / 64
	// scanInterval is how often connections are read if there are many and their number does
	// not grow.
	scanInterval = 30 * time.Second
	// scanGrowth is the growth after which they are read at once.
	scanGrowth = usablePorts / 16
)

// Holder says to whose share a connection belongs: that of the container that opened it, or
// that of the container that was called from outside. A container has separate shares for
// both, so a flood from outside does not block its own connections.
type Holder struct {
	Addr     netip.Addr
	Incoming bool
}

// Overuse reports a holder that tried to use more than its share of connections.
type Overuse struct {
	Holder
	// Had is how many connections it had, Limit how many it could keep, and Removed how
	// many were removed. If all are 0, it only opened connections too fast.
	Had, Limit, Removed int
	// Refused is how many new connections were dropped since it began to open them too
	// fast.
	Refused uint64
}

// conntrackScan is the result of the last reading of the kernel's connections.
type conntrackScan struct {
	at    time.Time
	count int
	full  bool // the kernel's table is full, so new connections to other hosts fail
}

// EnforceShares makes sure that no container blocks the connections of others. If there is little
// room, the holders with the most connections lose those that would expire first. It
// returns these holders, and the ones that open connections too fast. While there is enough
// room, it needs only four requests to the kernel.
func (r *Rules) EnforceShares() (all []Overuse, err error) {
	r.mu.Lock()
	last, c := r.lastScan, r.config
	r.mu.Unlock()
	err = r.inNetns(func(conn *nftables.Conn) error {
		if conn == nil {
			return nil // the programs have shares of their own
		}
		if all, err = rateLimited(conn, c); err != nil {
			return err
		}
		count, most, err := conntrackUsage()
		last.full = float64(count) >= full*float64(most) && most > 0
		if err != nil || !needsScan(count, most, last) {
			return err
		}
		trimmed, err := trim(c.Ranges, most, usablePorts)
		all = append(all, trimmed...)
		for _, t := range trimmed {
			count -= t.Removed
		}
		last.at, last.count = time.Now(), count
		return err
	})
	r.mu.Lock()
	r.lastScan = last
	r.mu.Unlock()
	return all, err
}

func needsScan(count, most int, last conntrackScan) bool {
	if float64(count) < nearlyFull*float64(min(most, usablePorts)) {
		return false
	}
	return float64(count) >= nearlyFull*float64(most) || count >= last.count+scanGrowth || time.Since(last.at) >= scanInterval
}

// connection is a connection that the kernel tracks.
type connection struct {
	holder         Holder     // zero: the host itself
	ends           Connection // with the server after DNAT
	translated     bool       // by DNAT
	pool           portPool
	timeoutSeconds uint32 // time until it expires without another packet
	family         uint8
	id             []byte // the attributes that identify it
}

// portPool is a pool of source ports for masqueraded connections: one for each node address and destination.
type portPool struct {
	protocol   uint8
	from, host netip.Addr // from: an address of the node
	port       uint16
}

// trim makes room in the connection tracking table, and among the source ports for each destination. table is the
// capacity of the table, and ports is the number of ports for one destination.
func trim(containers []netip.Prefix, table, ports int) ([]Overuse, error) {
	var all []connection
	taken := map[portPool]int{}
	if err := eachConnection(containers, func(c *connection) {
		all = append(all, *c)
		taken[c.pool]++
	}); err != nil {
		return nil, err
	}
	delete(taken, portPool{})
	f, err := newConntrackDeleter()
	if err != nil {
		return nil, err
	}
	defer f.socket.Close()
	var out []Overuse
	for p, n := range taken {
		if float64(n) >= nearlyFull*float64(ports) {
			out = append(out, f.trimToShares(all, ports, func(c *connection) bool { return c.pool == p })...)
		}
	}
	if float64(len(all)) >= nearlyFull*float64(table) {
		out = append(out, f.trimToShares(all, table, func(c *connection) bool { return c.id != nil })...)
	}
	slices.SortFunc(out, func(a, b Overuse) int { return cmp.Or(cmp.Compare(b.Had, a.Had), a.Addr.Compare(b.Addr)) })
	return out, nil
}

// conntrackDeleter removes connections from the kernel's table.
type conntrackDeleter struct{ socket *nl.NetlinkSocket }

func newConntrackDeleter() (conntrackDeleter, error) {
	s, err := nl.GetNetlinkSocketAt(-1, -1, unix.NETLINK_NETFILTER)
	if err != nil {
		return conntrackDeleter{}, fmt.Errorf("connection tracking: %w", err)
	}
	return conntrackDeleter{s}, nil
}

// trimToShares removes connections until those that some selects fit into the fraction roomLeft of room. It limits all holders
// to the same number, and sets the id of removed connections to nil.
func (f conntrackDeleter) trimToShares(all []connection, room int, some func(*connection) bool) (out []Overuse) {
	byHolder, own := map[Holder][]*connection{}, 0
	for i := range all {
		switch c := &all[i]; {
		case !some(c):
		case c.holder == Holder{}:
			own++
		default:
			byHolder[c.holder] = append(byHolder[c.holder], c)
		}
	}
	limit := max(1, int(leastShare*float64(room)), fairLimit(byHolder, int(roomLeft*float64(room))-own))
	sockets := map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: f.socket}}
	for holder, held := range byHolder {
		if len(held) <= limit {
			continue
		}
		o := Overuse{Holder: holder, Had: len(held), Limit: limit}
		slices.SortFunc(held, func(a, b *connection) int { return cmp.Compare(a.timeoutSeconds, b.timeoutSeconds) })
		for _, c := range held[:len(held)-limit] {
			req := trackingRequest(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, c.family)
			req.Sockets = sockets
			req.AddRawData(c.id)
			if _, err := req.Execute(unix.NETLINK_NETFILTER, 0); err == nil { // otherwise it has ended meanwhile
				o.Removed++
			}
			c.id = nil
		}
		out = append(out, o)
	}
	return out
}

// fairLimit returns the highest limit for each holder with which all connections fit into the
// room.
func fairLimit(byHolder map[Holder][]*connection, room int) int {
	sizes := make([]int, 0, len(byHolder))
	for _, held := range byHolder {
		sizes = append(sizes, len(held))
	}
	slices.Sort(sizes)
	for i, n := range sizes {
		if each := room / (len(sizes) - i); n > each {
			return each
		}
		room -= n
	}
	return room
}
