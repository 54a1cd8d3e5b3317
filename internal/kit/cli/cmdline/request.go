package cmdline

import (
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// HTTPMethods are the methods that a shell offers for --method.
var HTTPMethods = []string{"GET", "POST", "PUT", "DELETE", "HEAD", "PATCH", "OPTIONS"}

// AddRequestFlags adds the flags for a question about an HTTP request or a TLS connection.
func AddRequestFlags(cmd *cobra.Command, about *varvev1.RequestQuestion) {
	flags := cmd.Flags()
	flags.StringVar(&about.Method, "method", "", "method of an HTTP request (default GET)")
	flags.StringVar(&about.Path, "path", "", "path of an HTTP request, with its query (default /)")
	flags.StringVar(&about.Host, "host", "", "Host header of an HTTP request")
	flags.StringArrayVar(&about.Headers, "header", nil, `header of an HTTP request, such as "X-Team: blue"; repeatable`)
	flags.StringVar(&about.ServerName, "server-name", "", "ask about a TLS connection to this server name (SNI)")
	flags.StringVar(&about.DnsName, "dns-name", "", "ask about a DNS query for this name; --to is the DNS server")
	for _, name := range []string{"method", "path", "host", "header", "server-name", "dns-name"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
	}
}

// RequestFromFlags returns the request that the flags describe; nil if the question is only about a connection.
func RequestFromFlags(about *varvev1.RequestQuestion) *varvev1.RequestQuestion {
	if about.Method+about.Path+about.Host+about.ServerName+about.DnsName == "" && len(about.Headers) == 0 {
		return nil
	}
	return about
}
