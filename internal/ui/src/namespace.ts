// What belongs to a namespace, and the part of an answer that is about it.
import type { LogEvent } from "./api-common";
import type { Timeline, Traffic } from "./api-traffic";

/** namespaceOf returns the namespace of "shop/web" or "service shop/web"; "" for all other names on the map. */
export const namespaceOf = (name: string): string => /^(?:service )?([^/]+)\//.exec(name)?.[1] ?? "";

/** touches tells whether a connection has an end in a namespace. */
export const touches = (line: { from: string; to: string }, ns: string): boolean => namespaceOf(line.from) === ns || namespaceOf(line.to) === ns;

/** trafficOf keeps the connections of a namespace, its empty Services, and those that it dials. */
export function trafficOf(t: Traffic, ns: string): Traffic {
  const ways = t.ways.filter((w) => touches(w, ns));
  const isDialled = (name: string) => ways.some((w) => w.to === `service ${name}`);
  return { ...t, ways, emptyServices: t.emptyServices.filter((s) => namespaceOf(s.name) === ns || isDialled(s.name)) };
}

/** The streams of objects in a namespace: "policy/cnp/shop/db", "service/shop/web", "namespace/shop". */
const namespacedStream = /^(?:policy\/[^/]+|endpoint|service|backends|export|dns|assertion)\/([^/]+)\/|^namespace\/(.+)/;

/** concerns is true for the changes in a namespace, and for cluster-wide policies and restores. */
function concerns(e: LogEvent, ns: string): boolean {
  const found = namespacedStream.exec(e.stream);
  return found ? (found[1] ?? found[2]) === ns : /^(policy|restore)\//.test(e.stream);
}

/** timelineOf keeps the changes of a namespace. The diagnoses add the other changes that broke something there. */
export const timelineOf = (t: Timeline, ns: string): Timeline => ({ ...t, changes: t.changes.filter((c) => concerns(c, ns)) });
