package author

import "testing"

func TestTheNameSaysTheKind(t *testing.T) {
	for actor, want := range map[string][2]string{
		User("anna"):          {"user", "kubernetes/user:anna (authenticated)"},
		Manager("helm"):       {"field-manager", "kubernetes:helm (field manager)"},
		Manager("unknown"):    {"field-manager", "kubernetes:unknown (field manager)"},
		Manager(User("anna")): {"field-manager", "kubernetes:kubernetes/user:anna (field manager)"},
		Unknown:               {"unknown", "unknown (in Kubernetes)"},
		Nobody:                {"unknown", "unknown (in Kubernetes)"},
		"tls:name=kubernetes": {"", "tls:name=kubernetes"},
	} {
		if got := [2]string{Kind(actor), Text(actor)}; got != want {
			t.Errorf("%s: %q, want %q", actor, got, want)
		}
	}
}

func TestACallerIsAName(t *testing.T) {
	for actor, want := range map[string]string{
		"unix:uid=0,gid=0,pid=172":                            "root",
		"unix:uid=1000,gid=1000,pid=7,user=anna":              "anna",
		"unix:uid=1000,gid=1000,pid=7,user=anna,via=n1":       "anna via n1",
		"unix:uid=0,gid=0,pid=7,login=1000,login_user=anna":   "anna (as root)",
		"unix:uid=33,gid=33,pid=7,login=1000,login_user=anna": "anna (as uid 33)",
		"unix:uid=0,gid=0,pid=7,login=1000":                   "uid 1000 (as root)",
		"unix:uid=1,gid=1,pid=7":                              "unix:uid=1,gid=1,pid=7", // this machine's name for it may be another user's
		"tls:name=anna,id=k3v7w2ma":                           "anna (certificate k3v7w2ma)",
		"file:/etc/uid=0":                                     "file:/etc/uid=0",
	} {
		if got := Text(actor); got != want {
			t.Errorf("%s: %q, want %q", actor, got, want)
		}
	}
}
