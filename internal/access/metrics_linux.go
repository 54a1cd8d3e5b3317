package access

import (
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/eventpb"
)

var descCertificateExpiry = metrics.Gauge("user_certificate_expiration_timestamp_seconds",
	"When the last valid certificate with this name and role expires, in seconds since the Unix epoch. Only voters have it.", "name", "role")

// scrape gives one series for a certificate and its successors, so that a renewal ends the alert.
func scrape(n *node.Agent, s metrics.Scrape) {
	if !n.Votes { // the series are too many to repeat on every node
		return
	}
	now := time.Now()
	type user struct{ name, role string }
	expiresNS := map[user]int64{}
	for c := range s.View.Credentials() {
		ofUser := c.Kind == eventpb.CredentialKind_CERTIFICATE && c.Role != eventpb.Role_ROLE_NODE
		if !ofUser || c.ExpiresNS <= now.UnixNano() {
			continue
		}
		u := user{
			name: strings.ToValidUTF8(c.Name, "?"),
			role: strings.ToLower(strings.TrimPrefix(c.Role.String(), "ROLE_")),
		}
		expiresNS[u] = max(expiresNS[u], c.ExpiresNS)
	}
	for u, ns := range expiresNS {
		s.Set(descCertificateExpiry, float64(time.Unix(0, ns).Unix()), u.name, u.role)
	}
}
