package cli

import (
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/projections"
)

// bpfMap says how the commands show a BPF map. Package projections describes the map itself.
type bpfMap struct {
	name, short string
	kind        varvev1.Map // MAP_UNSPECIFIED: the request has the map's name instead
	byEndpoint  bool        // --endpoint can choose rows
	logged      bool        // rows are computed from the log, so --at and `audit provenance` work
	show        func(*app, *varvev1.DumpResponse)
	// keys returns the keys of rows that are a single word, each with a description; nil if there are no such
	// keys.
	keys func(*varvev1.DumpResponse) []string
}

var bpfMaps = append([]*bpfMap{
	{
		name: projections.EndpointMap.Command(), short: projections.EndpointMap.Title(), kind: varvev1.Map_MAP_ENDPOINT, logged: true, show: (*app).showEndpointMap,
		keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Endpoints, func(e *varvev1.EndpointRow) string { return e.Endpoint })
		},
	},
	{
		name: projections.IPCacheMap.Command(), short: projections.IPCacheMap.Title(), kind: varvev1.Map_MAP_IPCACHE, logged: true, show: (*app).showIPCache,
		keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Ipcache, func(e *varvev1.IPCacheRow) string { return e.Prefix + "\t" + e.Peer })
		},
	},
	{
		name: projections.ClassMap.Command(), short: projections.ClassMap.Title(), kind: varvev1.Map_MAP_CLASS, logged: true,
		show: (*app).showClasses,
	},
	{
		name: projections.PolicyMap.Command(), short: projections.PolicyMap.Title(), kind: varvev1.Map_MAP_POLICY, byEndpoint: true, logged: true,
		show: (*app).showPolicyMap,
		keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Policies, func(p *varvev1.PolicyRow) string {
				return p.Row + "\t" + strings.Join([]string{p.Direction, p.Class, p.Protocol, p.Ports, p.Verdict}, " ")
			})
		},
	},
	{
		name: projections.FQDNMap.Command(), short: projections.FQDNMap.Title(), kind: varvev1.Map_MAP_FQDN, byEndpoint: true, logged: true,
		show: (*app).showFQDNMap,
	},
	{name: "ct", short: "Tracked connections", kind: varvev1.Map_MAP_CT, byEndpoint: true, show: (*app).showConntrack},
}, plainMaps()...)

// plainMaps are the maps that need no special table: the agent's answer has the columns.
func plainMaps() (out []*bpfMap) {
	for _, p := range projections.PlainMaps() {
		out = append(out, &bpfMap{
			name: p.Name(), short: p.Title(), logged: true, show: (*app).showTables,
			keys: func(r *varvev1.DumpResponse) (keys []string) {
				for _, t := range r.Tables {
					keys = append(keys, mapStrings(t.Rows, func(r *varvev1.MapRow) string { return r.Key })...)
				}
				return slices.DeleteFunc(keys, func(k string) bool { return strings.Contains(k, " ") })
			},
		})
	}
	return out
}

func (a *app) showTables(resp *varvev1.DumpResponse) {
	for _, t := range resp.Tables {
		a.showTable(t)
	}
	if len(resp.Tables) == 0 {
		fmt.Fprintln(a.stderr, "the map is empty")
	}
}

func (a *app) showTable(t *varvev1.MapTable) {
	header := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		header[i] = strings.ToUpper(c)
	}
	g := newGrid(append(header, "REVISION")...).optional("REVISION")
	for _, r := range t.Rows {
		cells := make([]string, len(t.Columns))
		for i, c := range t.Columns {
			cells[i] = orDash(r.Cells[c])
		}
		g.add(append(cells, orDash(strings.Join(mapStrings(r.Revisions, number[uint64]), " ")))...)
	}
	a.printGrid(g, "the map is empty")
}

// loggedMaps are the names of the maps that `audit diff` and `audit provenance` know.
var loggedMaps = func() (names []string) {
	for _, m := range bpfMaps {
		if m.logged {
			names = append(names, m.name)
		}
	}
	return names
}()

// request returns the request for the map's rows.
func (m *bpfMap) request() *varvev1.DumpRequest {
	req := &varvev1.DumpRequest{Map: m.kind}
	if m.kind == varvev1.Map_MAP_UNSPECIFIED {
		req.Name = m.name
	}
	return req
}

func mapStrings[T any](rows []T, word func(T) string) []string {
	out := make([]string, len(rows))
	for i, r := range rows {
		out[i] = word(r)
	}
	return out
}

func (a *app) showEndpointMap(resp *varvev1.DumpResponse) {
	g := newGrid("IFINDEX", "ENDPOINT", "ID", "IDENTITY", "IPV4", "IPV6", "MAC", "INGRESS", "EGRESS").optional("MAC", "IPV6", "IFINDEX", "IDENTITY", "ID", "IPV4")
	for _, e := range resp.Endpoints {
		g.add(number(e.Ifindex), orDash(e.Endpoint), number(e.Id), number(e.Identity), orDash(e.Ipv4), orDash(e.Ipv6), orDash(e.Mac),
			tableUse(e.IngressTable, e.IngressEnforced), tableUse(e.EgressTable, e.EgressEnforced))
	}
	a.printGrid(g, "no endpoints in the kernel")
}

// tableUse returns the number of the policy table for a direction, and what happens to packets for which that
// table has no row.
func tableUse(table string, isEnforced bool) string {
	switch {
	case table == "" && !isEnforced:
		return "open"
	case table == "":
		return "deny all"
	case !isEnforced:
		return table + " else open"
	default:
		return table
	}
}

func (a *app) showIPCache(resp *varvev1.DumpResponse) {
	g := newGrid("PREFIX", "IDENTITY", "PEER", "IFINDEX", "LABELS").optional("IFINDEX", "LABELS")
	for _, e := range resp.Ipcache {
		ifindex := "-"
		if e.Ifindex != 0 {
			ifindex = number(e.Ifindex)
		}
		g.add(e.Prefix, number(e.Identity), orDash(e.Peer), ifindex, securityLabels(e.Labels))
	}
	a.printGrid(g, "no addresses in the kernel")
}

func (a *app) showPolicyMap(resp *varvev1.DumpResponse) {
	g := newGrid("TABLE", "DIRECTION", "CLASS", "PROTOCOL", "PORTS", "VERDICT", "ENDPOINTS", "RULES").optional("TABLE", "ENDPOINTS", "RULES")
	for _, p := range resp.Policies {
		g.add(p.Table, p.Direction, orDash(labelShortener.Replace(p.Class)), p.Protocol, p.Ports, a.verdict(p.Verdict),
			orDash(strings.Join(p.Endpoints, " ")), orDash(ruleList(p.Rules, p.Revisions)))
	}
	a.printGrid(g, "no policy rows in the kernel")
}

func (a *app) verdict(v string) string {
	switch v {
	case "allow":
		return a.colors.good.Sprint(v)
	case "deny":
		return a.colors.bad.Sprint(v)
	default:
		return orDash(v)
	}
}

// ruleList returns the rules behind a verdict, with the revisions that created them.
func ruleList(rules []string, revisions []uint64) string {
	out := strings.Join(rules, ", ")
	if out == "" || len(revisions) == 0 {
		return out
	}
	parts := make([]string, len(revisions))
	for i, r := range revisions {
		parts[i] = number(r)
	}
	return fmt.Sprintf("%s (revision %s)", out, strings.Join(parts, ", "))
}

func (a *app) showConntrack(resp *varvev1.DumpResponse) {
	g := newGrid("PROTOCOL", "SOURCE", "DESTINATION", "STATE", "EXPIRES", "IDENTITY").optional("IDENTITY", "EXPIRES")
	for _, f := range resp.Flows {
		state := f.State
		if state == "denied" {
			state = a.colors.bad.Sprint(state)
		}
		g.add(f.Protocol, f.Source, f.Destination, state,
			(time.Duration(f.ExpiresSeconds) * time.Second).String(), number(f.SourceIdentity))
	}
	a.printGrid(g, "no flows")
}

func (a *app) showClasses(resp *varvev1.DumpResponse) {
	g := newGrid("SCOPE", "PEER", "CLASS")
	for _, c := range resp.Classes {
		g.add(c.Scope, c.Peer, labelShortener.Replace(c.Class))
	}
	a.printGrid(g, "no classes in the kernel")
}

func (a *app) showFQDNMap(resp *varvev1.DumpResponse) {
	g := newGrid("ENDPOINT", "ADDRESS", "NAMES", "EXPIRES", "LOOKED UP", "RULES").optional("LOOKED UP", "RULES", "EXPIRES")
	for _, r := range resp.Names {
		endpoint := r.Endpoint
		if endpoint == "" {
			endpoint = "id " + number(r.Id)
		}
		var names, expires, told []string
		for _, c := range r.Classes {
			name := c.Names
			if name == "" {
				name = "class " + c.Class
			}
			names, told = append(names, name), append(told, orDash(strings.Join(c.Told, " ")))
			expires = append(expires, a.expiry(c.ExpiresUnixNs, resp.At))
		}
		g.add(endpoint, r.Address, orDash(strings.Join(names, "\n")), orDash(strings.Join(expires, "\n")), orDash(strings.Join(told, "\n")),
			orDash(ruleList(r.Rules, r.Revisions)))
	}
	a.printGrid(g, "no addresses of DNS names in the kernel")
}

// expiry returns a text for when a row expires: the time left or, for a row of the past, the time of the expiry.
func (a *app) expiry(ns int64, at *varvev1.Moment) string {
	if ns == 0 {
		return stillOpen
	}
	if at != nil {
		return a.formatUTC(ns)
	}
	if left := time.Unix(0, ns).Sub(a.now()); left > 0 {
		return "in " + duration(left)
	}
	return a.colors.dim.Sprint("expired")
}
