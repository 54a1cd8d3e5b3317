// The server's answers, which are updated when the view changes.
import { computed, effect, signal, untracked } from "@preact/signals";
import { CallError, isRefusal } from "./api-call";
import { getCoverage, type Coverage, type Period } from "./api-flows";
import { getOutages, type Outage } from "./api-outages";
import { getMap, getPlan, getTimeline, type Party, type Plan, type Timeline, type Traffic, type Way } from "./api-traffic";
import { sketch } from "./geometry";
import { choose, type Graph } from "./graph";
import { scene, type Line, type Scene } from "./model";
import { namespaceOf, timelineOf, trafficOf } from "./namespace";
import { hopEnds, hops, including } from "./reach";
import { checkLogin, limit, loginEnded, onlyNamespace, seesNamespace, server } from "./reader";
import { chosen, show, view } from "./state";

/** namespace is the chosen one; "" for all. traffic, timeline and picture have only what is about it. */
export const namespace = computed(() => view.value.ns);

const allTraffic = signal<Traffic | null>(null);
const loadedTimeline = signal<Timeline | null>(null);
export const traffic = computed(() => (allTraffic.value && namespace.value ? trafficOf(allTraffic.value, namespace.value) : allTraffic.value));
export const timeline = computed(() => (loadedTimeline.value && namespace.value ? timelineOf(loadedTimeline.value, namespace.value) : loadedTimeline.value));
export const coverage = signal<Coverage | null>(null); // of the last map in which nothing was broken
export const outages = signal<Outage[]>([]);
export const arranged = signal<{ graph: Graph; plan: Plan } | null>(null);
export const problem = signal("");
export const loading = signal(false); // true if loading takes longer than a moment

/** The map shows the flows of a short time, which depends on the range of the slider (both in seconds). */
const windows = new Map([
  [900, 60],
  [3600, 300],
  [21600, 900],
  [86400, 1800],
  [604800, 3600],
]);
export const seconds = (): number => windows.get(view.value.range) ?? 300;
export const moment = (at = view.value.at): string => (at ? new Date(at).toISOString() : "");

/** period returns the time whose flows the map shows. */
export function period(): Period {
  const { at } = view.value;
  return { since: at ? moment(at - seconds() * 1000) : `${seconds()}s`, until: moment() };
}

/** now is the end of the flow record. For an archive that can be long ago. */
export const now = (): number => newest || Date.now();
let newest = 0;

const seen = new Map<string, Party>();
const seenPeers = new Set<string>(); // "NAMESPACE PARTY"

/** parties are all that were seen during this visit, in all namespaces. */
export const parties = computed<Party[]>(() => {
  for (const p of allTraffic.value?.parties ?? []) seen.set(p.name, p);
  return [...seen.values()];
});

/** partiesOf returns the parties in a namespace, and those that it was seen to have connections with. */
function partiesOf(ns: string, ways: Way[]): Party[] {
  for (const w of ways) seenPeers.add(`${ns} ${w.from}`).add(`${ns} ${w.to}`);
  return parties.value.filter((p) => namespaceOf(p.name) === ns || seenPeers.has(`${ns} ${p.name}`));
}

/** namespaces are those that the user can choose; null until that is known. */
export const namespaces = computed<string[] | null>(() => {
  const [l, t] = [limit.value, allTraffic.value];
  if (l && !l.all) return l.namespaces;
  return t && [...new Set([...parties.value, ...t.emptyServices].map((p) => namespaceOf(p.name)))].filter(Boolean).sort();
});

/** corrections has what the log knows better than the flow record. */
export const corrections = signal(new Map<Way, Partial<Way>>());
const stalls = computed(() => new Map(outages.value.flatMap((o) => o.links).flatMap((l) => l.stalled.map((s) => [`${l.from} ${s.to} ${s.port}`, l]))));

/** withStall keeps a line from being green whose client now fails on the way there. */
function withStall(w: Way): Way {
  const link = w.refused + w.failed === 0 && stalls.value.size > 0 && [w.port, ""].map((port) => stalls.value.get(`${w.from} ${w.to} ${port}`)).find(Boolean);
  return link ? { ...w, stalled: link.since, failed: link.attempts, failedAt: link.last } : w;
}

export const picture = computed<Scene | null>(() => {
  const [t, better] = [traffic.value, corrections.value];
  if (!t) return null;
  const ways = t.ways.map((w) => withStall(better.has(w) ? { ...w, ...better.get(w) } : w));
  const spots = namespace.value ? partiesOf(namespace.value, ways) : parties.value;
  const present = [...t.parties, ...hopEnds.value.filter((p) => p.kind !== "workload" || !parties.value.some((k) => k.name === p.name))];
  return scene({ ...t, ways, parties: present }, including(spots, hopEnds.value, parties.value));
});

/** latest runs a task for the newest wish, one at a time. While the slider moves, there are more wishes than answers, so older ones are skipped. */
function latest<T>(task: (wish: T) => Promise<void>): (wish: T) => void {
  let next: { wish: T } | null = null;
  let running = false;
  let failure = "";
  return async (wish) => {
    next = { wish };
    if (running) return;
    running = true;
    const late = setTimeout(() => (loading.value = true), 400);
    while (next) {
      const now: T = next.wish;
      next = null;
      try {
        await task(now);
        if (problem.peek() === failure) problem.value = ""; // the problem of another task stays
      } catch (e) {
        problem.value = failure = e instanceof CallError ? e.message : String(e);
        if (isRefusal(e)) await checkLogin();
      }
    }
    clearTimeout(late);
    loading.value = false;
    running = false;
  };
}

const kept = new Map<string, Traffic>(); // answers for past moments, which do not change

const loadMap = latest(async ({ at, span }: { at: number; span: number }) => {
  const key = `${at} ${span}`;
  let t = at ? kept.get(key) : undefined;
  if (!t) {
    t = await getMap(moment(at), span);
    if (at) kept.set(key, t);
    if (kept.size > 200) kept.delete(kept.keys().next().value!);
  }
  allTraffic.value = t;
});

let outagesRestUntil = 0;
const loadOutages = latest(async ({ p, ns }: { p: Period; ns: string }) => {
  const began = performance.now();
  outagesRestUntil = Infinity;
  const rest = () => (outagesRestUntil = began + 5 * (performance.now() - began));
  outages.value = await getOutages(p, ns).finally(rest).catch((e: unknown) => {
    outages.value = []; // they were those of another moment
    throw e;
  });
});
const askForOutages = () => loadOutages({ p: untracked(period), ns: span.peek().ns });

const loadCoverage = latest(async (p: Period) => {
  coverage.value = await getCoverage(p);
});

const plans = new Map<string, Plan>(); // by their sketch

const arrange = latest(async (graph: Graph) => {
  const wanted = sketch(graph);
  const key = JSON.stringify(wanted);
  const plan = plans.get(key) ?? (await getPlan(wanted));
  plans.set(key, plan);
  if (plans.size > 50) plans.delete(plans.keys().next().value!);
  arranged.value = { graph, plan };
});

let [lastAt, restsAt] = [view.peek().at, 0];

/** rearrange gets a plan for what the map must show now. While the slider moves, it waits, so that the boxes stand still. */
function rearrange(): (() => void) | undefined {
  const [s, v, at] = [picture.value, chosen(), place.value.at];
  if (!s) return;
  const lines = new Set(v.whatIf ? supposed.value?.keys() : v.from ? [`${v.from} ${v.to}`] : []);
  const graph = choose(s, { ns: v.ns, party: v.party, all: v.all, lines, hops: hops.value });
  if (at !== lastAt) [lastAt, restsAt] = [at, performance.now() + 700];
  const wait = setTimeout(() => arrange(graph), restsAt - performance.now());
  return () => clearTimeout(wait);
}

/** The agents read all flows of its time for the timeline of a namespace. So the longer that takes, the later it is updated. */
let timelineRestsUntil = 0;

const loadTimeline = latest(async ({ end, range, ns }: { end: number; range: number; ns: string }) => {
  const since = end ? new Date(end - range * 1000).toISOString() : `${range}s`;
  const parts = Math.min(120, range / 10); // the record has parts of 10 s
  const began = performance.now();
  timelineRestsUntil = Infinity;
  const rest = () => (timelineRestsUntil = ns || limit.peek() ? began + 5 * (performance.now() - began) : 0);
  const t = await getTimeline(since, moment(end), parts, ns).finally(rest);
  if (!end) newest = t.to;
  loadedTimeline.value = t;
});

const place = computed(() => ({ at: view.value.at, span: seconds() }));
const span = computed(() => ({ end: view.value.end, range: view.value.range, ns: seesNamespace(namespace.value) ? namespace.value : "" }));

const anyBroken = computed(() => picture.value?.lines.some((l) => l.standing === "broken"));

/** checkCoverage asks what the records cover, since the page may say that nothing is broken only if all nodes answer. */
function checkCoverage(): void {
  if (traffic.value && !anyBroken.value) loadCoverage(untracked(period));
}

export function start(): void {
  void checkLogin();
  effect(() => {
    if (onlyNamespace.value && !namespace.value) untracked(() => show({ ns: onlyNamespace.value }));
  });
  effect(() => loadMap(place.value));
  effect(() => loadTimeline(span.value));
  effect(() => {
    void [place.value, span.value];
    askForOutages();
  });
  effect(rearrange);
  effect(checkCoverage);
  const again = () => {
    if (document.hidden) return;
    if (limit.value || loginEnded.value || !server.value) void checkLogin(); // only a limited reader's status is cheap
    if (loginEnded.value) return;
    if (!place.value.at) loadMap(place.value);
    if (!place.value.at && performance.now() > outagesRestUntil) askForOutages();
    if (!span.value.end && performance.now() > timelineRestsUntil) loadTimeline(span.value);
  };
  setInterval(again, 5000);
  document.addEventListener("visibilitychange", again);
}

export const selected = computed<Line | undefined>(() => {
  const { from, to } = view.value;
  return from ? picture.value?.byId.get(`${from} ${to}`) : undefined;
});

/** supposed has the new verdicts that the policy in "What if" would cause, by the id of the line. */
export const supposed = signal<Map<string, "allowed" | "denied" | "undecided"> | null>(null);
