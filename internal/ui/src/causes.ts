// What broke each connection. The log answers that, as for `varve audit why`. Nothing here looks at what else happened at that time.
import { computed, effect, signal } from "@preact/signals";
import { outsideServers, type LogEvent } from "./api-common";
import type { Break, Way } from "./api-traffic";
import { explain, type Explanation, type Flip } from "./api-why";
import { corrections, moment, picture, timeline, traffic } from "./data";
import type { Cause, Line } from "./model";
import { loginEnded } from "./reader";
import { losses } from "./services";

/** A question can need a search through the log, and a call to each node. So a large outage must not cause one for each line. */
const most = { lines: 32, breaks: 16, atOnce: 2, repeats: 4, kept: 500 };

interface Question {
  key: string;
  way: Way | Break;
  at: string;
  seconds: number;
  outdated: (a: Answer) => boolean;
}

interface Answer {
  explanation?: Explanation;
  error?: string;
  revision: number; // of the map when it was asked
}

const answers = signal(new Map<string, Answer>()); // by key, the oldest first

/** keyOf has the moment, since an answer holds only for it. A break is asked about at its last drop. */
const keyOf = (w: Way | Break, at: number | "break" = 0) => `${w.from} ${w.to} ${w.port} ${w.since} ${at}`;
const lineKey = (w: Way) => keyOf(w, traffic.value?.past ? traffic.value.revision : 0);

const breakKey = (b: Break) => keyOf(b, "break");

/** inTurns takes one item of each group, then the next of each, until it has enough. */
function inTurns<T>(items: T[], groupOf: (item: T) => string, enough: number): T[] {
  const taken = new Map<string, number>();
  const ranked = items.map((item) => {
    const turn = taken.get(groupOf(item)) ?? 0;
    taken.set(groupOf(item), turn + 1);
    return { item, turn };
  });
  return ranked.sort((a, b) => a.turn - b.turn).slice(0, enough).map((r) => r.item);
}

/** refuser returns the end of a connection at which it is refused. */
const refuser = (w: Way) => `${w.refusedBy} ${w.refusedBy === "egress" ? w.from : w.to}`;

/** The record has a connection to a service under the name of its backend. So only the log knows whether one that got no backend worked before. */
const mayBeBroken = (w: Way) => w.refused > 0 && (w.worked > 0 || w.allowed > 0 || w.to.startsWith("service ") || w.to === outsideServers || (!w.refusal && !w.reason.startsWith("policy")));
const ofService = new Set(["no-service", "no-port", "no-backend", "no-local-backend", "source-range", "not-announced"]);

/** usedName is true if the client has looked up the destination. The record has its earlier connections under that name, on another line. */
const usedName = (e: Explanation) => e.diagnosis?.finding === "broken" && e.diagnosis.names.length > 0;

/** newestFirst gives the same order at each update, so that the same lines are asked about. */
const newestFirst = (a: Way | Break, b: Way | Break) => b.since - a.since || (keyOf(a) < keyOf(b) ? -1 : 1);

const questions = computed<Map<string, Question>>(() => {
  const t = traffic.value;
  if (!t) return new Map();
  const ways = t.ways.filter(mayBeBroken).sort((a, b) => Number(b.worked > 0) - Number(a.worked > 0) || newestFirst(a, b));
  const outdated = (a: Answer) => !t.past && a.revision < t.revision;
  const others = t.ways.filter((w) => w.refused > 0 && !mayBeBroken(w)).sort(newestFirst); // the log may allow them by now
  const ofLines = [...inTurns(ways, (w) => `${refuser(w)} ${w.worked > 0}`, most.lines), ...others].slice(0, most.lines).map((way): Question => ({
    key: lineKey(way),
    way,
    at: moment(t.past ? Math.ceil(t.to) : 0),
    seconds: Math.round((t.to - t.from) / 1000),
    outdated,
  }));
  const all = new Map(ofLines.map((q) => [q.key, q]));
  const breaks = (timeline.value?.breaks ?? []).filter((b) => !all.has(keyOf(b))).sort(newestFirst);
  for (const b of inTurns(breaks, (b) => String(Math.floor(b.since / 10_000)), most.breaks)) {
    all.set(breakKey(b), { key: breakKey(b), way: b, at: moment(Math.ceil(b.until)), seconds: 1, outdated: (a) => b.until >= t.from && outdated(a) });
  }
  return all;
});

const running = new Set<string>();
let repeats: string[] = [];

function askNext(): void {
  for (const q of questions.peek().values()) {
    if (running.size >= most.atOnce) return;
    if (running.has(q.key) || (answers.peek().has(q.key) && !repeats.includes(q.key))) continue;
    running.add(q.key);
    repeats = repeats.filter((key) => key !== q.key);
    void ask(q);
  }
}

async function ask(q: Question): Promise<void> {
  const revision = traffic.peek()?.revision ?? 0;
  const answer = await explain(q.way, q.at, q.seconds).then((explanation): Answer => ({ explanation, revision }), (e: Error): Answer => ({ error: e.message, revision }));
  running.delete(q.key);
  answers.value = new Map([...[...answers.peek()].filter(([key]) => key !== q.key).slice(1 - most.kept), [q.key, answer]]);
  askNext();
}

/** repeat asks a few questions again: those that failed, and those whose answer newer events may have changed. */
function repeat(): void {
  if (document.hidden || loginEnded.value) return;
  repeats = [...answers.peek()].filter(([key, a]) => a.error || questions.peek().get(key)?.outdated(a)).map(([key]) => key);
  repeats = repeats.filter((key) => questions.peek().has(key)).slice(0, most.repeats);
  askNext();
}

export function startAsking(): void {
  effect(() => {
    void questions.value;
    askNext();
  });
  effect(() => {
    const found = new Map<Way, Partial<Way>>();
    for (const w of traffic.value?.ways.filter((w) => w.refused > 0) ?? []) {
      const e = explanationOf(w);
      const correct = (better: Partial<Way>) => found.set(w, { ...found.get(w), ...better });
      if (e?.ended) correct({ over: true });
      if (!w.worked && causeOf(w).is === "event" && (w.allowed > 0 || ofService.has(e!.reason) || usedName(e!))) correct({ worked: w.since });
      // A packet of an open connection is dropped where it is seen first, whichever side's policy has changed.
      const sides = e?.reason === "policy" ? e.sides.filter((s) => !s.allowed).map((s) => s.direction as Way["refusedBy"]) : [];
      if (sides[0] && !sides.includes(w.refusedBy)) correct({ refusedBy: sides[0] });
    }
    if (found.size || corrections.peek().size) corrections.value = found;
  });
  setInterval(repeat, 5000);
}

/** causeIn returns what an explanation says about the cause. */
export function causeIn({ problem, outcome, flip, diagnosis }: Explanation): Cause {
  if (problem) return { is: "unknown", reason: problem };
  if (outcome === "allowed") return { is: "unknown", reason: "The log allows the last connection that was recorded." };
  if (diagnosis?.finding === "fact" && flip?.event?.stream.startsWith("policy/")) return { is: "unknown", reason: diagnosis.text };
  return causeOfFlip(flip);
}

/** causesIn returns all changes that have broken a connection together. */
export const causesIn = (e?: Explanation): LogEvent[] => (e?.diagnosis?.finding === "broken" ? e.diagnosis.causes : []);

function causeOfFlip(flip?: Flip): Cause {
  if (!flip?.event) return { is: "unknown", reason: "The log has denied it since its oldest record." };
  if (flip.expired) return { is: "expiry", name: flip.expired, time: flip.time };
  if (!flip.event.kept) return { is: "unknown", reason: "The log has deleted the event." };
  return flip.before === "absent" ? { is: "new", event: flip.event } : { is: "event", event: flip.event, time: flip.time };
}

function causeAt(key: string): Cause {
  const a = answers.value.get(key);
  if (!a) return { is: questions.value.has(key) ? "asking" : "unasked" };
  return a.explanation ? causeIn(a.explanation) : { is: "unknown", reason: a.error ?? "" };
}

export const explanationOf = (w: Way) => answers.value.get(lineKey(w))?.explanation;

export const causeOf = (w: Way): Cause => causeAt(lineKey(w));

/** undecided is true while the page waits for the log to say whether a refused connection was allowed before. */
export const undecided = computed(() => [...questions.value.values()].some((q) => "worked" in q.way && mayBeBroken(q.way) && !answers.value.has(q.key)));

/** explained returns a connection with the request or name that its cause is about. */
export function explained(w: Way): Way {
  const e = explanationOf(w);
  return e ? { ...w, refusal: e.refusal } : w;
}

/** blamed has the events that broke a connection of the map or the timeline, or a service, by revision. */
export const blamed = computed<Map<number, LogEvent>>(() => {
  const keys = [...questions.value.keys(), ...(timeline.value?.breaks.flatMap((b) => [keyOf(b), breakKey(b)]) ?? [])];
  const earlier = keys.flatMap((key) => answers.value.get(key)?.explanation?.earlier ?? []).map(causeOfFlip);
  const events = [...losses.value, ...keys.flatMap((key) => causesIn(answers.value.get(key)?.explanation)), ...[...keys.map(causeAt), ...earlier].flatMap((c) => (c.is === "event" ? c.event : []))];
  return new Map(events.map((e) => [e.revision, e]));
});

/** changes are those of the timeline, and the blamed events that it leaves out. */
export const changes = computed<LogEvent[]>(() => {
  const all = new Map([...blamed.value, ...(timeline.value?.changes.map((c) => [c.revision, c] as const) ?? [])]);
  return [...all.values()].sort((a, b) => a.revision - b.revision);
});

/** cases are the broken lines. Lines that the same event broke are together. */
export const cases = computed<Line[][]>(() => {
  const found = new Map<string, Line[]>();
  for (const l of picture.value?.lines ?? []) {
    if (l.standing !== "broken") continue;
    const [way, cause] = [explained(l.ways[0]!), causeOf(l.ways[0]!)];
    const key = cause.is === "event" ? `${way.refusal?.kind} ${cause.event.revision}` : l.id;
    if (!found.get(key)?.push(l)) found.set(key, [l]);
  }
  const newest = (c: Line[]) => Math.max(...c.map((l) => l.since));
  for (const c of found.values()) c.sort((a, b) => a.since - b.since || (a.id < b.id ? -1 : 1));
  return [...found.values()].sort((a, b) => newest(b) - newest(a) || b.length - a.length);
});
