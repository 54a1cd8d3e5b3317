package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	yamlnode "go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/testkit/testpage"
)

func TestReferenceOfValues(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../" + chart + "/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var doc yamlnode.Node
	if err := yamlnode.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}
	testpage.Check(t, "../../docs/reference/helm-values.md", testpage.Header("value", "default", "meaning")+valueRows(t, "", doc.Content[0]))
}

// valueRows returns a row for each value below a mapping, and for each group of values that has a comment.
func valueRows(t *testing.T, prefix string, mapping *yamlnode.Node) string {
	t.Helper()
	var rows strings.Builder
	for pair := range slices.Chunk(mapping.Content, 2) {
		key, value := pair[0], pair[1]
		above := strings.Split(key.HeadComment, "\n\n") // a comment with an empty line after it is a heading
		if strings.HasSuffix(key.HeadComment, "\n") {
			above = append(above, "")
		}
		for _, heading := range above[:len(above)-1] {
			rows.WriteString("| **" + commentText(heading) + "** | | |\n")
		}
		name, meaning := prefix+key.Value, commentText(above[len(above)-1]+"\n"+key.LineComment+"\n"+value.LineComment)
		if value.Kind == yamlnode.MappingNode && value.Style != yamlnode.FlowStyle {
			if meaning != "" {
				rows.WriteString(testpage.Row("`"+name+"`", "", meaning))
			}
			rows.WriteString(valueRows(t, name+".", value))
			continue
		}
		if value.LineComment = ""; value.Kind == yamlnode.SequenceNode {
			value.Style = yamlnode.FlowStyle
		}
		preset, err := yamlnode.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		rows.WriteString(testpage.Row("`"+name+"`", "`"+strings.TrimSpace(string(preset))+"`", meaning))
	}
	return rows.String()
}

func commentText(comment string) string {
	return strings.Join(strings.Fields(strings.ReplaceAll("\n"+comment, "\n#", " ")), " ")
}
