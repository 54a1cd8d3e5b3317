// The panel of one box of the map: its connections and, for a workload, its labels and policies.
import { useState } from "preact/hooks";
import type { Source } from "./api-common";
import { getWorkload, type Pods } from "./api-workload";
import { Close, Command, Name, ShowFlows } from "./buttons";
import { Clients, Paths, PathsButton } from "./clients";
import { Code, difference } from "./code";
import { namespace, seconds, traffic, trafficResult } from "./data";
import { Freshness } from "./freshness";
import type { Line, Spot } from "./model";
import { namespaceOf } from "./namespace";
import { picture } from "./picture";
import { suppose } from "./proposal";
import { watch } from "./query";
import { selectedWorkload } from "./reach";
import { isForeign } from "./reader";
import { report } from "./report";
import { nothing, show } from "./state";
import { count, firstFew, full, long } from "./text";

export function SpotPanel({ spot }: { spot: Spot }) {
  const lines = picture.value!.lines;
  const callers = lines.filter((l) => l.to === spot.name);
  const calls = lines.filter((l) => l.from === spot.name);
  const ns = namespace.value;
  const isPeer = ns !== "" && namespaceOf(spot.name) !== ns;
  const foreign = isForeign(spot.name);
  const hasDetails = spot.kind === "workload" && !foreign;
  const pods = foreign || !spot.pods ? "a workload" : spot.pods === 1 ? "1 pod" : `${spot.pods} pods`;
  const kinds = { workload: pods, name: "DNS name", outside: "outside the cluster", node: "a node", service: "the address of a service", hidden: "you may not see their names" };
  return (
    <>
      <div class="top"><small>{spot.gone ? "not there at this moment" : kinds[spot.kind]}</small><Close /></div>
      <h1><Name of={spot.name} /></h1>
      <Freshness of={[trafficResult.value, report.value]} />
      {foreign && <p>It belongs to another namespace. You see only its name, and its connections with yours.</p>}
      {!foreign && isPeer && <p>Only its connections with {ns} are shown.</p>}
      <div class="acts"><ShowFlows />{hasDetails && <PathsButton />}</div>
      {hasDetails && <Paths name={spot.name} />}
      {hasDetails && <Details key={spot.name} />}
      <Lines title="Called by" lines={callers} other="from" />
      <Lines title="Calls" lines={calls} other="to" />
      {callers.length + calls.length === 0 && <><h2>Connections</h2><p>It had none in the {long(seconds() * 1000)} before this moment.</p></>}
      {hasDetails && (
        <>
          <Clients name={spot.name} />
          <h2>Ask the same in a shell</h2>
          <Command text={`varve observe --since ${Math.round(seconds() / 60)}m --pod ${spot.name}`} />
        </>
      )}
    </>
  );
}

function Lines({ title, lines, other }: { title: string; lines: Line[]; other: "from" | "to" }) {
  if (!lines.length) return null;
  const worstFirst = lines.toSorted((a, b) => Number(a.standing === "ok") - Number(b.standing === "ok") || b.count - a.count);
  return (
    <>
      <h2>{title} <small>{lines.length}</small></h2>
      <ul class="rows">
        {worstFirst.slice(0, 60).map((l) => (
          <li key={l.id}>
            <button onClick={() => show({ ...nothing, from: l.from, to: l.to })}>
              <span class="n">{l[other]}</span>
              <span class={`r ${l.standing}`}>{l.standing === "ok" ? count(l.count) : l.standing === "over" ? "no longer refused" : `✕ ${l.standing}`}</span>
            </button>
          </li>
        ))}
      </ul>
    </>
  );
}

/** details has labels and policies at the revision of the map. */
const details = watch<Pods[]>(() => {
  const [name, t] = [selectedWorkload(), traffic.value];
  if (!name || !t) return null;
  const at = t.past ? String(t.revision) : "";
  return { key: ["workload", name, at], fetch: (signal) => getWorkload(name, at, signal), isFinal: () => t.past, subject: name };
});

function Details() {
  const groups = details.value.value;
  return (
    <section id="workload">
      {groups?.length === 0 && <><h2>Labels and policies</h2><p>It has no pods in this cluster at this moment.</p></>}
      {groups?.map((pods, i, all) => <Group key={i} pods={pods} named={all.length > 1} />)}
      <Freshness of={[details.value]} />
    </section>
  );
}

/** isAdded is true for a label that a pod has from its namespace, service account or cluster. */
const isAdded = (label: string) => /^k8s:io\.(cilium|kubernetes)\./.test(label);

function Group({ pods, named }: { pods: Pods; named: boolean }) {
  const { labels, policies, hidden } = pods;
  const which = named && `of ${firstFew(pods.names.map((name) => name.slice(name.indexOf("/") + 1)), 2)}`;
  return (
    <>
      <h2>Labels <small>{which}</small></h2>
      <ul class="labels">
        {labels.toSorted((a, b) => Number(isAdded(a)) - Number(isAdded(b))).map((l) => <li key={l} class={isAdded(l) ? "faint" : ""}>{l.replace(/^k8s:/, "")}</li>)}
      </ul>
      <h2>Policies that select it <small>{which}</small></h2>
      {policies.map((p) => <Policy key={p.name} p={p} revision={pods.revision} />)}
      {hidden > 0 && <p>{policies.length ? "And " : ""}{full(hidden)} cluster-wide {hidden === 1 ? "policy" : "policies"} that you may not see.</p>}
      {policies.length + hidden === 0 && <p>None.</p>}
    </>
  );
}

function Policy({ p, revision }: { p: Source; revision: number }) {
  const [open, setOpen] = useState(false);
  return (
    <details class="policy" onToggle={(e) => setOpen(e.currentTarget.open)}>
      <summary>{p.name} <small>revision {full(p.revision)}</small></summary>
      {open && !p.yaml && <p>The log does not have its YAML.</p>}
      {open && p.yaml && (
        <>
          <Code lines={difference(p.yaml, p.yaml)} />
          <div class="acts"><button class="btn" onClick={() => suppose(p.yaml, revision)}>Try an edit in “What if”</button></div>
        </>
      )}
    </details>
  );
}
