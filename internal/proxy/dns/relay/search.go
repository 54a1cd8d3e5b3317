package relay

import (
	"bytes"
	"slices"
)

// Resolvers try a name with each domain of their search list, and then as it is. All of them continue after NXDOMAIN.
// After REFUSED, musl gives up, and glibc skips the other domains. A query does not say which list its client has. So the
// proxy knows the list of Kubernetes and that of its node, which container runtimes copy.

const (
	serviceLabel         = ".svc."
	defaultClusterDomain = "cluster.local."
)

// isExpansion reports whether a denied name seems to be another name with a search domain behind it. nodeDomains are the
// node's search domains, in lower case and with the last dot.
func isExpansion(name []byte, r *Ruling, nodeDomains []string) bool {
	if beginsWithAllowedName(name, r) {
		return true
	}
	domains := append(clusterSearchList(name, r.Namespace), nodeDomains...)
	for _, domain := range domains {
		stem, ok := cutDomain(name, domain)
		if ok && allowedWithAny(stem, domains, r) {
			return true
		}
	}
	_, inCluster := cutDomain(name, defaultClusterDomain)
	return inCluster && !isServiceName(name)
}

// beginsWithAllowedName reports whether the rules allow a name without some of its last labels.
func beginsWithAllowedName(name []byte, r *Ruling) bool {
	for i, b := range name[:max(len(name)-1, 0)] {
		if b == '.' && r.allows(name[:i+1]) {
			return true
		}
	}
	return false
}

// clusterSearchList returns the search list that Kubernetes gives to the pods of a namespace. It takes the cluster's
// domain from a name, if that has the label svc.
func clusterSearchList(name []byte, namespace string) []string {
	domain := defaultClusterDomain
	at := bytes.LastIndex(name, []byte(serviceLabel))
	if at >= 0 && at+len(serviceLabel) < len(name) {
		domain = string(name[at+len(serviceLabel):])
	}
	return []string{namespace + serviceLabel + domain, serviceLabel[1:] + domain, domain}
}

// cutDomain returns the labels before a domain, with the last dot.
func cutDomain(name []byte, domain string) (stem []byte, ok bool) {
	stem, ok = bytes.CutSuffix(name, []byte(domain))
	return stem, ok && bytes.HasSuffix(stem, []byte{'.'})
}

func allowedWithAny(stem []byte, domains []string, r *Ruling) bool {
	return slices.ContainsFunc(domains, func(domain string) bool { return r.allows(append(slices.Clip(stem), domain...)) })
}

// isServiceName reports whether a name has the form SERVICE.NAMESPACE.svc.cluster.local.
func isServiceName(name []byte) bool {
	stem, ok := cutDomain(name, serviceLabel[1:]+defaultClusterDomain)
	return ok && bytes.Count(stem, []byte{'.'}) == 2
}

func (r *Ruling) allows(name []byte) bool {
	_, _, ok := r.Admits(name)
	return ok
}
