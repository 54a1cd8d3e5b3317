package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// commandsThatPrintData write nothing for people to standard output: only a file, a manifest, a path or a value to copy.
var commandsThatPrintData = []string{
	"bugtool", "clustermesh describe", "cni", "kubernetes relay", "log export", "log head", "man",
	"monitoring manifests", "policy suggest", "snapshot save", "ui link",
}

func printsData(command string) bool { return slices.Contains(commandsThatPrintData, command) }

// wordsAfterProgram returns the words that may follow "varve" in a command that a text shows.
func wordsAfterProgram(root *cobra.Command) []string {
	words := []string{"help", "completion", "--help", "--log"}
	for _, cmd := range root.Commands() {
		words = append(words, cmd.Name())
	}
	return words
}
