package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

func (a *app) policySuggest() *cobra.Command {
	req := &varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{Verdicts: []string{"FORWARDED", "AUDIT"}}}
	cmd := &cobra.Command{
		Use:   "suggest",
		Short: "Write policies that allow only the recorded connections",
		Long: `
Write policies that allow the flows which this node has recorded, and nothing else.
There is one policy for each set of labels. Flows that only audit mode let pass are
allowed, too. Read the policies before you apply them, and test them with "varve audit
replay" on other days. With --log and a state directory no agent is needed.`,
		Example: `
  varve policy suggest --since 24h -n shop > seen.yaml
  varve audit replay seen.yaml --since 7d
  varve policy apply -f seen.yaml`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			namespace, _ := cmd.Flags().GetString("namespace")
			if namespace != "" {
				req.Filter.Pods = []string{namespace + "/"}
			}
			req.Since, req.Until = past.WithZone(req.Since, a.zone), past.WithZone(req.Until, a.zone)
			ids, err := c.Identities.List(cmd.Context(), connect.NewRequest(&varvev1.ListIdentitiesRequest{}))
			if err != nil {
				return err
			}
			workloads := map[uint32]*suggest.Workload{}
			var known []suggest.Workload
			for _, id := range ids.Msg.Identities {
				w := workloadOf(id.Labels)
				workloads[id.Id] = &w
				known = append(known, w)
			}
			// Flows that were recorded before a container was adopted have only its address. So the addresses
			// of all endpoints are needed.
			endpoints, err := c.Endpoints.List(cmd.Context(), connect.NewRequest(&varvev1.ListEndpointsRequest{}))
			if err != nil {
				return err
			}
			adopted := map[string]*suggest.Workload{}
			for _, e := range endpoints.Msg.Endpoints {
				for _, a := range []string{e.Ipv4, e.Ipv6} {
					if e.Adopted && a != "" {
						adopted[a] = workloads[e.Identity]
					}
				}
			}
			stream, err := c.Flows.Observe(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return err
			}
			defer func() { _ = stream.Close() }()
			var flows []suggest.Flow
			for stream.Receive() {
				if g := stream.Msg().GetGap(); g != nil {
					fmt.Fprintln(a.stderr, a.gapLine(g))
					continue
				}
				f := stream.Msg().GetFlow()
				flows = append(flows, suggest.Flow{
					From: partyOf(f.Source, workloads, adopted), To: partyOf(f.Destination, workloads, adopted), Protocol: strings.ToUpper(f.Protocol), Port: f.Port,
				})
			}
			if err := stream.Err(); err != nil {
				return err
			}
			all := suggest.Policies(flows, known)
			if namespace != "" {
				all = ofNamespace(all, namespace)
			}
			return a.printPolicies(all)
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&req.Since, "since", "", "only flows seen since this time, or for how long, such as 24h (default the whole record)")
	flags.StringVar(&req.Until, "until", "", "only flows seen until this time")
	return a.withNamespace(a.withOutput(cmd), "")
}

func ofNamespace(all []suggest.Policy, namespace string) (out []suggest.Policy) {
	for _, p := range all {
		if p.Metadata.Namespace == namespace {
			out = append(out, p)
		}
	}
	return out
}

// workloadOf returns a workload's own labels, without the derived ones of its identity.
func workloadOf(labels []string) suggest.Workload {
	w := suggest.Workload{Labels: map[string]string{}}
	for _, text := range labels {
		l, err := policy.ParseLabel(text)
		switch {
		case err != nil || l.Source != policy.SourceK8s:
		case l.Key == policy.KeyNamespace:
			w.Namespace = l.Value
		case !strings.HasPrefix(l.Key, "io.cilium.k8s."):
			w.Labels[l.Key] = l.Value
		}
	}
	return w
}

// partyOf returns one end of a flow in the form that policies need.
func partyOf(p *varvev1.FlowParty, workloads map[uint32]*suggest.Workload, adopted map[string]*suggest.Workload) suggest.Party {
	if w := cmp.Or(workloads[p.GetIdentity()], adopted[p.GetAddress()]); w != nil {
		return suggest.Party{Workload: w}
	}
	for _, l := range policy.ReservedLabels(p.GetIdentity()) {
		if e := policy.Entity(l.Key); l.Source == policy.SourceReserved && e.Valid() && !strings.HasPrefix(l.Key, "world") {
			return suggest.Party{Entity: l.Key}
		}
	}
	addr, err := netip.ParseAddr(p.GetAddress())
	if err != nil {
		return suggest.Party{Entity: "all"}
	}
	return suggest.Party{CIDR: netip.PrefixFrom(addr, addr.BitLen()).String()}
}

// printPolicies prints the policies as manifests.
func (a *app) printPolicies(all []suggest.Policy) error {
	var text bytes.Buffer
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	for _, p := range all {
		if err := enc.Encode(p); err != nil {
			return err
		}
	}
	if a.output != formatJSON {
		_, err := a.stdout.Write(text.Bytes())
		return err
	}
	list := map[string]any{"apiVersion": "v1", "kind": "List", "items": []any{}}
	for dec := yaml.NewDecoder(&text); ; {
		var item any
		if err := dec.Decode(&item); err != nil {
			break // no more documents
		}
		list["items"] = append(list["items"].([]any), item)
	}
	out, err := json.MarshalIndent(list, "", "  ")
	if err == nil {
		_, err = fmt.Fprintln(a.stdout, string(out))
	}
	return err
}
