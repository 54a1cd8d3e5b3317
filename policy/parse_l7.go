package policy

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

var (
	l7Schema = schema{
		fields: []string{"dns", "http"},
		unsupported: map[string]refusal{
			"kafka":   {"Kafka requests are not checked", removeRules},
			"l7":      {"requests of other protocols are not checked", removeRules},
			"l7proto": {"requests of other protocols are not checked", removeRules},
		},
	}
	fqdnSchema   = schema{fields: []string{"matchName", "matchPattern"}}
	httpSchema   = schema{fields: []string{"path", "method", "host", "headers", "headerMatches"}}
	headerSchema = schema{fields: []string{"mismatch", "name", "secret", "value"}}
	secretSchema = schema{fields: []string{"namespace", "name"}}
)

const removeRules = "remove rules, which allows whatever the ports allow"

// l7 has the rules of a toPorts entry about the content of connections.
type l7 struct {
	dns  *eventpb.DnsRules  // nil: no DNS rules
	http *eventpb.HttpRules // nil: no HTTP rules
}

// l7Rules reads rules about the content of connections. What Cilium refuses is invalid
// here, too. No rules, or an empty list, means no restriction.
func (w *walker) l7Rules(v *value, path string, section Section, ports []*eventpb.Port) (out l7) {
	if _, ok := w.object(v, path, l7Schema); !ok {
		return out
	}
	kinds := 0
	for _, f := range v.fields {
		p := fieldPath(path, f.key)
		if f.key == "l7proto" || f.val.kind == kindNull || f.val.kind == kindList && len(f.val.items) == 0 {
			continue
		}
		if kinds++; kinds > 1 {
			w.invalid(f.line, path, "rules of two protocols", "write one entry of toPorts for each")
		}
		switch {
		case f.key == "dns" && section == SectionIngress:
			w.invalid(f.line, p, "DNS rules are for egress only", "write them in an egress rule of the endpoints that ask")
		case f.key == "dns" && len(ports) == 0:
			w.invalid(f.line, p, "DNS rules need a port", `name it under ports: port "53", protocol ANY`)
		}
		w.checkL7Ports(f, p, ports)
		switch f.key {
		case "dns":
			out.dns = w.dnsRules(f.val, p)
		case "http":
			out.http = new(eventpb.HttpRules)
			for i, item := range w.list(f.val, p, maxRules) {
				out.http.Rules = append(out.http.Rules, w.httpRule(item, indexPath(p, i)))
			}
		}
	}
	return out
}

// checkL7Ports refuses ports that cannot have rules about the content of connections.
func (w *walker) checkL7Ports(f field, path string, ports []*eventpb.Port) {
	code := stricterIf(f.key == "serverNames")
	for _, port := range ports {
		switch {
		case port.Name == "" && port.First == 0 && port.Last == 65535:
			w.add(ErrInvalid, code, f.line, path, "rules above layer 4 need a port other than 0", "name the port")
			return
		case f.key != "dns" && port.Protocol != uint32(ProtoTCP):
			w.add(ErrInvalid, code, f.line, path, f.key+" rules need protocol TCP", "write protocol: TCP at each port")
			return
		case f.key == "dns" && port.Last > port.First:
			w.invalid(f.line, path, "DNS rules do not work with a range of ports", "write an entry for each port")
			return
		}
	}
}

// dnsRules returns the names that may be asked for, in canonical order.
func (w *walker) dnsRules(v *value, path string) *eventpb.DnsRules {
	var names []FQDNSelector
	for i, item := range w.list(v, path, maxNames) {
		names = append(names, w.fqdns(item, indexPath(path, i), true)...)
	}
	slices.SortFunc(names, FQDNSelector.Compare)
	out := &eventpb.DnsRules{}
	for _, n := range slices.Compact(names) {
		out.Names = append(out.Names, n.PB())
	}
	return out
}

// dnsKey is equal for equal DNS rules; "" if there are none.
func dnsKey(rules *eventpb.DnsRules) string {
	if rules == nil {
		return ""
	}
	var b strings.Builder
	b.WriteString("dns")
	for _, n := range rules.Names {
		b.WriteString(" " + n.MatchName + n.MatchPattern)
	}
	return b.String()
}

// l7Key is equal for equal rules about requests; "" if there are none.
func l7Key(port *eventpb.Port) string {
	l7, err := compileL7(port)
	if l7 == nil || err != nil {
		return ""
	}
	return l7.Text()
}

// fqdnPeer reads an item of toFQDNs.
func (w *walker) fqdnPeer(v *value, path string) *eventpb.Peer {
	names := w.fqdns(v, path, false)
	if len(names) != 1 {
		return nil
	}
	return &eventpb.Peer{Peer: &eventpb.Peer_Fqdn{Fqdn: names[0].PB()}}
}

// fqdns reads a matchName or matchPattern. If the argument both is true, the item may have the two fields together;
// then a name needs to match only one of them.
func (w *walker) fqdns(v *value, path string, both bool) []FQDNSelector {
	o, ok := w.object(v, path, fqdnSchema)
	if !ok {
		return nil
	}
	var out []FQDNSelector
	given := 0
	for _, field := range fqdnSchema.fields {
		text, p := o.get(field)
		if text == nil {
			continue
		}
		given++
		s, ok := w.str(text, p)
		if !ok {
			continue
		}
		name, pattern := s, ""
		if field == "matchPattern" {
			name, pattern = "", s
		}
		selector, err := ParseFQDN(name, pattern)
		switch {
		case s == "":
			w.invalid(text.line, p, "empty", "give a name like api.example.com")
		case err != nil:
			w.invalid(text.line, p, trimErrInvalid(err), "write it like api.example.com, or as a matchPattern like *.example.com")
		case !CheckFQDNSchema(name, pattern):
			w.invalid(text.line, p, fmt.Sprintf("%q has an empty label", s), "write it like api.example.com")
		case w.fitsDNS(selector, text.line, p):
			out = append(out, selector)
		}
	}
	switch {
	case given == 0:
		w.invalid(v.line, path, "names nothing", "give matchName or matchPattern")
	case given > 1 && !both:
		w.invalid(v.line, path, "matchName and matchPattern exclude each other", "write two items")
	case given > 1:
		w.warn(v.line, path, "this allows names that match matchName or matchPattern; they need not match both", "write an entry for each, or keep one of them")
	}
	return out
}

// trimErrInvalid returns the text of err without "invalid: ".
func trimErrInvalid(err error) string {
	return strings.Replace(err.Error(), ErrInvalid.Error()+": ", "", 1)
}

// regexpProblem returns what is wrong with a regular expression.
func regexpProblem(err error) string {
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		return fmt.Sprintf("%s: `%s`", e.Code, e.Expr)
	}
	return err.Error()
}

// httpRule reads an HTTP rule, with the same checks as Cilium.
func (w *walker) httpRule(v *value, path string) *eventpb.HttpRule {
	pb := new(eventpb.HttpRule)
	o, ok := w.object(v, path, httpSchema)
	if !ok {
		return pb
	}
	for _, field := range []struct {
		name string
		to   *string
	}{{"path", &pb.Path}, {"method", &pb.Method}, {"host", &pb.Host}} {
		f, p := o.get(field.name)
		if f == nil {
			continue
		}
		if s, ok := w.str(f, p); ok {
			if _, err := regexp.Compile(s); err != nil {
				w.invalid(f.line, p, regexpProblem(err), "escape characters that have no special meaning here")
			}
			*field.to = s
		}
	}
	if headers, p := o.get("headers"); headers != nil {
		for i, h := range w.list(headers, p, maxValues) {
			if s, ok := w.str(h, indexPath(p, i)); ok {
				// Like Cilium, accept "Name: value" or only a name.
				name, value, given := strings.Cut(s, " ")
				if given {
					name = strings.TrimRight(name, ":")
				}
				pb.Headers = append(pb.Headers, w.header(h, indexPath(p, i), name, value))
			}
		}
	}
	if matches, p := o.get("headerMatches"); matches != nil {
		for i, m := range w.list(matches, p, maxValues) {
			if h := w.headerMatch(m, indexPath(p, i)); h != nil {
				pb.Headers = append(pb.Headers, h)
			}
		}
	}
	return pb
}

// header returns a header field that a rule requires.
func (w *walker) header(v *value, path, name, value string) *eventpb.HttpHeader {
	if !isHeaderName(name) {
		w.stricter(v.line, path, fmt.Sprintf("%q is not a valid name of a header", maskAfterColon(name)), `write it like "X-Team" or "X-Team: blue"`)
	}
	if value = strings.TrimSpace(value); !isHeaderValue(value) {
		w.stricter(v.line, path, "the value has a character that headers cannot have", "remove it")
	}
	return &eventpb.HttpHeader{Name: strings.ToLower(name), Value: value}
}

// maskAfterColon hides the value in "Name:value".
func maskAfterColon(text string) string {
	if name, value, _ := strings.Cut(text, ":"); value != "" {
		return name + ":" + Masked
	}
	return text
}

func (w *walker) headerMatch(v *value, path string) *eventpb.HttpHeader {
	o, ok := w.object(v, path, headerSchema)
	if !ok {
		return nil
	}
	w.requiredString(o, "name")
	text := func(field string) string {
		f, p := o.get(field)
		if f == nil {
			return ""
		}
		s, _ := w.str(f, p)
		return s
	}
	name, value := text("name"), text("value")
	if name == "" {
		return nil // required has reported it
	}
	h := w.header(v, path, name, value)
	secret, sp := o.get("secret")
	if secret != nil {
		h.Secret = w.secret(secret, sp)
	}
	if m, p := o.get("mismatch"); m != nil {
		if s, ok := w.str(m, p); ok {
			switch i := slices.Index(mismatchActions, s); {
			case i < 0:
				w.invalid(m.line, p, fmt.Sprintf("unknown action %q", s), "use LOG, ADD, DELETE or REPLACE")
			case (s == "ADD" || s == "REPLACE") && h.Value == "" && secret == nil:
				w.stricter(m.line, p, s+" needs a value", "give the value for the header")
			default:
				h.Mismatch = eventpb.HttpHeader_Mismatch(i)
			}
		}
	}
	return h
}

// secret returns NAMESPACE/NAME of the secret that has a header's value, or "" if it has reported a problem.
func (w *walker) secret(v *value, path string) string {
	o, ok := w.object(v, path, secretSchema)
	if !ok {
		return ""
	}
	name, namespace := w.requiredString(o, "name"), ""
	if given, p := o.get("namespace"); given != nil {
		namespace, _ = w.str(given, p) // it reports the problem
	}
	namespace = cmp.Or(namespace, w.namespace, DefaultName)
	switch problem := cmp.Or(checkDNSLabel(namespace), checkSubdomain(name)); {
	case name == "":
	case problem != "":
		w.stricter(v.line, path, "no Secret can have this name or namespace: it "+problem, "correct it")
	case w.namespace != "" && namespace != w.namespace: // the rule could send the value to a pod of its author
		w.stricter(v.line, path, "a policy may name only Secrets of its own namespace",
			"copy the Secret to "+w.namespace+", or write a CiliumClusterwideNetworkPolicy")
	default:
		return namespace + "/" + name
	}
	return ""
}

// serverNames reads the names of TLS servers. Like Cilium, it refuses an empty name, and
// names together with rules that need the content of a TLS connection. canMatch is
// false if there are names, but no server can have one of them.
func (w *walker) serverNames(o object, rules *value, ports []*eventpb.Port) (out []string, canMatch bool) {
	names, p := o.get("serverNames")
	if names == nil {
		return nil, true
	}
	for i, n := range w.list(names, p, maxNames) {
		at := indexPath(p, i)
		text, ok := w.str(n, at)
		if !ok {
			continue
		}
		s, err := serverName(text)
		switch {
		case text == "":
			w.invalid(n.line, at, "empty", "remove it")
		case err != nil:
			w.invalid(n.line, at, trimErrInvalid(err), "write it like api.example.com or *.example.com")
		case w.fitsDNS(s, n.line, at):
			out = append(out, s.String())
		}
	}
	if len(names.items) == 0 {
		return nil, true
	}
	w.checkL7Ports(field{key: "serverNames", line: names.line}, p, ports)
	if tls, _ := o.get("terminatingTLS"); tls == nil && rules != nil {
		for _, f := range rules.fields {
			if len(f.val.items) > 0 {
				w.invalid(names.line, p, "server names together with "+f.key+" rules need terminatingTLS", "")
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out), len(out) > 0
}
