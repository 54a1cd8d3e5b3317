package finding

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log"
)

// Clock writes a time, given in nanoseconds since 1970.
type Clock func(ns int64) string

// UTC is the Clock of the API. With its milliseconds, the time of an event names that event.
func UTC(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02T15:04:05.000Z") }

// Text returns the sentences of some findings, with times in UTC.
func Text(all ...Finding) string { return Clock(UTC).join(all, " ") }

// Printable replaces control characters by spaces, so that users' text cannot move the cursor.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}

// sentence is fmt.Sprintf, but returns "" if an argument is the empty string. A team's filter clears the fields that the team
// may not see, and half a sentence would mislead.
func sentence(format string, args ...any) string {
	if slices.Contains(args, any("")) {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

// clause is a part of a sentence that may be empty.
type clause string

func maybe(format string, args ...any) clause { return clause(sentence(format, args...)) }

// time returns "" for 0.
func (c Clock) time(ns int64) string {
	if ns == 0 {
		return ""
	}
	return c(ns)
}

func (c Clock) join(all []Finding, separator string) string {
	var texts []string
	for _, f := range all {
		if text := f.say(c).text; text != "" {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, separator)
}

// then returns the sentences that follow another one.
func (c Clock) then(all []Finding) clause { return maybe(" %s", c.join(all, " ")) }

// number returns "" for 0.
func number(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

// count returns a number with its noun; "" for 0.
func count(n uint64, noun string) string {
	if n == 0 {
		return ""
	}
	return phrase.Count(int(n), noun)
}

// share returns a part of a total in words. The counts behind it are those of whole blocks of the flow record, so it is rounded.
func share(part, total uint64) string {
	if total == 0 {
		return ""
	}
	percent := (part*200 + total) / (2 * total)
	switch {
	case percent < 1:
		return "less than 1%"
	case percent >= 45 && percent <= 55:
		return "about half"
	}
	return fmt.Sprintf("about %d%%", min(percent, 99))
}

// maxListed limits the items of a list in a sentence.
const maxListed = 5

func list(items []string) string { return listWith(items, ", ") }

func listWith(items []string, separator string) string {
	text := strings.Join(items[:min(len(items), maxListed)], separator)
	if more := len(items) - maxListed; more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

// item returns "" if a list is too short.
func item[T any](items []T, i int) string {
	if i >= len(items) {
		return ""
	}
	return fmt.Sprint(items[i])
}

// revisions returns "revision 5", "revisions 5, 7 and 9" or "revisions 5 to 9".
func revisions(all ...log.Revision) string {
	last := len(all) - 1
	switch {
	case last < 0:
		return ""
	case last == 0:
		return fmt.Sprint("revision ", all[0])
	case last > 1 && all[last]-all[0] == log.Revision(last):
		return fmt.Sprintf("revisions %d to %d", all[0], all[last])
	}
	var first []string
	for i := range last {
		first = append(first, item(all, i))
	}
	return fmt.Sprintf("revisions %s and %d", strings.Join(first, ", "), all[last])
}

// policyName returns "shop/db" for "np/shop/db".
func policyName(ref string) string {
	_, name, _ := strings.Cut(ref, "/")
	return name
}

// hostPort returns a destination as in a URL: "shop/db:5432", "[fd00::1]:53/udp".
func hostPort(host, port string) string {
	switch {
	case host == "":
		return ""
	case strings.Count(host, ":") > 1:
		host = "[" + host + "]"
	}
	return host + ":" + strings.TrimSuffix(port, "/tcp")
}
