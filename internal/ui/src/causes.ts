// What broke each connection. The log answers that, as for `varve audit why`. Nothing here looks at what else happened at that time.
import { computed } from "@preact/signals";
import { orNull } from "./api-call";
import type { LogEvent } from "./api-common";
import type { Way } from "./api-traffic";
import { causesIn, explain, type Explanation, type Flip } from "./api-why";
import { moment, timeline, traffic } from "./data";
import type { Cause } from "./model";
import { watchAll } from "./query";
import { knownOutages, report, reportedWays } from "./report";
import { losses } from "./services";

/** A question can need a search through the log, and a call to each node. So a scan must not cause one for each line. */
const mostAsked = 32;

/** keyOf has the moment, since an answer holds only for it. */
const keyOf = (w: Way) => ["cause", w.from, w.to, w.port, w.since, traffic.value?.past ? traffic.value.to : 0];

const hasReport = computed(() => report.value.value !== undefined || report.value.status === "failed");

/** asked are the ways with drops that no open outage explains. Their order is the same at each update. */
const asked = computed<Way[]>(() => {
  const ways = hasReport.value ? reportedWays.value.filter((w) => w.refused > 0 && !w.listed) : [];
  const nameOf = (w: Way) => `${w.from} ${w.to} ${w.port}`;
  ways.sort((a, b) => Number(b.worked > 0) - Number(a.worked > 0) || b.since - a.since || (nameOf(a) < nameOf(b) ? -1 : 1));
  return ways.slice(0, mostAsked);
});

const answerFor = watchAll<{ explanation: Explanation | null; revision: number }>(() => {
  const t = traffic.value;
  if (!t) return [];
  const at = moment(t.past ? Math.ceil(t.to) : 0);
  return asked.value.map((way) => ({
    key: keyOf(way),
    fetch: async (signal) => ({ explanation: await orNull(explain(way, at, Math.round((t.to - t.from) / 1000), signal)), revision: t.revision }),
    isFinal: (answer) => answer.revision === t.revision,
    pace: "slow",
    background: true,
  }));
});

/** causeIn returns what an explanation says about the cause. */
export function causeIn({ problem, outcome, flip, diagnosis }: Explanation): Cause {
  if (problem) return { is: "unknown", reason: problem };
  if (outcome === "allowed") return { is: "unknown", reason: "The log allows the last connection that was recorded." };
  if (diagnosis?.finding === "fact" && flip?.event?.stream.startsWith("policy/")) return { is: "unknown", reason: diagnosis.text };
  return causeOfFlip(flip);
}

function causeOfFlip(flip?: Flip): Cause {
  if (!flip?.event) return { is: "unknown", reason: "The log has denied it since its oldest record." };
  if (flip.expired) return { is: "expiry", name: flip.expired, time: flip.time };
  if (!flip.event.kept) return { is: "unknown", reason: "The log has deleted the event." };
  return flip.before === "absent" ? { is: "new", event: flip.event } : { is: "event", event: flip.event, time: flip.time };
}

export const explanationOf = (w: Way): Explanation | undefined => answerFor(keyOf(w)).value?.explanation ?? undefined;

export function causeOf(w: Way): Cause {
  const { value, error } = answerFor(keyOf(w));
  if (value?.explanation) return causeIn(value.explanation);
  if (value || error) return { is: "unknown", reason: error?.message ?? "" };
  const isAsked = asked.value.some((other) => String(keyOf(other)) === String(keyOf(w)));
  return { is: isAsked || !hasReport.value ? "asking" : "unasked" };
}

/** corrected returns a way with what the log knows better than the flow record. */
export function corrected(w: Way, e = w.refused > 0 ? explanationOf(w) : undefined): Way {
  if (!e || w.listed || w.refused === 0) return w;
  return { ...w, over: w.over || e.ended !== undefined };
}

/** blamed has the events that caused an outage or the drops of a line, or broke a service, by revision. */
export const blamed = computed<Map<number, LogEvent>>(() => {
  const explanations = asked.value.filter((w) => w.worked > 0).flatMap((w) => explanationOf(w) ?? []);
  const ofLines = explanations.flatMap((e) => [causeIn(e), ...e.earlier.map(causeOfFlip)]).flatMap((c) => (c.is === "event" ? c.event : []));
  const events = [...losses.value, ...explanations.flatMap(causesIn), ...ofLines, ...knownOutages.value.flatMap((o) => o.causes)];
  return new Map(events.map((e) => [e.revision, e]));
});

/** changes are those of the timeline, and the blamed events that it leaves out. */
export const changes = computed<LogEvent[]>(() => {
  const all = new Map([...blamed.value, ...(timeline.value?.changes.map((c) => [c.revision, c] as const) ?? [])]);
  return [...all.values()].sort((a, b) => a.revision - b.revision);
});

/** momentOf returns the moment that shows the effect of an event. An outage begins to show with its first failure. */
export function momentOf(e: LogEvent): number {
  const caused = knownOutages.value.filter((o) => o.causes.some((c) => c.revision === e.revision));
  const outage = caused.find((o) => o.failing >= e.time) ?? caused[0];
  const dropped = asked.value.find((w) => explanationOf(w)?.flip?.event?.revision === e.revision);
  return Math.ceil(Math.max(e.time, outage?.failing ?? dropped?.since ?? 0));
}
