package author

import (
	"cmp"
	"strings"
)

// Keys of the names in the actor of a local user. The node that takes the request adds them, since only it knows its users.
const (
	// UserKey is for the name of uid. Root has none, since uid 0 is root on every machine.
	UserKey = "user"
	// LoginUserKey is for the name of login, the user before sudo.
	LoginUserKey = "login_user"
)

// callerText returns the name of a local user, or of the holder of a certificate. It returns the actor itself if that has no name.
func callerText(actor string) string {
	scheme, list, _ := strings.Cut(actor, ":")
	fields := map[string]string{}
	for field := range strings.SplitSeq(list, ",") {
		key, value, _ := strings.Cut(field, "=")
		fields[key] = cmp.Or(fields[key], value)
	}
	var text string
	switch scheme {
	case "unix":
		text = localUserText(fields)
	case "tls":
		text = holderText(fields)
	}
	switch {
	case text == "":
		return actor
	case fields["via"] != "":
		return text + " via " + fields["via"]
	}
	return text
}

func localUserText(fields map[string]string) string {
	user := userName(fields["uid"], fields[UserKey])
	login := userName(fields["login"], fields[LoginUserKey])
	switch {
	case login != "":
		return login + " (as " + cmp.Or(user, "uid "+fields["uid"]) + ")"
	case user != "" && fields["login"] != "":
		return "uid " + fields["login"] + " (as " + user + ")"
	}
	return user
}

func userName(uid, recorded string) string {
	if uid == "0" {
		return "root"
	}
	return recorded
}

func holderText(fields map[string]string) string {
	if fields["name"] == "" || fields["id"] == "" {
		return ""
	}
	return fields["name"] + " (certificate " + fields["id"] + ")"
}
