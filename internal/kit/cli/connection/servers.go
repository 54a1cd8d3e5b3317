package connection

import (
	"fmt"

	"github.com/spf13/pflag"
)

// serverList is the value of --server. A repeated flag adds to the list, and an empty one clears it.
type serverList string

var _ pflag.Value = (*serverList)(nil)

func (l *serverList) String() string { return string(*l) }
func (l *serverList) Type() string   { return "string" }

func (l *serverList) Set(value string) error {
	if *l != "" && value != "" {
		value = string(*l) + "," + value
	}
	*l = serverList(value)
	return nil
}

// reportServer tells the user which of several servers are skipped, and which one answers if that matters.
func (c *Connection) reportServer(server string, skipped []error) {
	for _, cause := range skipped {
		c.out.Warn("server " + cause.Error())
	}
	if len(skipped) > 0 || c.OneNode {
		fmt.Fprintf(c.out.Stderr, "varve: using server %s\n", server)
	}
}
