package drill

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The columns of the manual's table.
const (
	anObject    = "an object is lost"
	oneVoter    = "one voter is lost"
	mostVoters  = "most voters are lost"
	allMachines = "all machines are lost"
)

// The rows that need their own handling.
const (
	withKeys = "backup with keys"
	snapshot = "snapshot"
	follower = "follower's copy"
	archive  = "archive"
)

// manual is what docs/reference/restore.md says. A command is a line with placeholders in capitals.
type manual struct {
	cells []cell
	// makes has the command that makes each kind of copy, and stateDir those that make a state directory from it.
	makes    map[string]string
	stateDir map[string][]string
	// procedures has the commands of each procedure, by its letter.
	procedures map[string][]string
	// afterwards has the commands that find and delete the endpoints of a lost machine.
	afterwards []string
}

// cell is a procedure that the table names for a copy and a loss.
type cell struct {
	copy, loss, procedure string
	// token and newCA say that the table announces these.
	token, newCA bool
}

func (c cell) String() string { return c.copy + ", " + c.loss + ": " + c.procedure }

var (
	commandPattern   = regexp.MustCompile("`((?:varve|cp) [^`]+)`")
	letterPattern    = regexp.MustCompile(`\*\*([A-Z])\*\*`)
	procedurePattern = regexp.MustCompile(`^\*\*([A-Z])\. `)
)

func find(pattern *regexp.Regexp, text string) (all []string) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

func readManual(t *testing.T) manual {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/restore.md")
	if err != nil {
		t.Fatal(err)
	}
	m := manual{makes: map[string]string{}, stateDir: map[string][]string{}, procedures: map[string][]string{}}
	for paragraph := range strings.SplitSeq(strings.TrimSpace(string(page)), "\n\n") {
		var rows [][]string
		for line := range strings.SplitSeq(paragraph, "\n") {
			rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
		}
		switch letter := find(procedurePattern, paragraph); {
		case letter != nil:
			m.procedures[letter[0]] = find(commandPattern, paragraph)
		case strings.HasPrefix(paragraph, "After **"):
			m.afterwards = find(commandPattern, paragraph)
		case rows[0][0] == "copy":
			if losses := rows[0][2:]; !slices.Equal(losses, []string{anObject, oneVoter, mostVoters, allMachines}) {
				t.Fatalf("the drill does not know the losses %q", losses)
			}
			for _, row := range rows[2:] {
				m.addCopy(rows[0], row)
			}
		case rows[0][0] == "from":
			for _, row := range rows[2:] {
				for kind := range strings.SplitSeq(row[0], ", ") {
					m.stateDir[kind] = find(commandPattern, row[1])
				}
			}
		}
	}
	if len(m.cells) == 0 || len(m.afterwards) != 2 {
		t.Fatal("the manual lacks the table of copies, or the commands for lost endpoints")
	}
	return m
}

func (m *manual) addCopy(header, row []string) {
	if commands := find(commandPattern, row[1]); commands != nil {
		m.makes[row[0]] = commands[0]
	}
	for i := 2; i < len(row); i++ {
		for _, letter := range find(letterPattern, row[i]) {
			m.cells = append(m.cells, cell{
				copy: row[0], loss: header[i], procedure: letter,
				token: strings.Contains(row[i], "a token"), newCA: letter == "F" && strings.Contains(row[i], "a new CA"),
			})
		}
	}
}
