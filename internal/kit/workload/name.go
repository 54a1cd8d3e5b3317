package workload

import "strings"

// NameOf returns the name of the workload of a pod: the pod's name without the suffix
// that a Deployment, a StatefulSet, a DaemonSet or a Job adds.
//
//	shop/web-7d4b9c6f5d-x2x1z -> shop/web      shop/db-0 -> shop/db      shop/web -> shop/web
//
// It uses names and not labels, because a workload keeps its name when its labels change.
func NameOf(pod string) string {
	slash := strings.IndexByte(pod, '/')
	name := pod[slash+1:]
	cut := strings.LastIndexByte(name, '-')
	if cut <= 0 {
		return pod
	}
	last, rest := name[cut+1:], name[:cut]
	random := len(last) == 5 && looksGenerated(last)
	cut = strings.LastIndexByte(rest, '-')
	switch {
	case random && cut > 0 && isHashOrTime(rest[cut+1:]):
		rest = rest[:cut]
	case random, digits(last):
	default:
		return pod
	}
	return pod[:slash+1] + rest
}

// isHashOrTime reports whether a string may be the hash of a ReplicaSet, or the time of a CronJob. The hash has one of ten
// characters for each decimal digit of a 32-bit number, so a few are short.
func isHashOrTime(s string) bool {
	return len(s) >= 8 && looksGenerated(s) || len(s) >= 6 && strings.Trim(s, "456789bcdf") == "" || len(s) == 8 && digits(s)
}

func digits(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// looksGenerated reports whether Kubernetes may have generated a string. It uses only these
// characters, which cannot form words (k8s.io/apimachinery/pkg/util/rand).
func looksGenerated(s string) bool { return strings.Trim(s, "bcdfghjklmnpqrstvwxz2456789") == "" }
