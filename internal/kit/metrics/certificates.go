package metrics

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

var descCertificateExpiry = desc("user_certificate_expiration_timestamp_seconds",
	"When the last valid certificate with this name and role expires, in seconds since the Unix epoch. Only voters have it.", "name", "role")

// collectCertificates gives one series for a certificate and its successors, so that a renewal ends the alert.
func collectCertificates(view fsm.View, now time.Time, gauge func(*prometheus.Desc, float64, ...string)) {
	type user struct{ name, role string }
	expiresNS := map[user]int64{}
	for c := range view.Credentials() {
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
		gauge(descCertificateExpiry, float64(time.Unix(0, ns).Unix()), u.name, u.role)
	}
}
