import { useEffect, useState } from "preact/hooks";
import type { Source } from "./api-common";
import type { Request } from "./api-flows";
import type { Way } from "./api-traffic";
import { explain, type Explanation } from "./api-why";
import { anyViolated, Assertions } from "./assertions";
import { Close, Command, Copy, Name, ShowFlows } from "./buttons";
import { cases, causeIn, causeOf, causesIn, explained, explanationOf, undecided } from "./causes";
import { Changes } from "./changes";
import { Code, difference, type CodeLine } from "./code";
import { Covered, Doubts, SilentNodes } from "./coverage";
import { coverage, moment, namespace, now, picture, seconds, selected, timeline, traffic } from "./data";
import { beginning, deed, ending, originOf, textOf } from "./events";
import { mismatch, Packets, useEvidence } from "./evidence";
import { standingOf, type Cause, type Line } from "./model";
import { touches } from "./namespace";
import { hasListedCause, headline, isListed, openOutages, Outages } from "./outages";
import { isUnknown, UnknownNamespace } from "./picker";
import { askedAs } from "./reader";
import { ServiceCards, ServiceRows } from "./services";
import { nothing, show, view, write } from "./state";
import { move } from "./timeline";
import { clock, count, full, long, refusals, when } from "./text";
import { Undo } from "./undo";
import { Carried, Stalls, TopTalkers, Zones } from "./volume";
import { suppose, WhatIf } from "./whatif";
import { SpotPanel } from "./workload";

export function Panel() {
  const v = view.value;
  const line = selected.value;
  if (isUnknown.value && !v.whatIf) return <aside id="panel"><UnknownNamespace /></aside>;
  const spot = v.party ? picture.value?.byName.get(v.party) : undefined;
  return (
    <aside id="panel" class={v.whatIf ? "whatif" : ""}>
      {v.whatIf ? <WhatIf /> : v.from ? line ? <LinePanel line={line} /> : <Missing /> : spot ? <SpotPanel spot={spot} /> : <Overview />}
    </aside>
  );
}

const chips = { ok: "✓ Allowed", refused: "✕ Refused", failing: "✕ Allowed, but fails", broken: "✕ Broken", drops: "✕ Had drops", repaired: "✓ Repaired", gone: "Gone" };
const chipOfEnd = (e?: Explanation) => (e?.ended?.after === "absent" ? "gone" : "repaired");

/** isDenied reports whether the log denies a connection at this moment. Without that, the page knows only of earlier drops. */
const isDenied = (e?: Explanation) => e?.outcome === "denied" && !e.ended;

const Chip = ({ standing }: { standing: keyof typeof chips }) => <span class={`chip ${standing}`}>{chips[standing]}</span>;

function Row({ line, way, note }: { line: Line; way?: Way; note?: string }) {
  return (
    <li>
      <button onClick={() => show({ ...nothing, from: line.from, to: line.to, port: way?.port ?? "" }, true)}>
        <span class="n">{line.from} → {line.to}</span>
        <span class="r">{count(way?.refused ?? line.count)}</span>
        {note && <small>{note}</small>}
      </button>
    </li>
  );
}

/** Missing is shown if the selected line does not exist at this moment. */
function Missing() {
  const { from, to, ns } = view.value;
  const unseen = picture.value ? `No packet was seen in the ${long(seconds() * 1000)} before this moment.` : "Loading.";
  return (
    <>
      <div class="top"><span class="chip ok">Nothing seen</span><Close /></div>
      <h1><Name of={from} /> → <Name of={to} /></h1>
      <p>{ns && !touches({ from, to }, ns) ? `It has no end in ${ns}. Choose another namespace.` : unseen}</p>
    </>
  );
}

// ---- What broke ----------------------------------------------------------------

function Overview() {
  const s = picture.value;
  const t = timeline.value;
  if (!s) return <p class="faint">Reading the flow record …</p>;
  const anyBroken = cases.value.length > 0 || openOutages().length > 0;
  const broken = cases.value.filter((c) => !hasListedCause(causeOf(c[0]!.ways[0]!))).map((c) => c.filter((l) => !isListed(l))).filter((c) => c.length > 0);
  const isAsked = (c: Line[]) => causeOf(c[0]!.ways[0]!).is !== "unasked";
  const [asked, unasked] = [broken.filter(isAsked), broken.filter((c) => !isAsked(c)).flat()];
  const refused = s.lines.filter((l) => l.standing === "refused" && !isListed(l)).sort((a, b) => b.count - a.count);
  const failing = s.lines.filter((l) => l.standing === "failing" && !isListed(l)).sort((a, b) => b.count - a.count);
  const over = s.lines.flatMap((l) => l.ways.filter((w) => w.over).map((way) => ({ l, way }))).sort((a, b) => b.way.since - a.way.since);
  const nothingSeen = s.lines.length === 0;
  const whole = traffic.value!.emptyServices.length || anyViolated() ? "No recorded connection is broken" : "Nothing is broken";
  const hasStalls = s.lines.some((l) => l.ways.some((w) => w.stalls > 0));
  const calm = failing.length ? "Some allowed connections fail" : hasStalls ? "Some transfers have stalled" : nothingSeen ? "No flows are recorded" : whole;
  const at = view.value.at || now();
  const last = t?.breaks.filter((b) => b.since <= at).at(-1);
  const covered = anyBroken || undecided.value ? null : coverage.value;
  const silent = [...new Map([...(covered?.silent ?? []), ...traffic.value!.silent].map((n) => [n.node, n])).values()];
  const doubts = covered?.doubts ?? [];
  const incomplete = silent.length > 0 || (doubts.length > 0 && !failing.length);
  return (
    <>
      {!anyBroken && <h1>{incomplete ? "Incomplete: something may be broken" : covered ? calm + (namespace.value && ` in ${namespace.value}`) : "Asking all nodes …"}</h1>}
      <SilentNodes nodes={silent} />
      <Doubts all={doubts} />
      {covered && (
        <>
          <p>
            {silent.length > 0 ? "On the nodes that answer: " : incomplete && "In the flows that are left: "}
            {nothingSeen ? "So varve cannot tell whether something is broken." : refused.length ? "The connections under “Refused” are not known to have worked before." : over.length ? "Some connections were refused earlier." : "Nothing is refused."}
          </p>
          {nothingSeen && covered.nodes.some((n) => n.node === "recorder.varve.net") && (
            <p class="note" role="status">
              Without flows, a recorder sees pods, policies and their changes, but not who talks to whom, or what is dropped. With Cilium, start it
              with <code>--hubble ADDRESS</code> or <code>--hubble-file FILE</code>. <code>varve audit why</code> needs no flows.
            </p>
          )}
          <Covered by={covered} />
          {last && (
            <div class="acts">
              <button class="btn" onClick={() => move(last.since + 1000)}>
                <b class="bad">◆</b> {last.from} → {last.to} had drops from {clock(last.since)}
              </button>
            </div>
          )}
        </>
      )}
      <Outages />
      <ServiceCards />
      <Assertions />
      {failing.length > 0 && (
        <>
          <h2 id="failing">Allowed, but failing <small>in {counted()}</small></h2>
          <ul class="rows">{failing.slice(0, 12).map((l) => <Row key={l.id} line={l} note={`${l.ways[0]!.port}: last at ${when(l.ways[0]!.failedAt)}`} />)}</ul>
        </>
      )}
      <Stalls lines={s.lines} period={counted()} />
      {asked.length > 0 && (
        <>
          <h2 id="drops">Drops on lines that have worked <small>{asked.length}</small></h2>
          <ul class="rows">{asked.map(([l, ...others]) => <Row key={l!.id} line={l!} note={brief(l!, others.length)} />)}</ul>
        </>
      )}
      {unasked.length > 0 && (
        <>
          <h2 id="unasked">Also had drops, cause not known <small>{full(unasked.length)}</small></h2>
          <p>There are too many lines to ask the log about each, so some may be repaired. Click one for its cause, or go through all with <kbd>d</kbd>.</p>
          <ul class="rows">{unasked.slice(0, 5).map((l) => <Row key={l.id} line={l} />)}</ul>
        </>
      )}
      {over.length > 0 && (
        <>
          <h2 id="over">No longer refused <small>{full(over.length)}</small></h2>
          <ul class="rows">{over.slice(0, 12).map(({ l, way }) => <Row key={`${l.id} ${way.port}`} line={l} way={way} note={pastOutage(way, causeOf(way), explanationOf(way))} />)}</ul>
        </>
      )}
      <ServiceRows />
      {refused.length > 0 && (
        <>
          <h2>Refused <small>in {counted()}</small></h2>
          <ul class="rows">{refused.slice(0, 12).map((l) => <Row key={l.id} line={l} note={l.ways[0]!.refusal ? `${refusals(l.count, l.ways[0]!.refusal)}: ${l.ways[0]!.refusal.text}` : l.ways[0]!.reason} />)}</ul>
        </>
      )}
      <TopTalkers lines={s.lines} period={counted()} />
      <Zones lines={s.lines} period={counted()} />
      <Changes />
    </>
  );
}

/** counted returns the time that the counts cover. */
const counted = (): string => long(seconds() * 1000) + (traffic.value?.countsLongerTime ? " or longer" : "");

/** pastOutage says from when to when a connection was refused. */
function pastOutage(way: Way, cause: Cause, e?: Explanation): string {
  const word = way.worked ? "Was broken from" : "Was denied from";
  return `${e?.refusal ? `${e.refusal.text}: ` : ""}${beginning(word, cause, way.since)} ${e?.ended ? ending(e.ended) : ""}`;
}

/** brief says since when a line has drops. */
function brief(line: Line, others: number): string {
  const way = line.ways[0]!;
  return `${headline(explained(way), isDenied(explanationOf(way)))}. ${beginning("Since", causeOf(line.ways[0]!), line.since)}${others ? ` The same for ${others} more.` : ""}`;
}

// ---- One line ------------------------------------------------------------------

function LinePanel({ line }: { line: Line }) {
  const v = view.value;
  const way = line.ways.find((w) => w.port === v.port) ?? line.ways[0]!;
  const key = `${way.from} ${way.to} ${way.port} ${standingOf(way)} ${v.at}`;
  const [answer, setAnswer] = useState<{ key: string; e?: Explanation; error?: string } | null>(null);
  const onCard = causeOf(way);
  useEffect(() => {
    const ending = new AbortController();
    explain(way, moment(), seconds(), ending.signal).then((e) => setAnswer({ key, e }), (e: Error) => ending.signal.aborted || setAnswer({ key, error: e.message }));
    return () => ending.abort();
  }, [key, way.refusal?.text, onCard.is === "event" && onCard.event.revision]);
  const { e, error } = answer?.key === key ? answer : { e: undefined, error: undefined };
  const cause: Cause = e?.problem || error ? { is: "unknown", reason: "" } : e ? causeIn(e) : { is: "asking" }; // a note below has the reason
  const refusal = e ? e.refusal : way.refusal;
  const known = e ? { ...way, over: !!e.ended } : way;
  const standing = standingOf(known);
  const chip = standing === "over" ? chipOfEnd(e) : standing === "broken" && !isDenied(e) ? "drops" : standing;
  return (
    <>
      <div class="top"><Chip standing={chip} /><Close /></div>
      <h1><Name of={line.from} /> → <Name of={line.to} /></h1>
      {refusal && <p class="refusal"><b>{headline({ ...way, refusal }, isDenied(e))}.</b></p>}
      <p>
        {standing === "broken" && <>{beginning("Refused since", cause, way.since)} {refusals(way.refused, way.refusal)} in {counted()}.</>}
        {standing === "over" && <>{pastOutage(way, cause, e)} {refusals(way.refused, way.refusal)} in {counted()}.</>}
        {standing === "refused" && <>{refusals(way.refused, way.refusal)} in {counted()}. It is not known to have worked before.{cause.is === "event" && ` It has been denied since ${deed(cause.event)} at ${when(cause.event.time)}.`}</>}
        {way.stalled && <>Nothing has worked on it since {when(way.stalled)}, when its client’s outage began. </>}
        {standing === "failing" && <>{count(way.failed)} connections failed in {counted()}, the last one at {when(way.failedAt)}.</>}
        {standing === "ok" && <>{way.allowed ? count(way.allowed) : "No new"} connections in {counted()}{way.audited > 0 && `, ${count(way.audited)} of them only because of audit mode`}.</>}
      </p>
      {line.ways.length > 1 ? (
        <div class="ports">
          {line.ways.slice(0, 12).map((w) => (
            <button key={w.port} aria-pressed={w === way} onClick={() => show({ port: w.port })}>{!w.over && w.refused + w.failed > 0 && "✕ "}{w.port}</button>
          ))}
        </div>
      ) : (
        <p class="faint">Port {way.port}</p>
      )}
      <Carried way={way} />
      {error && <p class="note">{error}</p>}
      {e && <Because e={e} way={known} />}
    </>
  );
}

/** Requests shows the HTTP requests or DNS questions that policy checks, the denied ones first. */
function Requests({ title, list }: { title: string; list: Request[] }) {
  if (!list.length) return null;
  return (
    <>
      <h2>{title} <small>in {counted()}</small></h2>
      <ul class="rows">
        {list.map((r, i) => (
          <li key={i}>
            <div>
              <span class="n">{r.text}</span>
              <span class={`r ${r.denied ? "refused" : ""}`}>{r.denied && "✕ "}{count(r.count)}</span>
              <small>{r.denied ? "denied" : `${r.result || "no answer"}, ${r.latency < 10 ? r.latency.toFixed(1) : full(r.latency)} ms`}{r.problem && `: ${r.problem}`}</small>
            </div>
          </li>
        ))}
      </ul>
    </>
  );
}

function Because({ e, way }: { e: Explanation; way: Way }) {
  const broken = standingOf(way) === "broken";
  const together = cases.value.find((c) => c.some((l) => l.from === way.from && l.to === way.to))?.filter((l) => l.from !== way.from || l.to !== way.to) ?? [];
  const flags = e.refusal?.flags ?? [...e.requests, ...e.questions].find((r) => r.denied)?.flags;
  const present = useEvidence(e, way);
  const editable = e.policies.find((p) => p.yaml);
  const changed = e.policies.find((p) => p.name === e.before?.name);
  return (
    <>
      {e.problem && <p class="note">{e.problem}</p>}
      {e.explanation && <p class="answer">{e.ended && "At that time: "}{way.refused === 0 && e.outcome === "denied" && "This node let the packets pass, but the log says: "}{mismatch(e, present)}</p>}
      {e.caveat && <p class="note">{e.caveat}</p>}
      <Packets evidence={present?.evidence} />
      {e.policies.map((p) => <Policy key={p.name} p={p} before={(broken || way.over) && p === changed ? e.before : undefined} />)}
      {e.enforcement && <p class="note">{e.enforcement}</p>}
      {!e.problem && !e.enforcement && !e.explanation && e.policies.length === 0 && (
        <>
          <h2>The rule</h2>
          {e.sides.map((s) => <p key={s.direction}>{s.direction === "egress" ? "Egress" : "Ingress"} of {s.subject}: {s.allowed ? "allowed" : "denied"} ({s.reason}).</p>)}
        </>
      )}
      <div class="acts">
        {broken && e.before?.yaml && (
          <button class="btn primary" onClick={() => suppose(e.before!.yaml)}>What if the change is reverted?</button>
        )}
        {!(broken && e.before?.yaml) && !way.over && editable && <button class="btn" onClick={() => suppose(editable.yaml)}>What if the policy were different?</button>}
        <Copy text={location.origin + location.pathname + write({ ...view.value, at: view.value.at || Math.round(e.seen) })}>Copy link</Copy>
        <ShowFlows />
      </div>
      {!e.ended && <Undo answer={e} present={present} />}
      <Requests title="Requests" list={e.requests} />
      <Requests title="DNS questions" list={e.questions} />
      {e.events.length > 0 && (
        <>
          <h2>Events that led to this</h2>
          <ol class="chain">
            {e.events.map((ev) => (
              <li key={ev.revision} class={[e.flip?.event, ...causesIn(e)].some((c) => c?.revision === ev.revision) ? "cause" : ""}>
                {textOf(ev)}
                <small>{originOf(ev)}</small>
              </li>
            ))}
          </ol>
        </>
      )}
      {together.length > 0 && (
        <>
          <h2>Broken by the same change <small>{together.length}</small></h2>
          <ul class="rows">{together.slice(0, 20).map((l) => <Row key={l.id} line={l} />)}</ul>
        </>
      )}
      <h2>Ask the same in a shell</h2>
      <Command text={`varve audit why --from ${askedAs(e.from)} --to ${askedAs(e.to)} --port ${way.port.replace(/-\d+/, "")}${flags ? ` ${flags}` : ""}${e.revision ? ` --at ${e.revision}` : ""}`} />
    </>
  );
}

/** Policy shows the important lines of a policy with those around them, and the last change. */
function Policy({ p, before }: { p: Source; before?: Source }) {
  if (!p.yaml) return <><h2>The rule <small>{p.name}</small></h2><p>This policy is outside your namespaces, so you cannot see its rules.</p></>;
  const lines: CodeLine[] = difference(before?.yaml || p.yaml, p.yaml);
  for (const m of p.marks) {
    const inside = lines.filter((l) => l.number >= m.first && l.number <= m.last && l.change !== "-");
    for (const l of inside) l.mark = m.allows ? "good" : "bad";
    if (inside.length) inside.at(-1)!.note = m.text;
  }
  return (
    <>
      <h2>{before?.yaml ? "What changed" : "The rule"} <small>{p.name}, revision {full(p.revision)}</small></h2>
      <Code lines={lines} />
    </>
  );
}
