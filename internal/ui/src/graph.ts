// Chooses the boxes and links of the map. The choice rests on all that was seen during this visit, not on one
// moment, so that the map stays as it is while the slider moves.
import { outsideClients } from "./api-common";
import type { Line, Scene, Spot } from "./model";
import { touches } from "./namespace";
import type { Hop } from "./reach";

/** Box is one spot, or all spots of a namespace that have no box of their own. */
export interface Box {
  id: string; // the spot's name, or "NAMESPACE/"
  ns: string; // "" for everything outside
  group: string; // the frame that it stands in; "": none
  folded: number; // number of spots in it; 0 for the box of one spot
  ports: string[]; // on which its links arrive
}

/** Link stands for all lines from one box to another. */
export interface Link {
  id: string;
  from: string;
  to: string;
  port: string; // at which it arrives
  lines: string[];
}

export interface Graph {
  focus: string; // another focus is another map
  boxes: Box[];
  links: Link[];
  reduced: boolean; // it has too many lines to show them all
}

/** Wish is what the user wants to see. */
export interface Wish {
  ns: string;
  party: string;
  all: boolean;
  lines: Set<string>; // these must be on the map
  hops: Hop[]; // these too, each with its own link and boxes, even without traffic
}

/** What a person can still read in one window. The server's limits are higher. */
const most = { workloads: 60, lines: 110, urgent: 24, opened: 30, linesOfOpened: 44, neighbours: 40, namespaces: 60, outside: 12 };

/** Known is a line that was seen during this visit. */
interface Known {
  id: string;
  from: string;
  to: string;
  ports: Set<string>;
  weight: number; // its count when it was first seen
  common: boolean; // at every moment
  broken: number; // number of the last scene in which it was broken; 0: none
}

const known = new Map<string, Known>();
const shownBefore = new Map<string, Set<string>>(); // ids of links, by focus
let scenes = 0;

function remember(lines: Line[]): void {
  scenes++;
  for (const l of lines) {
    if (l.from === l.to) continue;
    const k = known.get(l.id) ?? { id: l.id, from: l.from, to: l.to, ports: new Set(), weight: l.count, common: true, broken: 0 };
    for (const w of l.ways.slice(0, 20)) k.ports.add(w.port);
    k.common &&= l.common;
    if (l.standing === "broken" || l.standing === "failing") k.broken = scenes;
    known.set(l.id, k);
  }
}

const byId = (a: { id: string }, b: { id: string }) => (a.id < b.id ? -1 : 1);
const ends = (l: { from: string; to: string }) => [l.from, l.to];

/** choose returns the graph for a scene. Lines that are broken or wished come first, then the busiest. */
export function choose(scene: Scene, wish: Wish): Graph {
  remember(scene.lines);
  const nsOf = (name: string) => scene.byName.get(name)?.ns ?? "";
  const workloads = scene.spots.filter((s) => s.ns);
  const namespaces = [...new Set(workloads.map((s) => s.ns))];
  const urgency = (k: Known) => (wish.lines.has(k.id) ? scenes + 1 : k.broken);
  const wished = [...known.values()].filter((k) => !wish.ns || touches(k, wish.ns));
  const sorted = wished.sort((a, b) => urgency(b) - urgency(a) || b.weight - a.weight || byId(a, b));
  const lines = sorted.filter((k) => !k.common || wish.all || urgency(k));
  const folding = workloads.length > most.workloads;
  const reduced = folding || lines.length > most.lines;
  const hopEnds = wish.hops.flatMap((h) => [h.from.name, h.to.name]);

  if (reduced && scene.byName.has(wish.party)) {
    const own = sorted.filter((k) => ends(k).includes(wish.party)).slice(0, most.neighbours);
    const shown = new Set([wish.party, ...own.flatMap(ends), ...hopEnds]);
    return { focus: wish.party, reduced, ...assemble(scene.spots, shown, withHops(merge(own, (name) => name), wish.hops), []) };
  }

  const open = !folding ? "" : namespaces.length === 1 ? namespaces[0]! : namespaces.includes(wish.ns) ? wish.ns : "";
  const near = open ? lines.filter((k) => ends(k).some((name) => nsOf(name) === open) || wish.lines.has(k.id)) : lines;
  const urgent = near.filter(urgency).slice(0, most.urgent);
  const named = [...new Set([...near.flatMap(ends), ...workloads.map((s) => s.name)])];
  const shown = new Set([
    ...urgent.flatMap(ends),
    ...hopEnds,
    ...named.filter((name) => name === outsideClients), // the folded box for the outside is one of servers
    ...named.filter((name) => !nsOf(name)).slice(0, most.outside),
    ...(folding ? named.filter((name) => open && nsOf(name) === open).slice(0, most.opened) : workloads.map((s) => s.name)),
  ]);

  const focus = `${wish.ns}/`;
  const before = shownBefore.get(focus);
  const first = new Set(urgent.map((k) => k.id));
  const merged = merge(near, (name) => (shown.has(name) ? name : `${nsOf(name)}/`));
  // Each box gets its busiest link, so that it does not look idle.
  const busiest = new Set(new Map(merged.toReversed().flatMap((l) => ends(l).map((id) => [id, l] as const))).values());
  const rank = (l: Link) => (first.has(l.id) ? 3 : before?.has(l.id) ? 2 : busiest.has(l) ? 1 : 0);
  const room = !folding ? most.lines : urgent.length + (open ? most.linesOfOpened : Math.min(most.namespaces, 12 + namespaces.length));
  const links = withHops(merged.sort((a, b) => rank(b) - rank(a)).slice(0, room), wish.hops);
  const linked = new Set(links.flatMap(ends));
  for (const name of shown) if (reduced && !nsOf(name) && !linked.has(name)) shown.delete(name);
  shownBefore.set(focus, new Set(links.map((l) => l.id)));
  return { focus, reduced, ...assemble(scene.spots, shown, links, open ? [open] : namespaces.slice(0, most.namespaces)) };
}

/** withHops adds a link for each hop that has none. */
function withHops(links: Link[], hops: Hop[]): Link[] {
  const missing = hops.filter((h) => h.from.name !== h.to.name && !links.some((l) => l.id === h.id));
  return [...links, ...missing.map((h) => ({ id: h.id, from: h.from.name, to: h.to.name, port: h.port, lines: known.has(h.id) ? [h.id] : [] }))];
}

/** merge makes one link of all lines between the same boxes. The busiest links come first. */
function merge(lines: Known[], boxOf: (name: string) => string): Link[] {
  const links = new Map<string, Link & { weight: number }>();
  for (const k of lines) {
    const [from, to] = [boxOf(k.from), boxOf(k.to)];
    if (from === to) continue;
    const id = `${from} ${to}`;
    const link = links.get(id) ?? { id, from, to, port: [...k.ports][0]!, lines: [], weight: 0 };
    link.lines.push(k.id);
    link.weight += k.weight;
    links.set(id, link);
  }
  return [...links.values()].sort((a, b) => b.weight - a.weight);
}

/** assemble makes the boxes: for the shown spots, for the ends of the links, and for the given namespaces. */
function assemble(spots: Spot[], shown: Set<string>, links: Link[], namespaces: string[]): Pick<Graph, "boxes" | "links"> {
  const needed = new Set([...links.flatMap(ends), ...namespaces.map((ns) => `${ns}/`)]);
  const framed = new Set(spots.filter((s) => shown.has(s.name)).map((s) => s.ns));
  const boxes = new Map<string, Box>();
  for (const s of spots) {
    const own = shown.has(s.name);
    const id = own ? s.name : `${s.ns}/`;
    if (!own && !needed.has(id)) continue;
    const box = boxes.get(id) ?? { id, ns: s.ns, group: framed.has(s.ns) ? s.ns : "", folded: 0, ports: [] };
    if (!own) box.folded++;
    boxes.set(id, box);
  }
  for (const box of boxes.values()) {
    if (box.folded) continue;
    const ports = links.filter((l) => l.to === box.id).flatMap((l) => l.lines.flatMap((id) => [...known.get(id)!.ports]));
    box.ports = [...new Set(ports)].sort((a, b) => parseInt(a) - parseInt(b) || (a < b ? -1 : 1));
  }
  return { boxes: [...boxes.values()].sort(byId), links: links.sort(byId) };
}
