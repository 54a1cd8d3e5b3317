//go:build !linux

package cli

var thisMachine = withoutLinux
