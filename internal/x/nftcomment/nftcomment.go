// Package nftcomment reads the comment of an nftables rule.
package nftcomment

import "strings"

// Of returns the comment in the user data of a rule, or "". The command nft writes entries of a type, a length and a
// value. The kernel does not check that form, and the package userdata of google/nftables panics on other data.
func Of(data []byte) string {
	const head, typeComment = 2, 0
	for len(data) >= head {
		end := head + int(data[1])
		if end > len(data) {
			break
		}
		if data[0] == typeComment {
			return strings.TrimSuffix(string(data[head:end]), "\x00")
		}
		data = data[end:]
	}
	return ""
}
