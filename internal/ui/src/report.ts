// The report of `varve audit outages`. It alone decides what the cards, the map and the slider call broken.
import { computed } from "@preact/signals";
import type { Period } from "./api-flows";
import { getOutages, type BrokenLink, type Outage, type Report } from "./api-outages";
import { idleWay, type Way } from "./api-traffic";
import { askedNamespace, period, sliderPeriod, traffic } from "./data";
import { isSettled, watch, type Query } from "./query";
import { view } from "./state";

function reportQuery(name: string, p: Period, end: number): Query<Report> {
  const ns = askedNamespace.value;
  return {
    key: [name, p, ns],
    fetch: (signal) => getOutages(p, ns, signal),
    isFinal: (r, asked) => isSettled(end, asked) && r.coverage.silent.length === 0,
    subject: ns,
  };
}

/** report is about the time of the map, and history about that of the slider. */
export const report = watch(() => ({ ...reportQuery("outages", period(), view.value.at), pace: "slow", delay: 100 }));
export const history = watch(() => ({ ...reportQuery("history", sliderPeriod(), view.value.end), pace: "costly", delay: 500 }));

const none: Outage[] = [];
const outages = computed(() => report.value.value?.outages ?? none);
const allOutages = computed(() => history.value.value?.outages ?? none);

export const openOutages = computed(() => outages.value.filter((o) => o.open));

/** isSame tells whether two reports have the same outage. Its beginning may depend on their periods. */
function isSame(a: Outage, b: Outage): boolean {
  const overlaps = a.since <= (b.until || Infinity) && b.since <= (a.until || Infinity);
  const [first] = a.links;
  return overlaps && b.links.some((l) => l.from === first!.from && l.to === first!.to && l.port === first!.port);
}

/** endedOutages are those before the slider's moment, the newest first. */
export const endedOutages = computed(() => {
  const end = report.value.value?.coverage.to ?? 0;
  const earlier = allOutages.value.filter((o) => o.until <= end && !outages.value.some((other) => isSame(o, other)));
  return [...outages.value, ...earlier].filter((o) => !o.open).sort((a, b) => b.until - a.until);
});

/** knownOutages has those of the slider and those of the map. One may be there twice. */
export const knownOutages = computed(() => [...allOutages.value, ...outages.value]);

export const hasFailures = (w: Way): boolean => w.refused + w.failed > 0;
const lastFailure = (w: Way): number => Math.max(w.refusedAt, w.failedAt);

/** clockSlack is how far the clocks of two nodes may differ, in ms. */
const clockSlack = 1000;

/** failsIn is false for a way whose failures are from before a link broke. */
export const failsIn = (link: BrokenLink, w: Way): boolean => hasFailures(w) && lastFailure(w) >= link.since - clockSlack;

/** isOn tells whether a link of the same client uses a way. For a Service, the link has what the client dials, and the way a backend. */
function isOn(link: BrokenLink, w: Way): boolean {
  const isLookup = link.refusal?.kind === "dns_name" && w.refusal?.kind === "dns_name";
  if (w.port === link.port && (isLookup || w.to === link.to)) return true;
  if (!link.to.startsWith("service ")) return w.port === link.port && w.to === link.end;
  const dials = w.dialled.includes(`${link.to.slice("service ".length)} at ${link.port}`);
  return link.end === link.to ? dials : w.to === link.end && (dials || w.worked + w.failed > 0);
}

/** markOpen gives an open link its ways. If its client has given up before the time of the map, it adds one. */
function markOpen(outage: Outage, link: BrokenLink, ways: Way[]): void {
  const own = ways.filter((w) => isOn(link, w));
  const failing = own.filter((w) => failsIn(link, w));
  const marked = failing.length ? failing : own.filter((w) => w.to === link.end);
  if (!marked.length) {
    marked.push({ ...idleWay(link.from, link.to, link.port), refusal: link.refusal });
    ways.push(...marked);
  }
  for (const w of marked.filter((w) => !w.listed || w.listed.stalled)) {
    w.listed = { outage, link, stalled: false };
    // A packet of an open connection is dropped where it is seen first, whichever side's policy has changed.
    w.refusedBy = link.deniedBy || w.refusedBy;
  }
  const isStalled = (w: Way) => link.stalled.some((s) => s.to === w.to && [w.port, ""].includes(s.port));
  for (const w of ways.filter((w) => !failsIn(link, w) && isStalled(w))) w.listed ??= { outage, link, stalled: true };
}

function markEnded(link: BrokenLink, ways: Way[]): void {
  for (const w of ways.filter((w) => hasFailures(w) && isOn(link, w))) w.over ||= lastFailure(w) <= link.until + clockSlack;
}

/** isReplaced tells whether a Service that led to a failing way has since led its client to one that works. */
function isReplaced(w: Way, ways: Way[]): boolean {
  const works = (other: Way) => !hasFailures(other) && other.answeredAt > lastFailure(w);
  return hasFailures(w) && ways.some((other) => works(other) && other.dialled.some((service) => w.dialled.includes(service)));
}

/** reportedWays are those of the traffic, with what the report says about them. */
export const reportedWays = computed<Way[]>(() => {
  const byClient = Map.groupBy(traffic.value?.ways.map((w) => ({ ...w })) ?? [], (w) => w.from);
  for (const outage of outages.value) {
    for (const link of outage.links) {
      const ways = byClient.get(link.from) ?? [];
      byClient.set(link.from, ways);
      if (link.open) markOpen(outage, link, ways);
      else markEnded(link, ways);
    }
  }
  for (const ways of byClient.values()) {
    for (const w of ways) w.over ||= isReplaced(w, ways);
  }
  return [...byClient.values()].flat();
});
