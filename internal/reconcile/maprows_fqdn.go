package reconcile

import (
	"net/netip"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/projections"
)

func (d DumpMap) fqdn(row *projections.Row[projections.OpenedKey, projections.OpenedValue], out *varvev1.DumpResponse) {
	if !d.KeepsID(row.Key.Endpoint) {
		return
	}
	var classes []uint64
	var expires []time.Time
	for i, class := range row.Value.Class {
		if class != 0 {
			classes = append(classes, class)
			expires = append(expires, time.Unix(0, row.Value.ExpiresNS[i]))
		}
	}
	r := d.FQDNRow(row.Key.Endpoint, row.Key.Addr, classes, expires)
	r.Rules, r.Revisions = convert.Cause(row.Cause)
	out.Names = append(out.Names, r)
}

// FQDNRow converts a row of the map `fqdn`. expires has a time for each class.
func (d DumpMap) FQDNRow(endpoint uint32, addr netip.Addr, classes []uint64, expires []time.Time) *varvev1.FQDNRow {
	r := &varvev1.FQDNRow{Endpoint: d.Endpoint(endpoint), Id: endpoint, Address: addr.String()}
	for i, class := range classes {
		set := d.NameSet(class)
		x := &varvev1.FQDNClass{Class: projections.IDText(class), ExpiresUnixNs: convert.Expiry(expires[i].UnixNano()), Names: d.NamesText(class)}
		for _, name := range d.LookedUp(endpoint, addr) {
			if set.Matches(name) {
				x.Told = append(x.Told, name)
			}
		}
		r.Classes = append(r.Classes, x)
	}
	return r
}
