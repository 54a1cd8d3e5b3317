//go:build !linux

package cli

import "context"

var thisMachine = withoutLinux

func runAsPlugin(context.Context) (code int, ok bool) { return 0, false }
