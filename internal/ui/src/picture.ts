// The scene of the slider's moment: the traffic, with what the report and the log say about it.
import { computed } from "@preact/signals";
import { partyNamed, type Party, type Way } from "./api-traffic";
import { corrected } from "./causes";
import { namespace, parties, traffic } from "./data";
import { scene, type Line, type Scene } from "./model";
import { namespaceOf } from "./namespace";
import { hopEnds, including } from "./reach";
import { reportedWays } from "./report";
import { view } from "./state";

const seenPeers = new Set<string>(); // "NAMESPACE PARTY"

/** partiesOf returns the parties in a namespace, and those that it was seen to have connections with. */
function partiesOf(ns: string, ways: Way[]): Party[] {
  for (const w of ways) seenPeers.add(`${ns} ${w.from}`).add(`${ns} ${w.to}`);
  return parties.value.filter((p) => namespaceOf(p.name) === ns || seenPeers.has(`${ns} ${p.name}`));
}

const outageEnds = new Map<string, Party>(); // of this visit

export const picture = computed<Scene | null>(() => {
  const t = traffic.value;
  if (!t) return null;
  const ways = reportedWays.value.map((w) => corrected(w));
  const ends = [...new Set(ways.filter((w) => w.listed).flatMap((w) => [w.from, w.to]))].map(partyNamed);
  for (const p of ends) outageEnds.set(p.name, p);
  const spots = namespace.value ? partiesOf(namespace.value, ways) : parties.value;
  const added = [...hopEnds.value, ...ends];
  const known = new Set(parties.value.map((p) => p.name));
  const present = [...t.parties, ...added.filter((p) => p.kind !== "workload" || !known.has(p.name))];
  const earlierEnds = [...outageEnds.values()].filter((p) => !namespace.value || seenPeers.has(`${namespace.value} ${p.name}`));
  return scene({ ...t, ways, parties: present }, including(spots, [...added, ...earlierEnds], parties.value));
});

export const selected = computed<Line | undefined>(() => {
  const { from, to } = view.value;
  return from ? picture.value?.byId.get(`${from} ${to}`) : undefined;
});
