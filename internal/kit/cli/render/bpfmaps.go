package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/projections"
)

// This file lists the BPF maps that commands can ask for, and prints their rows.

// BPFMap says how the commands show a BPF map. Package projections describes the map itself.
type BPFMap struct {
	Name, Short string
	kind        varvev1.Map // MAP_UNSPECIFIED: the request has the map's name instead
	ByEndpoint  bool        // --endpoint can choose rows
	Logged      bool        // rows are computed from the log, so --at and `audit provenance` work
	Show        func(*output.Printer, *varvev1.DumpResponse)
	// Keys returns the keys of rows that are a single word, each with a description; nil if there are no such
	// Keys.
	Keys func(*varvev1.DumpResponse) []string
}

// BPFMaps has the maps, in the order of the help text.
var BPFMaps = append([]*BPFMap{
	{
		Name:   projections.EndpointMap.Command(),
		Short:  projections.EndpointMap.Title(),
		kind:   varvev1.Map_MAP_ENDPOINT,
		Logged: true,
		Show:   ShowEndpointMap,
		Keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Endpoints, func(e *varvev1.EndpointRow) string { return e.Endpoint })
		},
	},
	{
		Name:   projections.IPCacheMap.Command(),
		Short:  projections.IPCacheMap.Title(),
		kind:   varvev1.Map_MAP_IPCACHE,
		Logged: true,
		Show:   ShowIPCache,
		Keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Ipcache, func(e *varvev1.IPCacheRow) string { return e.Prefix + "\t" + e.Peer })
		},
	},
	{
		Name: projections.ClassMap.Command(), Short: projections.ClassMap.Title(), kind: varvev1.Map_MAP_CLASS, Logged: true,
		Show: ShowClasses,
	},
	{
		Name: projections.PolicyMap.Command(), Short: projections.PolicyMap.Title(), kind: varvev1.Map_MAP_POLICY, ByEndpoint: true, Logged: true,
		Show: ShowPolicyMap,
		Keys: func(r *varvev1.DumpResponse) []string {
			return mapStrings(r.Policies, func(p *varvev1.PolicyRow) string {
				return p.Row + "\t" + strings.Join([]string{p.Direction, p.Class, p.Protocol, p.Ports, p.Verdict}, " ")
			})
		},
	},
	{
		Name: projections.FQDNMap.Command(), Short: projections.FQDNMap.Title(), kind: varvev1.Map_MAP_FQDN, ByEndpoint: true, Logged: true,
		Show: ShowFQDNMap,
	},
	{Name: "ct", Short: "Conntrack entries", kind: varvev1.Map_MAP_CT, ByEndpoint: true, Show: showConntrack},
	{Name: "nat", Short: "NAT entries of current flows", kind: varvev1.Map_MAP_NAT, ByEndpoint: true, Show: showNAT},
}, plainMaps()...)

// plainMaps are the maps that need no special table: the agent's answer has the columns.
func plainMaps() (out []*BPFMap) {
	for _, p := range projections.PlainMaps() {
		out = append(out, &BPFMap{
			Name: p.Name(), Short: p.Title(), Logged: true, Show: showTables,
			Keys: func(r *varvev1.DumpResponse) (keys []string) {
				for _, t := range r.Tables {
					keys = append(keys, mapStrings(t.Rows, func(r *varvev1.MapRow) string { return r.Key })...)
				}
				return slices.DeleteFunc(keys, func(k string) bool { return strings.Contains(k, " ") })
			},
		})
	}
	return out
}

func showTables(out *output.Printer, resp *varvev1.DumpResponse) {
	for _, t := range resp.Tables {
		ShowTable(out, t)
	}
	if len(resp.Tables) == 0 {
		fmt.Fprintln(out.Stderr, "the map is empty")
	}
}

// ShowTable prints a map whose rows the agent has formatted.
func ShowTable(out *output.Printer, t *varvev1.MapTable) {
	header := mapStrings(t.Columns, strings.ToUpper)
	g := output.NewGrid(append(header, "REVISION")...).Optional("REVISION")
	for _, r := range t.Rows {
		cells := mapStrings(t.Columns, func(c string) string { return human.OrDash(r.Cells[c]) })
		g.Add(append(cells, human.OrDash(strings.Join(mapStrings(r.Revisions, human.Number[uint64]), " ")))...)
	}
	out.PrintGrid(g, "the map is empty")
}

// LoggedBPFMaps are the names of the maps that `audit diff` and `audit provenance` know.
var LoggedBPFMaps = func() (names []string) {
	for _, m := range BPFMaps {
		if m.Logged {
			names = append(names, m.Name)
		}
	}
	return names
}()

// Request returns the request for the map's rows.
func (m *BPFMap) Request() *varvev1.DumpRequest {
	req := &varvev1.DumpRequest{Map: m.kind}
	if m.kind == varvev1.Map_MAP_UNSPECIFIED {
		req.Name = m.Name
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

// ShowEndpointMap prints the rows of the endpoint map.
func ShowEndpointMap(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("IFINDEX", "ENDPOINT", "ID", "IDENTITY", "IPV4", "IPV6", "MAC", "INGRESS", "EGRESS").
		Optional("MAC", "IPV6", "IFINDEX", "IDENTITY", "ID", "IPV4")
	for _, e := range resp.Endpoints {
		g.Add(human.Number(e.Ifindex), human.OrDash(e.Endpoint), human.Number(e.Id),
			human.Number(e.Identity), human.OrDash(e.Ipv4), human.OrDash(e.Ipv6), human.OrDash(e.Mac),
			tableUse(e.IngressTable, e.IngressEnforced), tableUse(e.EgressTable, e.EgressEnforced))
	}
	out.PrintGrid(g, "no endpoints in the kernel")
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

// ShowIPCache prints the rows of the IP cache.
func ShowIPCache(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("PREFIX", "IDENTITY", "PEER", "IFINDEX", "LABELS").Optional("IFINDEX", "LABELS")
	for _, e := range resp.Ipcache {
		ifindex := "-"
		if e.Ifindex != 0 {
			ifindex = human.Number(e.Ifindex)
		}
		g.Add(e.Prefix, human.Number(e.Identity), human.OrDash(e.Peer), ifindex, human.SecurityLabels(e.Labels))
	}
	out.PrintGrid(g, "no addresses in the kernel")
}

// ShowPolicyMap prints the rows of the policy map.
func ShowPolicyMap(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("TABLE", "DIRECTION", "CLASS", "PROTOCOL", "PORTS", "VERDICT", "ENDPOINTS", "RULES").
		Optional("TABLE", "ENDPOINTS", "RULES")
	for _, p := range resp.Policies {
		g.Add(p.Table, p.Direction, human.OrDash(human.LabelShortener.Replace(p.Class)), p.Protocol, p.Ports, Verdict(out, p.Verdict),
			human.OrDash(strings.Join(p.Endpoints, " ")), human.OrDash(RuleList(p.Rules, p.Revisions)))
	}
	out.PrintGrid(g, "no policy rows in the kernel")
}

func showConntrack(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("PROTOCOL", "SOURCE", "DESTINATION", "STATE", "EXPIRES", "IDENTITY").Optional("IDENTITY", "EXPIRES")
	for _, f := range resp.Flows {
		state := f.State
		if state == "denied" {
			state = out.Colors.Bad.Sprint(state)
		}
		g.Add(f.Protocol, f.Source, f.Destination, state,
			(time.Duration(f.ExpiresSeconds) * time.Second).String(), human.Number(f.SourceIdentity))
	}
	out.PrintGrid(g, "no flows")
}

func showNAT(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("PROTOCOL", "HOOK", "SOURCE", "DESTINATION", "TRANSLATED", "EXPIRES", "ASSURED").Optional("ASSURED", "EXPIRES")
	for _, r := range resp.Nat {
		var changes []string
		if r.TranslatedSource != r.Source {
			changes = append(changes, "from "+r.TranslatedSource)
		}
		if r.TranslatedDestination != r.Destination {
			changes = append(changes, "to "+r.TranslatedDestination)
		}
		expires, assured := "expired", "no"
		if r.ExpiresSeconds > 0 {
			expires = (time.Duration(r.ExpiresSeconds) * time.Second).String()
		}
		if r.Assured {
			assured = "yes"
		}
		g.Add(r.Protocol, r.Hook, r.Source, r.Destination, human.OrDash(strings.Join(changes, " ")), expires, assured)
	}
	out.PrintGrid(g, "no translations")
}

// ShowClasses prints the rows of the class map.
func ShowClasses(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("SCOPE", "PEER", "CLASS")
	for _, c := range resp.Classes {
		g.Add(c.Scope, c.Peer, human.LabelShortener.Replace(c.Class))
	}
	out.PrintGrid(g, "no classes in the kernel")
}

// ShowFQDNMap prints the rows of the FQDN map.
func ShowFQDNMap(out *output.Printer, resp *varvev1.DumpResponse) {
	g := output.NewGrid("ENDPOINT", "ADDRESS", "NAMES", "EXPIRES", "LOOKED UP", "RULES").Optional("LOOKED UP", "RULES", "EXPIRES")
	for _, r := range resp.Names {
		endpoint := r.Endpoint
		if endpoint == "" {
			endpoint = "id " + human.Number(r.Id)
		}
		var names, expires, told []string
		for _, c := range r.Classes {
			name := c.Names
			if name == "" {
				name = "class " + c.Class
			}
			names, told = append(names, name), append(told, human.OrDash(strings.Join(c.Told, " ")))
			expires = append(expires, expiry(out, c.ExpiresUnixNs, resp.At))
		}
		g.Add(endpoint, r.Address, human.OrDash(strings.Join(names, "\n")),
			human.OrDash(strings.Join(expires, "\n")), human.OrDash(strings.Join(told, "\n")),
			human.OrDash(RuleList(r.Rules, r.Revisions)))
	}
	out.PrintGrid(g, "no addresses of DNS names in the kernel")
}

// expiry returns a text for when a row expires: the time left or, for a row of the past, the time of the expiry.
func expiry(out *output.Printer, ns int64, at *varvev1.Moment) string {
	if ns == 0 {
		return StillOpen
	}
	if at != nil {
		return human.UTC(ns)
	}
	if left := time.Unix(0, ns).Sub(out.Now()); left > 0 {
		return "in " + human.Duration(left)
	}
	return out.Colors.Dim.Sprint("expired")
}
