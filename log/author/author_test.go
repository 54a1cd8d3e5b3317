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
