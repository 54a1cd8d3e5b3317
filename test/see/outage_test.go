package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// holdAnswers runs before the page. It counts the page's questions for causes, and holds them back or lets them fail.
const holdAnswers = `(() => {
	const fetch = window.fetch;
	window.asked = new Set();
	const open = new Promise((go) => (window.answer = go));
	window.fetch = async (url, request) => {
		if (/Explain|Why|Outage/.test(url)) {
			asked.add(request.body);
			await open;
			if (window.fails) return new Response('{"code": "unavailable", "message": "The log is busy."}', {status: 503});
		}
		return fetch(url, request);
	};
})()`

// In a cluster with many changes and a large outage, the page must blame only what the log blames.
func TestBusyCluster(t *testing.T) {
	t.Parallel()
	link := serve(t, shape{namespaces: 4, size: 20, lines: 1000, span: 50 * time.Minute, every: 20 * time.Second, busy: true})
	b := openBrowser(t, 1440, 900)
	b.call("Page.addScriptToEvaluateOnNewDocument", map[string]any{"source": holdAnswers}, nil)
	b.call("Page.navigate", map[string]any{"url": link}, nil)

	b.sees("The cause is not known yet")
	b.waits(`!!document.querySelector(".mark")`, "to show changes")
	b.holds(`!document.querySelector(".mark.hot") && !/(added|changed) policy|drops began/.test(document.body.innerText)`,
		"blames nobody before the log has answered")
	b.run(`answer()`)
	b.sees("when carol added policy team-01/lockdown")
	b.sees("when anna changed policy team-03/db") // although the client has a new pod
	b.sees("when dave changed service team-00/cart (")
	b.sees("). Service team-00/cart has no backend")
	b.sees("when frank deleted service team-00/coupons. Service team-00/coupons was deleted")
	b.sees("world (clients) can’t reach service team-00/shop")
	b.sees("when erin changed service team-00/shop")
	b.waits(`!document.body.innerText.includes("asking the log")`, "to have all answers")
	b.waits(`/The same for \d{3} more/.test(document.querySelector(".card").innerText)`, "to have the list of outages")
	b.holds(`asked.size <= 32 + 4`, "asks few questions about many broken lines")
	b.holds(`!/bob (added|changed)/.test(document.body.innerText)`, "does not blame the author of harmless policies")
	b.holds(`[...document.querySelectorAll(".mark.hot title")].map((e) => `+
		`e.textContent.split(" ")[1]).join() === "anna,frank,dave,carol,erin"`, "marks the causes")
	b.holds(`!!document.querySelector(".mark.applied") && !!document.querySelector(".mark.reported")`, "marks changes of other kinds")
	b.sees("60 × namespace changed")
	b.holds(marksApart, "draws no mark or label over another one")
	b.photographs("outage")
	b.run(`document.querySelector("#panel").scrollTop = 1e6`)
	b.photographs("changes")

	b.run(`location.hash = "party=team-03/db"`)
	b.waits(`!!document.querySelector('.spot.hurt[aria-label="team-03/db"]')`, "to show the side whose policy refuses")

	b.keepsNames()
	b.showsWhatIf()

	b.run(`window.fails = true; location.hash = "at=" + new Date(Date.now() - 15 * 60000).toISOString()`)
	b.showsIn("#panel", "It is not known what is broken", "Failed: The log is busy.")
	b.holds(`!document.querySelector("button.card")`, "has no card of another moment")
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}
}

const marksApart = `[...document.querySelectorAll(".mark .head, .mark text")].map((e) => e.getBoundingClientRect())
	.sort((a, b) => a.left - b.left).every((r, i, all) => i === 0 || all[i - 1].right <= r.left)`

// keepsNames looks at flows that came long after the TTL of their names, and at the boxes for the outside.
func (b *browser) keepsNames() {
	b.t.Helper()
	has := func(from, to string) string {
		return fmt.Sprintf(`!!document.querySelector('.line[data-tip="%s → %s"]')`, from, to)
	}
	b.run(`location.hash = "party=team-00/web"`)
	b.waits(has("team-00/web", "new.example.com")+" && "+has("world (clients)", "team-00/web"), "to show a name, and clients outside")
	b.holds("!"+has("team-00/web", "world (servers)"), "keeps the name after its TTL")
	b.run(`location.hash = "party=team-00/web&flows&destination=192.0.2&at=" + new Date(Date.now() - 30 * 60000).toISOString()`)
	b.waits(has("team-00/web", "old.example.com"), "to show the name of that time")
	b.hasRows("old.example.com")
	b.run(`location.hash = "from=team-00/api&to=world&flows"`) // as in links of earlier releases
	b.hasRows("team-00/api-0", "world (servers)", "192.0.2.11")
	b.sees("varve audit why --from team-00/api-0 --to 192.0.2.11")
	b.run(`location.hash = "party=world (clients)&flows&verdict=forwarded"`)
	b.hasRows("world (clients)", "team-00/web-0")
}

// showsWhatIf tests a long policy. Its result must be in the window.
func (b *browser) showsWhatIf() {
	b.t.Helper()
	policy := "apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: web, namespace: team-00}\n" +
		"spec:\n  endpointSelector: {matchLabels: {app: web}}\n  ingress:\n" +
		"    - fromEntities: [world]\n      toPorts:\n        - ports: [{port: '8080', protocol: TCP}]\n          rules:\n            http:\n"
	for i := range 40 {
		policy += fmt.Sprintf("              - {method: GET, path: /page/%d}\n", i)
	}
	b.run(`location.hash = "whatif"`)
	b.waits(`!!document.querySelector("textarea")`, "to have an editor")
	b.edits(policy)
	b.sees("Would be refused")
	b.sees("was allowed; not recorded: HTTP requests")
	b.holds(`[".sums", ".result .rows li"].every((s) => ((e) => {
		const r = e.getBoundingClientRect();
		return e.contains(document.elementFromPoint(r.left + 20, r.bottom - 2));
	})(document.querySelector(s)))`, "shows the result without scrolling")
	b.photographs("whatif")

	// With only undecided flows, the page must not say that nothing changes.
	b.edits(strings.Replace(policy, "[world]", "[all]", 1))
	b.waits(`!document.body.innerText.includes("Would be refused") && !!document.querySelector(".line.undecided")`,
		"to have only undecided flows")
	b.holds(`/\d+ undecided/.test(document.body.innerText) && !/No verdict would change|keep `+
		`their verdicts|still be allowed/.test(document.body.innerText)`, "says undecided")

	b.edits(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: inside, namespace: team-00},
  spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Egress]}}`)
	b.sees("team-00/web → new.example.com")
}

// edits replaces the policy in "What if".
func (b *browser) edits(policy string) {
	b.t.Helper()
	b.run(fmt.Sprintf(`((e) => { e.value = %q; e.dispatchEvent(new Event("input")) })(document.querySelector("textarea"))`, policy))
}

// holds checks an expression once.
func (b *browser) holds(condition, what string) {
	b.t.Helper()
	if b.run(condition) != true {
		b.t.Errorf("want that the page %s; it shows:\n%v", what, b.run("document.body.innerText"))
	}
}
