package cli

import (
	"fmt"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// learnedText describes an address that an endpoint got in a DNS answer, and whether the endpoint may connect
// to it.
func (a *app) learnedText(f *varvev1.LearnedAddress) string {
	standing := f.Standing
	switch standing {
	case "admits", "allowed":
		standing = a.colors.good.Sprint(standing)
	case "denied":
		standing = a.colors.bad.Sprint(standing)
	default:
		standing = a.colors.dim.Sprint(standing)
	}
	text := fmt.Sprintf("%s, for %s%s: %s", f.Address, strings.TrimSuffix(f.Name, "."), strings.Replace(a.until(f.ExpiresUnixNs), " ", ", ", 1), standing)
	if len(f.Chain) > 0 {
		text += ", by way of " + strings.Join(f.Chain, " ")
	}
	if f.Revision == 0 {
		return text + " (not in the log yet)"
	}
	return fmt.Sprintf("%s (revision %d)", text, f.Revision)
}

func (a *app) formatUTC(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }

// until returns a text for how long an address stays open, or "" if the log does not have the end yet.
func (a *app) until(ns int64) string {
	if ns == 0 {
		return ""
	}
	return " until " + a.formatUTC(ns)
}

// showLearned prints the DNS answers because of which a client may connect to an address that no other rule
// allows.
func (a *app) showLearned(subject string, byName bool, learned []*varvev1.LearnedAddress) {
	switch {
	case !byName:
	case len(learned) == 0:
		fmt.Fprintf(a.stdout, "\nOnly a rule for names could allow it, but %s got this address in no DNS answer.\n", subject)
	default:
		fmt.Fprintf(a.stdout, "\nOnly a rule for names allows it. DNS answers that %s got:\n", subject)
		for _, f := range learned {
			fmt.Fprintf(a.stdout, "  %s\n", a.learnedText(f))
		}
	}
}

// learnedLine returns the DNS names behind a verdict, for the end of a line of `varve monitor`.
func (a *app) learnedLine(e *varvev1.DatapathEvent) string {
	if !e.ByName {
		return ""
	}
	var names []string
	for _, f := range e.Facts {
		name := strings.TrimSuffix(f.Name, ".")
		if f.Standing != "admits" {
			name += " (" + f.Standing + ")"
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		return a.colors.dim.Sprint(" in no DNS answer")
	}
	return a.colors.dim.Sprint(" known as ") + strings.Join(names, ", ")
}
