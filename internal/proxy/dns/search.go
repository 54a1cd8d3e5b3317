package dns

import (
	"errors"
	"io/fs"
	"log/slog"

	miekg "github.com/miekg/dns"
)

// nodeSearchDomains returns the search list of this node, in lower case and with the last dot.
func nodeSearchDomains(logger *slog.Logger) (domains []string) {
	resolver, err := miekg.ClientConfigFromFile("/etc/resolv.conf")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		logger.Warn("the node's search domains are not known, so denied names in them get REFUSED", "error", err)
		return nil
	}
	for _, domain := range resolver.Search {
		domains = append(domains, miekg.CanonicalName(domain))
	}
	return domains
}
