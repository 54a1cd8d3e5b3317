// The panel of one line of the map.
import type { Source } from "./api-common";
import type { Request } from "./api-flows";
import type { Way } from "./api-traffic";
import { causesIn, type Answer, type Explanation } from "./api-why";
import { Close, Command, Copy, LineRow, Name, ShowFlows } from "./buttons";
import { causeIn, corrected } from "./causes";
import { Code, difference, type CodeLine } from "./code";
import { counted } from "./coverage";
import { trafficResult } from "./data";
import { beginning, deed, lastDrop, originOf, pastOutage, textOf } from "./events";
import { mismatch, Packets } from "./evidence";
import { Freshness, worstOf } from "./freshness";
import { explanation, firstPort, verdict } from "./line";
import { isTroubled, standingOf, type Cause, type Line } from "./model";
import { headline, summary } from "./outages";
import { picture } from "./picture";
import { suppose } from "./proposal";
import { askedAs } from "./reader";
import { report } from "./report";
import { show, view, write } from "./state";
import { count, full, refusals, when } from "./text";
import { Remedy, Undo } from "./undo";
import { Carried } from "./volume";

const chips = {
  ok: "✓ Allowed",
  passed: "Was allowed",
  denied: "✕ Denied",
  refused: "✕ Refused",
  failing: "✕ Allowed, but fails",
  broken: "✕ Broken",
  drops: "✕ Had drops",
  repaired: "✓ Repaired",
  gone: "Gone",
};

/** packetChips replace the others if the packets contradict the outcome. */
const packetChips = { passing: "✕ Passes against the policies", "without-replies": "No reply is recorded", failing: "✕ Fails" };

/** chipOf calls a way allowed only if the log allows it at the slider's moment. The flows show only what was. */
function chipOf(way: Way, e?: Explanation, outcome?: string): keyof typeof chips {
  const standing = standingOf(way);
  if (way.listed) return standing === "broken" ? "broken" : "failing";
  if (standing === "refused" && !way.worked) return "refused";
  if (outcome === "denied" && (standing !== "over" || way.worked)) return "denied";
  if (standing === "over") return e?.ended?.after === "absent" ? "gone" : "repaired";
  if (standing === "ok") return outcome === "allowed" ? "ok" : "passed";
  return standing === "refused" ? "drops" : "failing";
}

export function LinePanel({ line, way: recorded }: { line: Line; way: Way }) {
  const found = explanation.value.value ?? undefined;
  const e = recorded.listed && found?.ended ? undefined : found; // the drops of an earlier outage do not explain this one
  const present = verdict.value.value ?? undefined;
  const results = [trafficResult.value, report.value, explanation.value, ...(found ? [verdict.value] : [])];
  const way = corrected(recorded, e);
  const isDenied = present?.outcome === "denied";
  const chip = chipOf(way, e, isDenied || worstOf(results).status === "current" ? present?.outcome : undefined);
  const packets = present?.contradiction;
  const refusal = way.listed?.link.refusal ?? (e ? e.refusal : way.refusal);
  const diagnosis = present ? present.diagnosis : e?.ended ? undefined : e?.diagnosis;
  const commands = way.listed?.outage.commands.length ? way.listed.outage.commands : (present?.diagnosis?.commands ?? []);
  return (
    <>
      <div class="top"><span class={`chip ${packets ? "failing" : chip}`}>{packets ? packetChips[packets.kind] : chips[chip]}</span><Close /></div>
      <h1><Name of={line.from} /> → <Name of={line.to} /></h1>
      <Freshness of={results} />
      {packets && <p id="contradiction" class="note">{packets.text}</p>}
      {refusal && <p class="refusal"><b>{headline({ ...way, refusal }, isDenied || way.listed !== undefined)}.</b></p>}
      <p id="cause">{story(way, e, present)}</p>
      <Remedy commands={commands} />
      {line.ways.length > 1 ? (
        <div class="ports">
          {line.ways.slice(0, 12).map((w) => (
            <button key={w.port} aria-pressed={w === recorded} onClick={() => show({ port: w.port })}>{isTroubled(standingOf(w)) && "✕ "}{w.port}</button>
          ))}
        </div>
      ) : (
        <p class="faint">Port {way.port}</p>
      )}
      <Carried way={way} />
      {e ? <Because e={e} way={way} present={present} /> : <Packets evidence={present?.evidence} />}
      {diagnosis && <Undo diagnosis={diagnosis} commands={commands} trigger={e?.diagnosis && e.flip?.trigger} />}
      {e && <Records e={e} />}
      <SameOutage line={line} way={way} />
      <InShell e={e} way={way} />
    </>
  );
}

/** story says what has happened on a way, and why. */
function story(way: Way, e?: Explanation, present?: Answer): string {
  if (way.listed) {
    const { outage, link, stalled } = way.listed;
    return `${stalled ? `Nothing has worked on it since ${headline(link, true)}. ` : ""}${summary(outage, link)}`;
  }
  const isAsking = explanation.value.status === "loading";
  const cause: Cause = e && !e.problem ? causeIn(e) : isAsking ? { is: "asking" } : { is: "unknown", reason: "" }; // a note has the reason
  const drops = `${refusals(way.refused, way.refusal)} in ${counted()}.`;
  const failures = `${count(way.failed)} connections failed in ${counted()}, the last one at ${when(way.failedAt)}.`;
  const since = cause.is === "event" ? ` It has been denied since ${deed(cause.event)} at ${when(cause.event.time)}.` : "";
  switch (standingOf(way)) {
    case "over":
      return !way.refused ? failures : `${e?.ended ? pastOutage(way, cause, e) : lastDrop(way)} ${drops}`;
    case "refused":
      return way.worked ? `${beginning("Refused since", cause, way.since)} ${drops}` : `${drops} It is not known to have worked before.${since}`;
    case "failing":
      return failures;
    default:
      return denial(present) + passes(way);
  }
}

/** denial is for a way that the log denies, although no drop is recorded yet. */
function denial(present?: Answer): string {
  if (present?.outcome !== "denied") return "";
  const event = present.flip?.event;
  return `Denied${event?.kept ? ` since ${when(present.flip!.time)}, when ${deed(event)}` : ""}. No drop is recorded yet. `;
}

function passes({ allowed, audited }: Way): string {
  return `${allowed ? count(allowed) : "No new"} connections passed in ${counted()}${audited ? `, ${count(audited)} of them only because of audit mode` : ""}.`;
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

function Because({ e, way, present }: { e: Explanation; way: Way; present?: Answer }) {
  const wasBroken = way.listed !== undefined || way.worked > 0;
  const earlier = wasBroken && !way.over ? e.before?.yaml : undefined;
  const editable = e.policies.find((p) => p.yaml);
  const changed = e.policies.find((p) => p.name === e.before?.name);
  const isOutdated = e.outcome === "allowed" && present?.outcome === "denied";
  return (
    <>
      {e.problem && <p class="note">{e.problem}</p>}
      {isOutdated && <p class="answer">{mismatch(present)}</p>}
      {e.explanation && (
        <p class="answer">
          {e.ended ? "At that time: " : isOutdated && `When it last passed, at ${when(e.seen)}: `}
          {!way.listed && way.refused === 0 && e.outcome === "denied" && "This node let the packets pass, but the log says: "}
          {mismatch(e, isOutdated ? undefined : present)}
        </p>
      )}
      {e.caveat && <p class="note">{e.caveat}</p>}
      <Packets evidence={present?.evidence} />
      {!isOutdated && e.policies.map((p) => <Policy key={p.name} p={p} before={(wasBroken || way.over) && p === changed ? e.before : undefined} />)}
      {e.enforcement && <p class="note">{e.enforcement}</p>}
      {!e.problem && !e.enforcement && !e.explanation && e.policies.length === 0 && (
        <>
          <h2>The rule</h2>
          {e.sides.map((s) => <p key={s.direction}>{s.direction === "egress" ? "Egress" : "Ingress"} of {s.subject}: {s.allowed ? "allowed" : "denied"} ({s.reason}).</p>)}
        </>
      )}
      <div class="acts">
        {earlier && <button class="btn" onClick={() => suppose(earlier, e.revision)}>What if the change is reverted?</button>}
        {!earlier && !way.over && !isOutdated && editable && <button class="btn" onClick={() => suppose(editable.yaml, e.revision)}>What if the policy were different?</button>}
        <Copy text={location.origin + location.pathname + write({ ...view.value, at: view.value.at || Math.ceil(e.seen) })}>Copy link</Copy>
        <ShowFlows />
      </div>
    </>
  );
}

/** Records shows the requests and the events behind an explanation. */
function Records({ e }: { e: Explanation }) {
  return (
    <>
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
    </>
  );
}

function SameOutage({ line, way }: { line: Line; way: Way }) {
  const others = way.listed ? picture.value!.lines.filter((l) => l !== line && l.ways.some((w) => w.listed?.outage === way.listed!.outage)) : [];
  if (!others.length) return null;
  return (
    <>
      <h2>In the same outage <small>{others.length}</small></h2>
      <ul class="rows">{others.slice(0, 20).map((l) => <LineRow key={l.id} line={l} value={count(l.count)} />)}</ul>
    </>
  );
}

function InShell({ e, way }: { e?: Explanation; way: Way }) {
  const flags = e && (e.refusal?.flags ?? [...e.requests, ...e.questions].find((r) => r.denied)?.flags);
  const parts = e && [`varve audit why --from ${askedAs(e.from)} --to ${askedAs(e.to)} --port ${firstPort(way)}`, flags, e.revision && `--at ${e.revision}`];
  const command = parts?.filter(Boolean).join(" ") ?? way.listed?.outage.command;
  return command ? <><h2>Ask the same in a shell</h2><Command text={command} /></> : null;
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
