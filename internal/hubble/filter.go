package hubble

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/policy"
)

// matcher matches a flow if all of its conditions do.
type matcher []func(*converter, *flows.Flow) bool

func (m matcher) match(t *converter, f *flows.Flow) bool {
	for _, term := range m {
		if !term(t, f) {
			return false
		}
	}
	return true
}

// filters accept a flow if one of allow matches it (or allow is empty), and none of deny does.
type filters struct{ allow, deny []matcher }

func (x *filters) match(t *converter, f *flows.Flow) bool {
	one := func(m matcher) bool { return m.match(t, f) }
	return (len(x.allow) == 0 || slices.ContainsFunc(x.allow, one)) && !slices.ContainsFunc(x.deny, one)
}

// errNotRecorded is the error for a filter on a field that varve does not record.
var errNotRecorded = errors.New("varve's flow record does not have it; leave the filter out")

// newFilters returns an error if a filter is on fields that varve does not record. If there are other filters
// in the same list, it only leaves this one out: `hubble observe --port` sends one filter for the source port
// and one for the destination port.
func newFilters(allow, deny []*flow.FlowFilter) (out filters, err error) {
	for _, part := range []struct {
		from []*flow.FlowFilter
		to   *[]matcher
		name string
	}{{allow, &out.allow, "whitelist"}, {deny, &out.deny, "blacklist"}} {
		var unknown error
		for i, f := range part.from {
			m, err := newMatcher(f)
			if err == nil {
				*part.to = append(*part.to, m)
				continue
			}
			err = connect.NewError(connect.CodeInvalidArgument, fmt.Errorf("%s[%d].%w", part.name, i, err))
			if !errors.Is(err, errNotRecorded) {
				return out, err
			}
			unknown = cmp.Or(unknown, err)
		}
		if unknown != nil && len(*part.to) == 0 {
			return out, unknown
		}
	}
	return out, nil
}

// endFilter has the conditions for one end of a flow.
type endFilter struct {
	field                    string
	ips, pods, fqdns, labels []string
	workloads                []*flow.Workload
	clusters                 []string
	identities               []uint32
	of                       func(*flows.Flow) (pod string, addr netip.Addr, identity uint32)
	destination              bool
}

func newMatcher(f *flow.FlowFilter) (m matcher, err error) {
	for field, n := range map[string]int{
		"uuid": len(f.Uuid), "source_ip_xlated": len(f.SourceIpXlated), "source_port": len(f.SourcePort), "source_service": len(f.SourceService),
		"interface": len(f.Interface), "http_header": len(f.HttpHeader), "node_labels": len(f.NodeLabels),
		"trace_id": len(f.TraceId), "ip_trace_id": len(f.IpTraceId), "experimental": len(f.GetExperimental().GetCelExpression()),
	} {
		if n > 0 {
			return nil, fmt.Errorf("%s: %w", field, errNotRecorded)
		}
	}
	for _, e := range []endFilter{
		{
			"source", f.SourceIp, f.SourcePod, f.SourceFqdn, f.SourceLabel, f.SourceWorkload, f.SourceClusterName, f.SourceIdentity,
			func(f *flows.Flow) (string, netip.Addr, uint32) { return f.SrcName, f.Src, f.SrcIdentity }, false,
		},
		{
			"destination", f.DestinationIp, f.DestinationPod, f.DestinationFqdn, f.DestinationLabel, f.DestinationWorkload, f.DestinationClusterName, f.DestinationIdentity,
			func(f *flows.Flow) (string, netip.Addr, uint32) { return f.DstName, f.Dst, f.DstIdentity }, true,
		},
	} {
		terms, err := e.terms()
		if err != nil {
			return nil, err
		}
		m = append(m, terms...)
	}
	add := func(set bool, term func(*converter, *flows.Flow) bool) {
		if set {
			m = append(m, term)
		}
	}
	if len(f.HttpMethod)+len(f.HttpPath)+len(f.HttpStatusCode)+len(f.HttpUrl) > 0 {
		requests, err := flows.NewRequestFilter(f.HttpMethod, f.HttpPath, f.HttpStatusCode)
		if err != nil {
			return nil, fmt.Errorf("http_%w", err)
		}
		var urls []*regexp.Regexp
		for _, text := range f.HttpUrl {
			url, err := regexp.Compile(text)
			if err != nil {
				return nil, fmt.Errorf("http_url: %w", err)
			}
			urls = append(urls, url)
		}
		add(true, func(_ *converter, x *flows.Flow) bool {
			matches := func(url *regexp.Regexp) bool { return url.MatchString(urlOf(&x.Request)) }
			return x.Request.Method != "" && requests.Match(&x.Request) && (len(urls) == 0 || slices.ContainsFunc(urls, matches))
		})
	}
	questions, err := flows.NewDNSQueryFilter(f.DnsQuery)
	if err != nil {
		return nil, fmt.Errorf("dns_%w", err)
	}
	add(questions != nil, func(_ *converter, x *flows.Flow) bool { return questions.Match(&x.Request) })
	add(len(f.DestinationService) > 0, func(t *converter, x *flows.Flow) bool {
		to := t.service(x)
		return to != nil && slices.ContainsFunc(f.DestinationService, func(want string) bool { return matchesPod(want, to.Namespace+"/"+to.Name) })
	})
	add(len(f.Verdict) > 0, func(_ *converter, x *flows.Flow) bool { return slices.Contains(f.Verdict, verdicts[x.Verdict]) })
	add(len(f.TrafficDirection) > 0, func(_ *converter, x *flows.Flow) bool { return slices.Contains(f.TrafficDirection, direction(x)) })
	add(len(f.DropReasonDesc) > 0, func(_ *converter, x *flows.Flow) bool {
		return x.Verdict == flows.Dropped && slices.Contains(f.DropReasonDesc, reasonOf(x))
	})
	add(len(f.EventType) > 0, func(_ *converter, x *flows.Flow) bool { return chosenEvent(f.EventType, x) != nil })
	add(len(f.Reply) > 0, func(*converter, *flows.Flow) bool { return slices.Contains(f.Reply, false) })
	add(len(f.Encrypted) > 0, func(*converter, *flows.Flow) bool { return slices.Contains(f.Encrypted, false) })
	add(len(f.IpVersion) > 0, func(_ *converter, x *flows.Flow) bool {
		return x.Src.IsValid() && slices.Contains(f.IpVersion, version(x.Src))
	})
	add(len(f.TcpFlags) > 0, func(_ *converter, x *flows.Flow) bool {
		// A flow is recorded at its first packet, which has only the flag SYN.
		return x.Protocol == policy.ProtoTCP && !isMidstream(x) && slices.ContainsFunc(f.TcpFlags, func(t *flow.TCPFlags) bool {
			return !(t.FIN || t.RST || t.PSH || t.ACK || t.URG || t.ECE || t.CWR || t.NS)
		})
	})
	add(len(f.Protocol) > 0, func(_ *converter, x *flows.Flow) bool {
		name := policy.ProtocolName(x.Protocol)
		return slices.ContainsFunc(f.Protocol, func(want string) bool {
			return strings.EqualFold(want, name) || strings.EqualFold(want, "icmpv4") && x.Protocol == policy.ProtoICMP ||
				strings.EqualFold(want, "http") && x.Request.Method != "" || strings.EqualFold(want, "dns") && x.Request.IsDNS()
		})
	})
	add(len(f.NodeName) > 0, func(t *converter, _ *flows.Flow) bool { return matchesNode(f.NodeName, t.cluster, t.node) })
	var ports []uint16
	for _, text := range f.DestinationPort {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return nil, fmt.Errorf("destination_port: %q is no port", text)
		}
		ports = append(ports, uint16(port))
	}
	add(len(ports) > 0, func(_ *converter, x *flows.Flow) bool {
		return (x.Protocol == policy.ProtoTCP || x.Protocol == policy.ProtoUDP || x.Protocol == policy.ProtoSCTP) && slices.Contains(ports, x.Port)
	})
	return m, nil
}

func (e *endFilter) terms() (m matcher, err error) {
	var prefixes []netip.Prefix
	for _, text := range e.ips {
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			prefix, err = netip.PrefixFrom(addr, addr.BitLen()), nil
		}
		if err != nil {
			return nil, fmt.Errorf("%s_ip: %q is neither an address nor a prefix", e.field, text)
		}
		prefixes = append(prefixes, prefix.Masked())
	}
	if len(prefixes) > 0 {
		m = append(m, func(_ *converter, f *flows.Flow) bool {
			_, addr, _ := e.of(f)
			return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
		})
	}
	if len(e.pods) > 0 {
		m = append(m, func(_ *converter, f *flows.Flow) bool {
			pod, _, _ := e.of(f)
			return pod != "" && slices.ContainsFunc(e.pods, func(want string) bool { return matchesPod(want, pod) })
		})
	}
	if len(e.fqdns) > 0 {
		patterns := make([]*regexp.Regexp, len(e.fqdns))
		for i, text := range e.fqdns {
			patterns[i] = wildcard(strings.TrimSuffix(text, "."))
		}
		m = append(m, func(t *converter, f *flows.Flow) bool {
			return slices.ContainsFunc(t.namesOf(f, e.destination), func(name string) bool {
				return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(name) })
			})
		})
	}
	if len(e.labels) > 0 {
		selectors := make([]selector.Selector, len(e.labels))
		for i, text := range e.labels {
			if selectors[i], err = selector.Parse(text); err != nil {
				return nil, fmt.Errorf("%s_label: %w", e.field, err)
			}
		}
		m = append(m, func(t *converter, f *flows.Flow) bool {
			_, _, identity := e.of(f)
			labels := t.labelsOf(identity)
			return slices.ContainsFunc(selectors, func(s selector.Selector) bool { return selects(s, labels) })
		})
	}
	if len(e.workloads) > 0 {
		if slices.ContainsFunc(e.workloads, func(w *flow.Workload) bool { return w.Name == "" || w.Kind != "" }) {
			return nil, fmt.Errorf("%s_workload: varve knows only the names of workloads; leave out the kind", e.field)
		}
		m = append(m, func(_ *converter, f *flows.Flow) bool {
			pod, _, _ := e.of(f)
			_, name, _ := strings.Cut(workload.NameOf(pod), "/")
			return slices.ContainsFunc(e.workloads, func(w *flow.Workload) bool { return w.Name == name })
		})
	}
	if len(e.clusters) > 0 {
		m = append(m, func(t *converter, _ *flows.Flow) bool { return slices.Contains(e.clusters, t.cluster) })
	}
	if len(e.identities) > 0 {
		m = append(m, func(_ *converter, f *flows.Flow) bool {
			_, _, identity := e.of(f)
			return slices.Contains(e.identities, identity)
		})
	}
	return m, nil
}

// matchesPod compares a pod with "[NAMESPACE/]PREFIX", like Hubble: without a namespace it is "default", and
// an empty one ("/PREFIX") matches all.
func matchesPod(want, pod string) bool {
	namespace, prefix, ok := strings.Cut(want, "/")
	if !ok {
		namespace, prefix = "default", want
	}
	in, name, _ := strings.Cut(pod, "/")
	return (namespace == "" || namespace == in) && strings.HasPrefix(name, prefix)
}

// matchesNode compares a node with patterns of the form "[CLUSTER/]NODE".
func matchesNode(patterns []string, cluster, node string) bool {
	return slices.ContainsFunc(patterns, func(text string) bool {
		if strings.HasSuffix(text, "/") {
			text += "*"
		}
		if !strings.Contains(text, "/") {
			text = "*/" + text
		}
		return wildcard(text).MatchString(cluster + "/" + node)
	})
}

// wildcard compiles a pattern in which * matches any text.
func wildcard(text string) *regexp.Regexp {
	return regexp.MustCompile("(?i)^" + strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*") + "$")
}

// chosenEvent returns the first event type of a flow that a filter wants, or nil.
func chosenEvent(wanted []*flow.EventTypeFilter, f *flows.Flow) *flow.CiliumEventType {
	for _, is := range eventTypes(f) {
		if slices.ContainsFunc(wanted, func(w *flow.EventTypeFilter) bool {
			return w.Type == is.Type && (!w.MatchSubType || w.SubType == is.SubType)
		}) {
			return is
		}
	}
	return nil
}
