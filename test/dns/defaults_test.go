package dns

import (
	"testing"
	"time"
)

// noTTLGrace closes an address when its TTL ends.
const noTTLGrace = "--tofqdns-ttl-grace-period=0s"

// musl gives up at the first REFUSED, so it finds an allowed name only if its search domains get NXDOMAIN.
func TestSearchListGetsNXDOMAIN(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	options := "ndots:5\nsearch default.svc.cluster.local svc.cluster.local cluster.local corp.test"
	out, err := w.resolving(w.client, outsideAddr[0], options, w.musl(), "n350.domain.com")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	w.reaches(w.client, site(350)[0])
}

func TestAddressOutlastsItsTTL(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	w.resolves(w.client, outsideAddr[0], "short.domain.com", site(301))
	<-time.After((shortTTL + 3) * time.Second)
	for _, addr := range site(301) {
		w.reaches(w.client, addr)
	}
}
