package access

import (
	"os/user"
	"testing"
)

func TestAnActorGetsTheNamesThatTheMachineKnows(t *testing.T) {
	known, err := user.LookupId("1")
	if err != nil {
		t.Skipf("this machine has no user 1: %v", err)
	}
	const unknown = 3999999999
	for _, c := range []struct {
		uid         uint32
		login, want string
	}{
		{0, "", ""},
		{1, "", ",user=" + known.Username},
		{0, ",login=1", ",login_user=" + known.Username},
		{unknown, ",login=3999999998", ""},
	} {
		if got := userNames(c.uid, c.login); got != c.want {
			t.Errorf("uid %d%s: %q, want %q", c.uid, c.login, got, c.want)
		}
	}
}
