package main

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// holdDryRuns keeps the page from learning of a conflict before it applies a policy.
const holdDryRuns = `window.fetch = ((real, held) => async (url, request) => {
	if (String(request.body).includes('"dryRun":true')) await held.promise;
	return real(url, request).finally(() => url.endsWith("/Apply") && held.resolve());
})(window.fetch, Promise.withResolvers())`

// wantAdmitted checks which app the policy of shop/db names.
func (w *liveCluster) wantAdmitted(app string) {
	w.Helper()
	if got := w.Varve(w.nodes["n1"], "policy", "get", "shop/db"); !strings.Contains(got, "app: "+app) {
		w.Errorf("the policy does not admit %s:\n%s", app, got)
	}
}

// The page must not overwrite a change that its user has not seen.
func TestApplyShowsAConflict(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.clicks(".spot", "db")
	b.clicks("summary", "cnp/shop/db")
	b.clicks("button", "Try an edit")
	b.waits(`!!document.querySelector("textarea")`, "to have an editor")
	b.edits(fmt.Sprintf(onlyFrom, "mine"))
	b.clicks("button", "Apply …")
	b.run(holdDryRuns)
	w.admit("bob", "theirs")
	b.clicks("button", "Apply now")
	b.showsIn("#conflict", "cnp/shop/db has changed", "bob changed it")
	b.showsIn("#conflict .add", "app: theirs")
	b.showsIn("#conflict .del", "app: web")
	b.photographs("conflict")
	b.isAccessible("conflict")
	w.wantAdmitted("theirs")
	b.edits("")
	b.sees("Begin with an example")
	b.edits(fmt.Sprintf(onlyFrom, "mine"))

	b.clicks("button", "Replace it with my text")
	b.clicks("button", "Apply now: change shop/db")
	b.sees("In force since revision")
	w.wantAdmitted("mine")

	// A deletion is a change too.
	b.edits(fmt.Sprintf(onlyFrom, "again"))
	b.sees("Apply …")
	w.Varve(w.nodes["n1"], "policy", "delete", "shop/db")
	b.showsIn("#conflict", "It was deleted")
}

// The confirmation knows the connections that were made after the last edit.
func TestApplyTestsAgain(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.sees("Changed policies")
	b.allPanelsAre("current", 4)
	b.clicks("button", "What if")
	b.waits(`!!document.querySelector("textarea")`, "to have an editor")
	b.edits(fmt.Sprintf(onlyFrom, "nobody"))
	b.sees("Nothing to test")
	w.connects("shop/web", "shop/db", 2)
	b.waits(`!!document.querySelector(".line")`, "to draw the connection")
	b.clicks("button", "Apply …")
	b.sees("and refuse 1 that are allowed now")
}

// An outage has a button for its undo, if the link allows changes.
func TestUndoButton(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	w.keepsCalling("shop/web", "shop/db", "8080")
	b := openBrowser(t, 1440, 900)
	b.call("Page.navigate", map[string]any{"url": w.page("--allow-changes=false")}, nil)
	b.sees("Nothing is broken")
	w.admit("bob", "nobody")
	b.clicks(".card", "bob")
	b.sees("varve undo ")
	b.lacks("Undo …")

	b.call("Page.navigate", map[string]any{"url": w.page()}, nil)
	b.clicks(".card", "bob")
	b.clicks("button", "Undo …")
	b.showsIn("#undo .add", "app: web")
	b.photographs("undo")
	b.isAccessible("undo")
	// Another field changes. The undo would keep it, but the user has not seen it.
	w.applyAs("carol", w.File("policy.yaml", strings.Replace(fmt.Sprintf(onlyFrom, "nobody"), "spec: {", "spec: {description: mine, ", 1)))
	b.clicks("button", "Undo now")
	b.showsIn("#undo", "policy/cnp/shop/db has changed since revision")
	w.wantAdmitted("nobody")
	b.undoesAndRecovers()
	w.wantAdmitted("web")

	// An undo with two steps takes neither if the second would fail.
	w.admit("bob", "nobody")
	w.Varve(w.nodes["n1"], "endpoint", "label", "shop/web", "app=other")
	b.clicks(".card", "shop/db")
	b.waits(`/varve undo \d+ \d+/.test(document.querySelector(".remedy").innerText)`, "to undo both changes")
	b.clicks("button", "Undo …")
	b.sees("Undo now")
	w.Varve(w.nodes["n1"], "endpoint", "label", "shop/web", "team=a")
	b.clicks("button", "Undo now")
	b.showsIn("#undo", "endpoint/shop/web has changed since revision")
	w.wantAdmitted("nobody")
	b.undoesAndRecovers()
}

func (b *browser) undoesAndRecovers() {
	b.t.Helper()
	b.clicks("button", "Undo now")
	b.sees("✓ Undone")
	b.clicks("#undo button", "Close")
	b.sees("✓ Repaired")
	b.clicks("#panel .close", "")
	b.sees("Nothing is broken")
}

// seen_revision protects each policy of a manifest, also one that did not exist.
func TestSeenRevisionOfSeveralPolicies(t *testing.T) {
	t.Parallel()
	w := openShop(t, "n1")
	c, err := api.New(w.nodes["n1"].Socket())
	w.Must(err)
	defer c.Close()
	other := func(app string) string {
		return strings.Replace(fmt.Sprintf(onlyFrom, app), "name: db", "name: other", 1)
	}
	req := &varvev1.ApplyPolicyRequest{Manifest: fmt.Sprintf(onlyFrom, "mine") + "\n---\n" + other("mine"), DryRun: true}
	dry, err := c.Policies.Apply(t.Context(), connect.NewRequest(req))
	w.Must(err)
	w.applyAs("bob", w.File("policy.yaml", other("theirs")))

	req.SeenRevision, req.DryRun = dry.Msg.ComparedRevision, false
	if _, err := c.Policies.Apply(t.Context(), connect.NewRequest(req)); connect.CodeOf(err) != connect.CodeAborted {
		t.Errorf("got %v, want a conflict", err)
	}
	w.wantAdmitted("web")

	req.DryRun = true
	dry, err = c.Policies.Apply(t.Context(), connect.NewRequest(req))
	w.Must(err)
	if all := dry.Msg.Conflicts; len(all) != 1 || all[0].Name != "cnp/shop/other" {
		t.Errorf("the conflicts are %v", all)
	}
	req.SeenRevision, req.DryRun = dry.Msg.ComparedRevision, false
	_, err = c.Policies.Apply(t.Context(), connect.NewRequest(req))
	w.Must(err)
	w.wantAdmitted("mine")
}
