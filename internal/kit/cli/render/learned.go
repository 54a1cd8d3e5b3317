package render

import (
	"fmt"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// LearnedText describes an address that an endpoint got in a DNS answer, and whether the endpoint may connect
// to it.
func LearnedText(out *output.Printer, f *varvev1.LearnedAddress) string {
	standing := f.Standing
	switch standing {
	case "admits", "allowed":
		standing = out.Colors.Good.Sprint(standing)
	case "denied":
		standing = out.Colors.Bad.Sprint(standing)
	default:
		standing = out.Colors.Dim.Sprint(standing)
	}
	text := fmt.Sprintf("%s, for %s%s: %s",
		f.Address, strings.TrimSuffix(f.Name, "."), strings.Replace(human.Until(f.ExpiresUnixNs), " ", ", ", 1), standing)
	if len(f.Chain) > 0 {
		text += ", by way of " + strings.Join(f.Chain, " ")
	}
	if f.Revision == 0 {
		return text + " (not in the log yet)"
	}
	return fmt.Sprintf("%s (revision %d)", text, f.Revision)
}

// ShowLearned prints the DNS answers because of which a client may connect to an address that no other rule
// allows.
func ShowLearned(out *output.Printer, subject string, byName bool, learned []*varvev1.LearnedAddress) {
	switch {
	case !byName:
	case len(learned) == 0:
		fmt.Fprintf(out.Stdout, "\nOnly a rule for names could allow it, but %s got this address in no DNS answer.\n", subject)
	default:
		fmt.Fprintf(out.Stdout, "\nOnly a rule for names allows it. DNS answers that %s got:\n", subject)
		for _, f := range learned {
			fmt.Fprintf(out.Stdout, "  %s\n", LearnedText(out, f))
		}
	}
}

// LearnedLine returns the DNS names behind a verdict, for the end of a line of `varve monitor`.
func LearnedLine(out *output.Printer, e *varvev1.DatapathEvent) string {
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
		return out.Colors.Dim.Sprint(" in no DNS answer")
	}
	return out.Colors.Dim.Sprint(" known as ") + strings.Join(names, ", ")
}
