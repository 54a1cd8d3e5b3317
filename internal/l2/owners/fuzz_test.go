package owners

import (
	"strings"
	"testing"
)

// A restart of the process's unit is found among any other jobs. A job of another type changes nothing.
func FuzzRestartJob(f *testing.F) {
	f.Add("0::/init.scope", "812 varve.service stop running\n813 etcd.service restart waiting")
	f.Add("4:memory:/\n1:name=systemd:/system.slice/varve.service", "  90 varve.service   restart running")
	f.Fuzz(func(t *testing.T, cgroups, jobs string) {
		cgroups += "\n0::/system.slice/varve.service\n"
		found := hasRestartJob(cgroups, jobs)
		if found && !strings.Contains(jobs, "restart") {
			t.Error("found a restart that is not listed")
		}
		if !hasRestartJob(cgroups, jobs+"\n  7 varve.service   restart running\n"+jobs) {
			t.Error("missed the restart")
		}
		if hasRestartJob(cgroups, jobs+"\n7 varve.service stop running\n") != found {
			t.Error("a stop changed the answer")
		}
	})
}
