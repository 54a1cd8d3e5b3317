package recorded

import (
	"encoding/json"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// LocalRedirect is the kind that sends a frontend's connections to pods on the client's node.
const LocalRedirect = "CiliumLocalRedirectPolicy"

// RedirectStreams begins the streams of the notes about it, after [ForeignSet] or [ForeignDeleted].
const RedirectStreams = "cilium.io/" + LocalRedirect + "/"

// Redirect is such a policy. Cilium's pkg/loadbalancer/redirectpolicy has its meaning.
type Redirect struct {
	ForeignNote `json:"-"`
	Frontend    struct {
		Service struct {
			Name  string         `json:"serviceName"`
			Ports []redirectPort `json:"toPorts"`
		} `json:"serviceMatcher"`
		Address struct {
			IP    netip.Addr     `json:"ip"`
			Ports []redirectPort `json:"toPorts"`
		} `json:"addressMatcher"`
	} `json:"redirectFrontend"`
	Backend struct {
		Selector struct {
			Labels      map[string]string `json:"matchLabels"`
			Expressions []any             `json:"matchExpressions"`
		} `json:"localEndpointSelector"`
		Ports []redirectPort `json:"toPorts"`
	} `json:"redirectBackend"`
}

type redirectPort struct{ Name, Port, Protocol string }

// ParseRedirect reads the text of a note. It returns nil if that lacks a manifest.
func ParseRedirect(n ForeignNote, text string) *Redirect {
	var note struct {
		Manifest struct {
			Spec *Redirect `json:"spec"`
		} `json:"manifest"`
	}
	if json.Unmarshal([]byte(text), &note) != nil || note.Manifest.Spec == nil {
		return nil
	}
	note.Manifest.Spec.ForeignNote = n
	return note.Manifest.Spec
}

// RedirectNotes returns the notes of the policies that exist in a View.
func RedirectNotes(view fsm.View) (all []ForeignNote) {
	for n := range view.NotesBelow(ForeignSet + RedirectStreams) {
		ref, _ := ParseForeign(n.Stream, ForeignSet) // the zero value counts as deleted
		if newest := ForeignAt(view, ref); !newest.Deleted {
			all = append(all, newest)
		}
	}
	return all
}

// Dialled is a port of a Service's cluster IP, or of an address that no Service has.
type Dialled struct {
	Service  fsm.ServiceRef
	Addr     netip.Addr
	PortName string
	Port     uint16
	Protocol uint8
}

// BackendPort returns the port that a connection gets; 0 if it is not redirected.
func (r *Redirect) BackendPort(d Dialled) uint16 {
	protocol, ports := policy.ProtocolName(d.Protocol), r.Frontend.Service.Ports
	if d.Service.Name == "" && d.Addr == r.Frontend.Address.IP {
		ports = r.Frontend.Address.Ports
	} else if d.Service != (fsm.ServiceRef{Namespace: r.Namespace, Name: r.Frontend.Service.Name}) {
		return 0
	}
	i := slices.IndexFunc(ports, func(p redirectPort) bool { return p.Protocol == protocol && p.Port == strconv.Itoa(int(d.Port)) })
	if i >= 0 {
		d.PortName = ports[i].Name
	} else if len(ports) > 0 {
		return 0
	}
	for _, p := range r.Backend.Ports {
		isMeant := len(r.Backend.Ports) == 1 || p.Name == d.PortName
		if number, err := strconv.ParseUint(p.Port, 10, 16); err == nil && isMeant && p.Protocol == protocol {
			return uint16(number)
		}
	}
	return 0
}

// Backends returns the pods that get a client's connections. Without any, it is not known what Cilium does.
func (r *Redirect) Backends(view fsm.View, client *fsm.Endpoint) (pods []*fsm.Endpoint) {
	for e := range view.EndpointsIn(r.Namespace) {
		selected := e.Node == client.Node && len(r.Backend.Selector.Expressions) == 0
		for key, value := range r.Backend.Selector.Labels {
			has, ok := e.Labels[key]
			selected = selected && ok && has == value
		}
		if selected && e.Ref == client.Ref {
			return nil
		}
		if selected {
			pods = append(pods, e)
		}
	}
	return pods
}

// IsRedirectStream reports whether a stream has the notes about such a policy.
func IsRedirectStream(stream string) bool {
	return strings.HasPrefix(stream, "note/"+ForeignSet+RedirectStreams) || strings.HasPrefix(stream, "note/"+ForeignDeleted+RedirectStreams)
}
