// Who can reach the selected workload, whether the assertions hold, and what the map draws of that.
import { computed, type ReadonlySignal } from "@preact/signals";
import { getAssertions, getClients, getPaths, type Opening } from "./api-reach";
import type { Party } from "./api-traffic";
import { moment } from "./data";
import { namespaceOf } from "./namespace";
import { isSettled, watch, type Result } from "./query";
import { isForeign, limit, server } from "./reader";
import { view } from "./state";

/** The page lists and draws at most so many paths, and so many violations of one assertion. */
export const most = { paths: 10, violations: 30 };

/** selectedWorkload is the selected one; "" if there is none, or while it is not known whether the user may ask about it. */
export function selectedWorkload(): string {
  const { party } = view.value;
  const isWorkload = namespaceOf(party) !== "" && !party.startsWith("service ");
  const mayAsk = server.value && !isForeign(party);
  return isWorkload && mayAsk ? party : "";
}

const showsOverview = (): boolean => !(view.value.party || view.value.from || view.value.whatIf);

/** follow asks about a subject at the slider's moment. It asks nothing while the subject is "". */
function follow<T>(name: string, subjectOf: () => string, ask: (subject: string, at: string, signal: AbortSignal) => Promise<T>): ReadonlySignal<Result<T>> {
  return watch(() => {
    const [subject, at] = [subjectOf(), view.value.at];
    if (!subject) return null;
    const fetch = (signal: AbortSignal) => ask(subject, moment(at) || "now", signal);
    return { key: [name, subject, at], fetch, isFinal: (_, asked) => isSettled(at, asked), pace: "slow", delay: 200, subject };
  });
}

export const clients = follow("clients", selectedWorkload, getClients);
export const paths = follow("paths", () => (view.value.paths && !limit.value ? selectedWorkload() : ""), getPaths);
export const checked = follow("assertions", () => (showsOverview() ? "all" : ""), (_, at, signal) => getAssertions(at, signal));

/** Hop is a connection that policies allow. The map draws it, whether or not it has traffic. */
export interface Hop {
  id: string; // as that of a line
  from: Party;
  to: Party;
  port: string; // as a box has it, if the hop has just one
  places: number[]; // in the paths, from 1; none for a violation
  needsRoute: boolean; // only paths that need a route to a pod have it
}

const selectedAssertion = computed(() => view.value.assertion);

export const hops = computed<Hop[]>(() => {
  const all = new Map<string, Hop>();
  const add = (row: Opening, needsRoute: boolean, place?: number) => {
    const [from, to] = [row.from.party, row.to.party];
    const id = `${from.name} ${to.name}`;
    const hop = all.get(id) ?? { id, from, to, port: row.ports.toLowerCase(), places: [], needsRoute };
    hop.needsRoute &&= needsRoute;
    if (place && !hop.places.includes(place)) hop.places = [...hop.places, place].sort((a, b) => a - b);
    all.set(id, hop);
  };
  for (const p of paths.value.value?.paths.slice(0, most.paths) ?? []) p.hops.forEach((row, i) => add(row, p.needsRoute, i + 1));
  const assertion = checked.value.value?.assertions.find((a) => a.name === selectedAssertion.value);
  for (const v of assertion?.violations.slice(0, most.violations) ?? []) if (!v.closed) add(v.row, v.row.via?.kind === "route");
  return all.size ? [...all.values()] : none;
});
const none: Hop[] = []; // always the same, so that an answer without hops does not draw the map again

const drawn = new Map<string, Party>(); // the ends of all hops of this visit
const selectedEnd = computed(() => drawn.get(view.value.party));

/** hopEnds are the boxes that the hops need. One that the user clicks stays on the map, although that ends the hops. */
export const hopEnds = computed<Party[]>(() => {
  const ends = hops.value.flatMap((h) => [h.from, h.to]);
  for (const p of ends) if (!drawn.has(p.name)) drawn.set(p.name, p);
  return selectedEnd.value ? [...ends, selectedEnd.value] : ends;
});

/** including adds the parties that a list lacks. It takes them from known, which has the number of pods, if they are there. */
export function including(all: Party[], wanted: Party[], known: Party[]): Party[] {
  const names = new Set(all.map((p) => p.name));
  const missing = wanted.filter((p) => !names.has(p.name));
  return [...all, ...new Map(missing.map((p) => [p.name, known.find((k) => k.name === p.name) ?? p])).values()];
}
