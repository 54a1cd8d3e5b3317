package agent

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/server"
)

func TestNewChecksComeLast(t *testing.T) {
	var got []string
	for _, c := range inOrder([]server.Check{{Name: "new"}, {Name: "voters"}, {Name: "another"}, {Name: "appends"}}) {
		got = append(got, c.Name)
	}
	if strings.Join(got, " ") != "appends voters new another" {
		t.Errorf("got %v", got)
	}
}
