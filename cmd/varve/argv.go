package main

import (
	"os"
	"regexp"
	"strings"
	"unsafe"
)

// This file takes secrets out of the command line that every user of the machine can read, as with ps.

const tokenFlag = "--token"

// secret matches the value of the token's flag, and the credentials in a URL.
var secret = regexp.MustCompile(`(?s)^` + tokenFlag + `=(.+)|://([^/,]+)@`)

// Hide overwrites the secrets in the arguments that the kernel shows. os.Args keeps them. Call it before anything else
// reads os.Args.
func Hide() {
	shown := os.Args // the runtime has not copied these strings
	os.Args = make([]string, len(shown))
	for i, arg := range shown {
		os.Args[i] = strings.Clone(arg)
	}
	for i, arg := range os.Args {
		overwrite(unsafe.Slice(unsafe.StringData(shown[i]), len(arg)), i > 0 && os.Args[i-1] == tokenFlag)
	}
}

// overwrite masks all of an argument, or only the secrets in it.
func overwrite(arg []byte, whole bool) {
	if whole {
		mask(arg)
		return
	}
	for _, match := range secret.FindAllSubmatch(arg, -1) {
		mask(match[1])
		mask(match[2])
	}
}

func mask(text []byte) {
	for i := range text {
		text[i] = 'x'
	}
}
