// The panel while nothing is selected: what is broken, and what has changed.
import type { Silent } from "./api-common";
import type { Report } from "./api-outages";
import type { Way } from "./api-traffic";
import { anyViolated, Assertions } from "./assertions";
import { LineRow } from "./buttons";
import { causeOf, explanationOf } from "./causes";
import { Changes } from "./changes";
import { counted, Covered, Doubts, SilentNodes } from "./coverage";
import { namespace, traffic, trafficResult } from "./data";
import { beginning, lastDrop, pastOutage } from "./events";
import { Freshness, worstOf } from "./freshness";
import { standingOf, type Line, type Scene } from "./model";
import { EndedOutages, headline, OpenOutages } from "./outages";
import { picture } from "./picture";
import type { Status } from "./query";
import { openOutages, report } from "./report";
import { ServiceCards, ServiceRows } from "./services";
import { count, full, refusals, when } from "./text";
import { Stalls, TopTalkers, Zones } from "./volume";

const mostRows = 12;

interface Row {
  line: Line;
  way: Way;
}

/** Troubles are the ways with failures that belong to no open outage. */
type Troubles = Record<"failing" | "dropping" | "over" | "refused", Row[]>;

function troublesOf(s: Scene): Troubles {
  const rows = s.lines.flatMap((line) => line.ways.filter((w) => !w.listed && standingOf(w) !== "ok").map((way) => ({ line, way })));
  rows.sort((a, b) => b.way.refused + b.way.failed - a.way.refused - a.way.failed);
  const kindOf = ({ way }: Row) => (standingOf(way) === "refused" && way.worked ? "dropping" : standingOf(way));
  const { failing = [], dropping = [], over = [], refused = [] } = Object.groupBy(rows, kindOf);
  return { failing, dropping, over: over.sort((a, b) => b.way.since - a.way.since), refused };
}

/** calmTitle is for a current and complete report without an open outage. */
function calmTitle(s: Scene, troubles: Troubles): string {
  if (troubles.failing.length) return "Some allowed connections fail";
  if (troubles.dropping.length) return "Some connections have drops";
  if (s.lines.some((l) => l.ways.some((w) => w.stalls > 0))) return "Some transfers have stalled";
  if (s.lines.length === 0) return "No flows are recorded";
  return traffic.value!.emptyServices.length || anyViolated() ? "No recorded connection is broken" : "Nothing is broken";
}

const unknownTitle = (status: Status): string => (status === "loading" ? "Asking all nodes …" : "It is not known what is broken");

export function Overview() {
  const [s, r] = [picture.value, report.value.value];
  const results = [trafficResult.value, report.value];
  const { status } = worstOf(results);
  if (!s) return <><h1>{unknownTitle(status)}</h1><Freshness of={results} /></>;
  const troubles = troublesOf(s);
  const silent = [...new Map([...(r?.coverage.silent ?? []), ...traffic.value!.silent].map((n) => [n.node, n])).values()];
  const isIncomplete = silent.length > 0 || Boolean(r?.doubts.length);
  const isCalm = status === "current" && openOutages.value.length === 0;
  const title = isIncomplete ? "Incomplete: something may be broken" : calmTitle(s, troubles) + (namespace.value && ` in ${namespace.value}`);
  return (
    <>
      {isCalm && <h1>{title}</h1>}
      {status !== "current" && <h1>{unknownTitle(status)}</h1>}
      <Freshness of={results} />
      <SilentNodes nodes={silent} />
      <Doubts all={r?.doubts ?? []} />
      {isCalm && r && <Calm s={s} r={r} troubles={troubles} silent={silent} />}
      <OpenOutages />
      <ServiceCards />
      <Assertions />
      <Rows id="failing" title="Allowed, but failing" rows={troubles.failing} note={lastFailure} />
      <Stalls lines={s.lines} period={counted()} />
      <Rows id="drops" title="Drops on lines that have worked" rows={troubles.dropping} note={sinceWhen} />
      <EndedOutages />
      <Rows id="over" title="No longer refused" rows={troubles.over} note={untilWhen} />
      <ServiceRows />
      <Rows id="refused" title="Refused" rows={troubles.refused} note={whyRefused} />
      <TopTalkers lines={s.lines} period={counted()} />
      <Zones lines={s.lines} period={counted()} />
      <Changes />
    </>
  );
}

const lastFailure = (w: Way): string => `${w.port}: last failure at ${when(w.failedAt)}`;

function untilWhen(w: Way): string {
  const e = explanationOf(w);
  return e?.ended ? pastOutage(w, causeOf(w), e) : w.refused ? lastDrop(w) : lastFailure(w);
}

function whyRefused(w: Way): string {
  const cause = causeOf(w);
  const reason = w.refusal ? `${refusals(w.refused, w.refusal)}: ${w.refusal.text}` : w.reason;
  return `${w.port}: ${reason}. ${cause.is === "event" ? beginning("Denied since", cause, w.since) : ""}`;
}

/** sinceWhen says since when a way has drops. */
function sinceWhen(way: Way): string {
  const e = explanationOf(way);
  return `${headline({ ...way, refusal: e ? e.refusal : way.refusal }, e?.outcome === "denied")}. ${beginning("Since", causeOf(way), way.since)}`;
}

function Rows({ id, title, rows, note }: { id: string; title: string; rows: Row[]; note: (way: Way) => string }) {
  if (!rows.length) return null;
  return (
    <>
      <h2 id={id}>{title} <small>{full(rows.length)} in {counted()}</small></h2>
      <ul class="rows">
        {rows.slice(0, mostRows).map(({ line, way }) => (
          <LineRow key={`${line.id} ${way.port}`} line={line} port={way.port} value={count(way.refused || way.failed)} note={note(way)} />
        ))}
      </ul>
    </>
  );
}

function aboutDrops({ dropping, refused, over }: Troubles): string {
  if (dropping.length) return "The drops are no outage yet.";
  if (refused.length) return "The connections under “Refused” are not known to have worked before.";
  return over.length ? "Some connections were refused earlier." : "Nothing is refused.";
}

/** Calm says on what a report without an open outage rests. */
function Calm({ s, r, troubles, silent }: { s: Scene; r: Report; troubles: Troubles; silent: Silent[] }) {
  const nothingSeen = s.lines.length === 0;
  return (
    <>
      <p>
        {silent.length > 0 ? "On the nodes that answer: " : r.doubts.length > 0 && "In the flows that are left: "}
        {nothingSeen ? "So varve cannot tell whether something is broken." : aboutDrops(troubles)}
      </p>
      {nothingSeen && r.coverage.nodes.some((n) => n.node === "recorder.varve.net") && (
        <p class="note" role="status">
          Without flows, a recorder sees pods, policies and their changes, but not who talks to whom, or what is dropped. With Cilium, start it
          with <code>--hubble ADDRESS</code> or <code>--hubble-file FILE</code>. <code>varve audit why</code> needs no flows.
        </p>
      )}
      <Covered by={r.coverage} />
    </>
  );
}
