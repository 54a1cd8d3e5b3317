package testpage

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// description matches a [prometheus.Desc] as text. Its fields are not exported.
var description = regexp.MustCompile(
	`^Desc\{fqName: "(\w+)", help: ("(?:[^"\\]|\\.)+"), (?:unit: "\w*", )?constLabels: \{\}, variableLabels: \{(.*)\}\}$`,
)

// Metrics returns the name, the labels and the help of each registered metric, also of those without a series.
func Metrics(t testing.TB, r *prometheus.Registry) (rows [][]string) {
	t.Helper()
	all := make(chan *prometheus.Desc)
	go func() {
		r.Describe(all)
		close(all)
	}()
	for d := range all {
		if m := description.FindStringSubmatch(d.String()); m == nil {
			t.Errorf("cannot read %s", d)
		} else {
			help, _ := strconv.Unquote(m[2]) // the library has quoted it
			rows = append(rows, []string{"`" + m[1] + "`", strings.ReplaceAll(m[3], ",", ", "), help})
		}
	}
	slices.SortFunc(rows, slices.Compare)
	return rows
}
