import type { Group, Verdicts } from "./api-policy";
import { Apply } from "./apply";
import { Close, Command } from "./buttons";
import { Covered, Doubts, SilentNodes } from "./coverage";
import { namespace } from "./data";
import { Freshness } from "./freshness";
import { refused, tested, text } from "./proposal";
import { limit, mayChange } from "./reader";
import { count, full } from "./text";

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
  const manifest = text.value;
  const blank = example(namespace.value || limit.value?.namespaces[0] || "shop");
  const { value, status } = tested.value;
  return (
    <>
      <div class="top"><span class="chip pass">What if</span><Close /></div>
      <h1>What if this were the policy?</h1>
      <p>As you type, it is tested with the recorded flows of all nodes, and today’s labels and other policies. This does not apply the policy.</p>
      <textarea aria-label="Policy" spellcheck={false} placeholder={blank} value={manifest} onInput={(e) => (text.value = e.currentTarget.value)} />
      <section class="result" aria-label="Result" tabIndex={0}>
        {manifest.trim() ? <Freshness of={[tested.value]} /> : <div class="acts"><button class="btn" onClick={() => (text.value = blank)}>Begin with an example</button></div>}
        {value && <Result v={value} />}
      </section>
      {manifest.trim() && mayChange.value && status !== "failed" && <Apply key={manifest} manifest={manifest} warning={warning(status === "current" ? value : undefined)} />}
    </>
  );
}

function warning(v?: Verdicts): string {
  const falls = v ? refused(v).length : 0;
  return (falls ? `, and refuse ${falls} that are allowed now` : "") + (v && certain(v) ? "" : ", although the test is incomplete");
}

const incomplete = (v: Verdicts) => v.coverage.incomplete || v.doubts.length > 0;

/** certain tells whether the test has decided each flow of each node. */
const certain = (v: Verdicts) => !incomplete(v) && v.undecided.length === 0 && v.unexplained === 0;

function Result({ v }: { v: Verdicts }) {
  if (v.unchanged) return <><h2>Nothing would change</h2><p>This is the policy as it is now.</p></>;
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
        {v.unexplained > 0 && `; ${count(v.unexplained)} were left out, since the log does not explain their verdicts`}. Each dropped packet counts as one.
      </p>
      <Covered by={v.coverage} />
      <Command text={`varve audit replay FOLDER --since ${new Date(v.coverage.from).toISOString()}`} />
    </>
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
              <span class="r">{count(g.events)}{g.was === "denied" && " drops"}</span>
              <small>{g.port}: was {g.was}{g.is === "undecided" ? `; not recorded: ${g.missing.join(", ")}` : `, would be ${g.is}`}{g.because && ` (${g.because})`}</small>
            </div>
          </li>
        ))}
        {groups.length > 40 && <li><small>And {full(groups.length - 40)} more.</small></li>}
      </ul>
    </>
  );
}
