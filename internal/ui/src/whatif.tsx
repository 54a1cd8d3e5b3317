import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { apply, replay, type Change, type Group, type Verdicts } from "./api-policy";
import { Close, Command } from "./buttons";
import { Covered, Doubts, SilentNodes } from "./coverage";
import { moment, namespace, picture, supposed } from "./data";
import { limit } from "./reader";
import { nothing, show, view } from "./state";
import { span } from "./timeline";
import { count, full } from "./text";

const text = signal("");

/** suppose opens "What if" with this policy. */
export function suppose(yaml: string): void {
  text.value = yaml;
  show({ ...nothing, whatIf: true }, true);
}

const example = (ns: string) => `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
  name: web
  namespace: ${ns}
spec:
  endpointSelector:
    matchLabels:
      app: web
  ingress:
    - fromEndpoints:
        - matchLabels:
            app: client
`;

export function WhatIf() {
  const [answer, setAnswer] = useState<Verdicts | null>(null);
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const manifest = text.value;
  const blank = example(namespace.value || limit.value?.namespaces[0] || "shop");
  const { range, end } = view.value;
  useEffect(() => {
    if (!manifest.trim()) return;
    const ending = new AbortController();
    setBusy(true);
    const wait = setTimeout(async () => {
      try {
        const got = await replay(manifest, new Date(span()[0]).toISOString(), moment(end), ending.signal);
        setAnswer(got);
        setError("");
        supposed.value = lines(got);
      } catch (e) {
        if (ending.signal.aborted) return;
        setError((e as Error).message);
        supposed.value = null;
      }
      setBusy(false);
    }, 350);
    return () => {
      clearTimeout(wait);
      ending.abort();
    };
  }, [manifest, range, end]);
  useEffect(() => () => void (supposed.value = null), []);

  const shown = manifest.trim() && !error ? answer : null;
  return (
    <>
      <div class="top"><span class="chip pass">What if</span><Close /></div>
      <h1>What if this were the policy?</h1>
      <p>As you type, it is tested with the recorded flows of all nodes. This does not apply the policy.</p>
      <textarea aria-label="Policy" spellcheck={false} placeholder={blank} value={manifest} onInput={(e) => (text.value = e.currentTarget.value)} />
      <section class={`result ${busy ? "busy" : ""}`} aria-label="Result" aria-busy={busy}>
        {!manifest.trim() ? (
          <div class="acts"><button class="btn" onClick={() => (text.value = blank)}>Begin with an example</button></div>
        ) : error ? (
          <p class="note">{error}</p>
        ) : shown ? (
          <Result v={shown} />
        ) : (
          <h2>Testing …</h2>
        )}
      </section>
      {manifest.trim() && !error && <Apply key={manifest} manifest={manifest} tested={busy ? null : shown} />}
    </>
  );
}

const refused = (v: Verdicts) => v.groups.filter((g) => g.is !== "allowed");

const incomplete = (v: Verdicts) => v.coverage.incomplete || v.doubts.length > 0;

/** certain tells whether the test has decided each flow of each node. */
const certain = (v: Verdicts) => !incomplete(v) && v.undecided.length === 0 && v.unexplained === 0;

function Result({ v }: { v: Verdicts }) {
  const [falls, passes] = [refused(v), v.groups.filter((g) => g.is === "allowed")];
  return (
    <>
      {v.groups.length + v.undecided.length > 0 && (
        <p class="sums" role="status">
          {falls.length > 0 && <span class="chip broken">✕ {full(falls.length)} refused</span>}
          {v.undecided.length > 0 && <span class="chip refused">? {full(v.undecided.length)} undecided</span>}
          {passes.length > 0 && <span class="chip pass">✓ {full(passes.length)} newly allowed</span>}
        </p>
      )}
      {incomplete(v) && <><h2 class="bad">Incomplete: more may change than is shown</h2><SilentNodes nodes={v.coverage.silent} /><Doubts all={v.doubts} /></>}
      <Groups title="Would be refused" groups={falls} bad />
      <Groups title="Undecided: the record cannot tell" groups={v.undecided} bad />
      <Groups title="Would pass" groups={passes} />
      {v.events === 0 && certain(v) && <><h2>Nothing to test</h2><p>No flows were recorded in this time.</p></>}
      {v.events > 0 && !incomplete(v) && v.groups.length + v.undecided.length === 0 && (
        certain(v) ? <><h2>No verdict would change</h2><p>All recorded flows would have the same verdicts.</p></> : <h2>The tested flows keep their verdicts, but some were left out</h2>
      )}
      {certain(v) && passes.length > 0 && falls.length === 0 && <p class="good">✓ All allowed flows would still be allowed.</p>}
      <h2>Tested</h2>
      <p>
        {count(v.events)} flows
        {v.unexplained > 0 && `; ${count(v.unexplained)} were left out, since the log does not explain their verdicts`}.
      </p>
      <Covered by={v.coverage} />
      <Command text={`varve audit replay policy.yaml --since ${new Date(v.coverage.from).toISOString()}`} />
    </>
  );
}

/** Apply has a button that applies the policy, if the page may do that. The user must confirm it. */
function Apply({ manifest, tested }: { manifest: string; tested: Verdicts | null }) {
  const [would, setWould] = useState<Change[] | null>(null);
  const [sure, setSure] = useState(false);
  const [done, setDone] = useState("");
  useEffect(() => {
    const ending = new AbortController();
    const wait = setTimeout(() => void apply(manifest, true, ending.signal).then(setWould, () => setWould(null)), 350);
    return () => {
      clearTimeout(wait);
      ending.abort();
    };
  }, []);
  const put = async () => {
    setSure(false);
    try {
      const last = Math.max(...(await apply(manifest, false))!.map((c) => c.revision));
      setDone(`✓ In force since revision ${last}.`);
    } catch (e) {
      setDone((e as Error).message);
    }
  };
  if (done) return <p class={done.startsWith("✓") ? "good" : "note"} role="status">{done}</p>;
  const changes = would?.filter((c) => c.action !== "unchanged") ?? [];
  if (!changes.length) return null;
  const what = changes.map((c) => `${c.action === "created" ? "create" : "change"} ${c.name}`).join(", ");
  const falls = tested ? refused(tested).length : 0;
  if (!sure) return <div class="acts"><button class="btn" onClick={() => setSure(true)}>Apply …</button></div>;
  return (
    <div class="acts">
      <button class="btn primary" onClick={() => void put()}>Apply now: {what}{falls > 0 && `, and refuse ${falls} that are allowed now`}{!(tested && certain(tested)) && ", although the test is incomplete"}</button>
      <button class="btn" onClick={() => setSure(false)}>Not yet</button>
    </div>
  );
}

function Groups({ title, groups, bad = false }: { title: string; groups: Group[]; bad?: boolean }) {
  if (!groups.length) return null;
  return (
    <>
      <h2 class={bad ? "bad" : ""}>{title} <small>{groups.length}</small></h2>
      <ul class="rows">
        {groups.slice(0, 40).map((g, i) => (
          <li key={i}>
            <div>
              <span class="n">{g.from} → {g.to}</span>
              <span class="r">{count(g.events)}</span>
              <small>{g.port}: was {g.was}{g.is === "undecided" ? `; not recorded: ${g.missing.join(", ")}` : `, would be ${g.is}`}{g.because && ` (${g.because})`}</small>
            </div>
          </li>
        ))}
        {groups.length > 40 && <li><small>And {full(groups.length - 40)} more.</small></li>}
      </ul>
    </>
  );
}

/** lines returns the lines of the map whose verdict would or might change. Of several ports, the worst result counts. */
function lines(v: Verdicts): NonNullable<typeof supposed.value> {
  const of = (groups: Group[], is: "allowed" | "denied" | "undecided") => groups.map((g) => [`${g.from} ${g.to}`, is] as const);
  return new Map([...of(v.groups, "allowed"), ...of(v.undecided, "undecided"), ...of(refused(v), "denied")].filter(([id]) => picture.value?.byId.has(id)));
}
