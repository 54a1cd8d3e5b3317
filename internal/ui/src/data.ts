// The traffic at the slider's moment, and the timeline.
import { computed } from "@preact/signals";
import type { Period } from "./api-flows";
import { getMap, getTimeline, type Party, type Timeline, type Traffic } from "./api-traffic";
import { pulse } from "./freshness";
import { namespaceOf, timelineOf, trafficOf } from "./namespace";
import { isSettled, watch } from "./query";
import { limit, seesNamespace } from "./reader";
import { view } from "./state";

/** namespace is the chosen one; "" for all. traffic and timeline have only what is about it. */
export const namespace = computed(() => view.value.ns);

/** askedNamespace is the namespace for requests. The user may not ask about a foreign one. */
export const askedNamespace = computed(() => (seesNamespace(namespace.value) ? namespace.value : ""));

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

const periodOf = (end: number, length: number): Period => ({ since: end ? moment(end - length * 1000) : `${length}s`, until: moment(end) });

/** period returns the time whose flows the map shows. */
export const period = (): Period => periodOf(view.value.at, seconds());

/** sliderPeriod returns the time that the slider shows. */
export const sliderPeriod = (): Period => periodOf(view.value.end, view.value.range);

/** now is the end of the flow record. For an archive that can be long ago. */
export const now = (): number => pulse.peek().value?.now || Date.now();

export const trafficResult = watch<Traffic>(() => {
  const [at, length] = [view.value.at, seconds()];
  return {
    key: ["map", at, length],
    fetch: (signal) => getMap(moment(at), length, signal),
    isFinal: (t, asked) => isSettled(at, asked) && t.silent.length === 0,
    delay: 30,
    subject: "map",
  };
});

export const timelineResult = watch<Timeline>(() => {
  const { end, range } = view.value;
  const [p, ns] = [sliderPeriod(), askedNamespace.value];
  const parts = Math.min(120, range / 10); // the record has parts of 10 s
  return {
    key: ["timeline", p, ns],
    fetch: (signal) => getTimeline(p, parts, ns, signal),
    isFinal: (t, asked) => isSettled(end, asked) && t.silent.length === 0,
    pace: "slow",
    subject: "timeline",
  };
});

const allTraffic = computed(() => trafficResult.value.value);
const wholeTimeline = computed(() => timelineResult.value.value);
export const traffic = computed(() => (allTraffic.value && namespace.value ? trafficOf(allTraffic.value, namespace.value) : allTraffic.value));
export const timeline = computed(() => (wholeTimeline.value && namespace.value ? timelineOf(wholeTimeline.value, namespace.value) : wholeTimeline.value));

const seen = new Map<string, Party>();

/** parties are all that were seen during this visit, in all namespaces. */
export const parties = computed<Party[]>(() => {
  for (const p of allTraffic.value?.parties ?? []) seen.set(p.name, p);
  return [...seen.values()];
});

/** namespaces are those that the user can choose; undefined until that is known. */
export const namespaces = computed<string[] | undefined>(() => {
  const [l, t] = [limit.value, allTraffic.value];
  if (l && !l.all) return l.namespaces;
  return t && [...new Set([...parties.value, ...t.emptyServices].map((p) => namespaceOf(p.name)))].filter(Boolean).sort();
});
