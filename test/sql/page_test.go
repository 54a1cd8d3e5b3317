//go:build apiserver

package sql

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// statements returns the SQL in a section of the page.
func statements(t *testing.T, heading string) (all []string) {
	page, err := os.ReadFile("../../docs/log/sql.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?);\n```").FindAllStringSubmatch(section, -1) {
		all = append(all, strings.Split(block[1], ";\n")...)
	}
	if all == nil {
		t.Fatalf("the page has no SQL under %q", heading)
	}
	return all
}

// exportedTwice returns a folder with the tables of the whole history.
func exportedTwice(t *testing.T) string {
	_, archived := writeHistory(t)
	dir := t.TempDir()
	export(t, 0, "Covers 2 nodes", archived, dir, "--from=5")
	export(t, 0, "Gap on n2", archived, dir, "--force")
	return dir
}

// wantAnswers runs the queries of the page, and two about columns that they do not use. ask returns a line for each row.
func wantAnswers(t *testing.T, ask func(query string) []string) {
	at := func(n int) string { return time.Unix(0, minute(n)).UTC().Format(time.DateTime) }
	want := [][]string{
		{"prod|shop/web|20|" + at(70), "prod|shop/report|1|" + at(20)},
		{"prod|5|test|policy/np/shop/db|shop/report|shop/db|5432|3"},
		{"prod|shop|report|203.0.113.8/32|5432|2", "prod|shop|web|pay.example.com|443|4"},
		{"prod|np/shop/db ingress[0]|21|" + at(70)},
		{"prod|shop/web|shop/db|shop/db|2100|21000|1", "prod|shop/web|pay.example.com|NULL|30|300|0"},
		{"prod|b|a|21000", "prod|a|b|2100"},
		{
			"prod|n1|complete|" + at(0) + "|" + at(120) + "|120",
			"prod|n2|complete|" + at(0) + "|" + at(120) + "|110",
			"prod|n2|missing|" + at(50) + "|" + at(60) + "|10",
		},
		{"3|NULL|abcdef|false", "4|shop|harmless|false"},
		{"9|report|/daily|NULL", "12|NULL|NULL|NULL"},
	}
	queries := append(statements(t, "Queries"),
		"SELECT revision, namespace, name, payload LIKE '%AQEB%' FROM events WHERE revision IN (3, 4) ORDER BY 1", // the token's hash
		"SELECT count, src_pod, http_path, http_status FROM flows WHERE node = 'n1' AND count > 8 ORDER BY 1")
	zeros := regexp.MustCompile(`(\+00|\.000)\b|\.0$`) // engines print times and quotients differently
	var got [][]string
	for _, query := range queries {
		rows := ask(query)
		for i := range rows {
			rows[i] = zeros.ReplaceAllString(rows[i], "")
		}
		got = append(got, rows)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestDuckDB(t *testing.T) {
	t.Parallel()
	dir := exportedTwice(t)
	ask := func(query string) []string {
		script := slices.Concat([]string{"SET autoinstall_known_extensions = false"}, statements(t, "Open them in DuckDB"), []string{query})
		cmd := exec.CommandContext(t.Context(), "duckdb", "-no-init", "-list", "-noheader", "-c", strings.Join(script, ";\n"))
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", query, err, out)
		}
		return strings.Split(strings.TrimSpace(string(out)), "\n")
	}
	wantAnswers(t, ask)

	types := strings.NewReplacer("array(varchar)", "varchar[]", "timestamp", "timestamp with time zone")
	for _, create := range statements(t, "Schema") {
		var want []string
		for _, column := range regexp.MustCompile(`(?m)^  (\w+) +([\w()]+)`).FindAllStringSubmatch(create, -1) {
			want = append(want, column[1]+"|"+types.Replace(column[2]))
		}
		table := strings.Fields(create)[2]
		if diff := cmp.Diff(want, ask("SELECT column_name, lower(column_type) FROM (DESCRIBE "+table+")")); diff != "" {
			t.Errorf("the page and the files have other columns in %s:\n%s", table, diff)
		}
	}
}
