package access

import (
	"fmt"
	"os/user"
	"regexp"
	"strings"

	"github.com/varve-net/varve/log/author"
)

// plainName matches the names that cannot be taken for other parts of an actor.
var plainName = regexp.MustCompile(`^[\pL\pN_.@$-]{1,64}$`)

// userNames returns the end of a local user's actor, such as ",login_user=anna". It has the names that this machine knows.
// login is the result of system.Login.
func userNames(uid uint32, login string) string {
	return nameField(author.UserKey, fmt.Sprint(uid)) + nameField(author.LoginUserKey, strings.TrimPrefix(login, ",login="))
}

func nameField(key, uid string) string {
	if uid == "" || uid == "0" {
		return ""
	}
	u, err := user.LookupId(uid)
	if err != nil || !plainName.MatchString(u.Username) { // the actor still has the number
		return ""
	}
	return "," + key + "=" + u.Username
}
