//go:build apiserver

package main

import (
	"os"
	"strings"
	"testing"
)

// An admin's `kubectl varve ui` reaches the agent by exec, and shows all namespaces. When the agent restarts, the same
// page continues.
func TestKubectlUIOfAnAdmin(t *testing.T) {
	t.Parallel()
	k := openKubeCluster(t)
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": k.inTerminal(k.admin, "varve", "ui", "--listen", "127.0.0.1:0").link()}, nil)
	b.showsHealthyMap(3)
	b.lacks("You see only")

	// The admin sees each text that a team must not see.
	b.run(`location.hash = "party=pay/api&flows"`)
	b.hasRows("pay/api-0")
	b.sees("pay/job")
	b.sees("app=" + marker + "-api")
	b.run(`location.hash = ""`)
	b.showsHealthyMap(3)
	b.wantNoPageErrors()

	k.nodes["n1"].Agent.Kill()
	b.showsStaleData()
	k.Restart(k.nodes["n1"])
	b.showsMapAfterKill(3)
}

// A team's `kubectl varve ui` logs in, and shows only the team's namespace, until the RoleBinding is deleted.
func TestKubectlUIOfATeamLosesItsRoleBinding(t *testing.T) {
	t.Parallel()
	k := openKubeCluster(t)
	plugin := k.inTerminal(k.teamMember(), "varve", "ui", "--listen", "127.0.0.1:0")
	b := openBrowser(t, 1440, 900)
	b.showsOnlyShop(plugin.link())

	k.kubectl("-n", "shop", "delete", "rolebinding", "dev")
	b.showsEndedLogin()
	plugin.prints("the login was not renewed: .* may see no namespace")
}

// If the API server refuses a user's token, the plugin cannot renew the login, so the login expires.
func TestKubectlUIOfATeamLosesItsToken(t *testing.T) {
	t.Parallel()
	k := openKubeCluster(t)
	plugin := k.inTerminal(k.teamMember(), "varve", "ui", "--listen", "127.0.0.1:0")
	b := openBrowser(t, 1440, 900)
	b.showsOnlyShop(plugin.link())

	k.kubectl("-n", "shop", "delete", "serviceaccount", "dev")
	b.showsEndedLogin()
	plugin.prints("the login was not renewed: .*Unauthorized") //nolint:misspell // the word of the API server
}

// A team reaches the web UI of the login's pod with the port-forward that `kubectl varve ui link` prints, until it
// presses Ctrl-C there.
func TestForwardedUIOfATeamEndsWithCtrlC(t *testing.T) {
	t.Parallel()
	k := openKubeCluster(t)
	user := k.teamMember()
	plugin := k.inTerminal(user, "varve", "ui", "link", "--service")
	forward := strings.Fields(plugin.prints(`kubectl .* port-forward .*\n`))
	k.inTerminal(user, forward[1:]...).prints("Forwarding from 127.0.0.1:12000")
	b := openBrowser(t, 1440, 900)
	b.showsOnlyShop(plugin.link())

	k.Must(plugin.cmd.Process.Signal(os.Interrupt))
	b.showsEndedLogin()
}

// showsOnlyShop opens the link of shop's team. The map, the flows and the panels may have the foreign peer's workload,
// but no foreign pod and no foreign label.
func (b *browser) showsOnlyShop(link string) {
	b.t.Helper()
	foreign := []string{marker, "pay/api-0", "pay/job"}
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.sees("You see only shop")
	b.hasChosen("shop")
	b.showsHealthyMap(2)
	b.waits(`document.querySelector("#namespace").length === 1`, "to offer only shop")
	b.lacks(foreign...)

	b.run(`location.hash = "party=pay/api&flows"`)
	b.sees("It belongs to another namespace")
	b.hasRows("shop/web", "pay/api")
	b.lacks(foreign...)

	b.run(`location.hash = "party=shop/db&flows"`)
	b.sees("app=db")
	b.hasRows("shop/web", "shop/db")
	b.lacks(foreign...)
	b.wantNoPageErrors()
}
