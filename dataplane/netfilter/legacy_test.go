package netfilter

import (
	"strings"
	"testing"
)

// The agent changes iptables-legacy without its command, and leaves all other rules, jumps and counters as they were.
func TestLegacyWithoutCommand(t *testing.T) {
	for _, command := range []string{"iptables-legacy", "ip6tables-legacy"} {
		t.Run(command, func(t *testing.T) {
			s := newSpace(t)
			s.run(command + `-restore --counters <<END
*filter
:FORWARD ACCEPT [0:0]
:OUTPUT DROP [0:0]
:A - [0:0]
:B - [0:0]
[2:200] -A INPUT -i eth7 -j B
[3:300] -A FORWARD -i eth7 -j A
[4:400] -A FORWARD -p tcp -m tcp --dport 25 -j REJECT
[5:500] -A FORWARD -o eth7
[6:600] -A FORWARD -m comment --comment "the rest" -j REJECT
[7:700] -A OUTPUT -o eth7 -g A
[8:800] -A A -j B
[9:900] -A B -p udp
-A B -j ACCEPT
COMMIT
END`)
			list := command + "-save --counters | grep -v '^#'"
			before := s.run(list)
			withoutCommands := func(name string, fn func()) {
				t.Run(name, func(t *testing.T) {
					t.Setenv("PATH", t.TempDir())
					fn()
				})
			}
			withoutCommands("add", func() { s.ensures("table inet varve", command+" chain FORWARD") })
			want := strings.Replace(before, "[6:600]", strings.ReplaceAll(openingsText(), "-A FORWARD", "[0:0] -A FORWARD")+"[6:600]", 1)
			if got := s.run(list); got != want {
				t.Errorf("now\n%s\nwant\n%s", got, want)
			}

			// A release has added its rules with the command.
			s.run(command + " -D FORWARD 4; " + command + " -I FORWARD 4 -o vv+ -m comment --comment '" + comment + "' -j ACCEPT")
			s.ensures()
			withoutCommands("remove", func() {
				if err := s.Remove(config); err != nil {
					t.Error(err)
				}
			})
			if got := s.run(list); got != before {
				t.Errorf("left\n%s\nwant\n%s", got, before)
			}
		})
	}
}
