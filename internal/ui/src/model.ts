// The data of the map: spots for workloads and others, and one line between two spots for all ports.
import type { LogEvent } from "./api-common";
import type { Party, Traffic, Way } from "./api-traffic";

export type Standing = "ok" | "over" | "refused" | "failing" | "broken";

export interface Spot extends Party {
  ns: string; // namespace; "" for everything outside
  short: string;
  gone: boolean; // seen earlier in this visit, but not at this moment
}

export interface Line {
  id: string;
  from: string;
  to: string;
  ways: Way[];
  standing: Standing;
  count: number; // flows, what was refused, or the attempts of an outage
  refusedBy: "egress" | "ingress";
  common: boolean; // DNS, a ping of a node, or a line to a spot to which most others also connect
}

/** Cause is what the log says about a refused connection. */
export type Cause =
  | { is: "event"; event: LogEvent; time: number } // this event changed it from allowed to denied
  | { is: "expiry"; name: string; time: number } // the address of a DNS name expired
  | { is: "new"; event: LogEvent } // it has been denied since this event created one of its ends
  | { is: "unknown"; reason: string }
  | { is: "asking" }
  | { is: "unasked" };

export interface Scene {
  spots: Spot[];
  lines: Line[];
  byName: Map<string, Spot>;
  byId: Map<string, Line>;
}

/** standingOf calls a way broken only if an open outage has it. It lets drops explain unanswered connections. */
export function standingOf(w: Way): Standing {
  if (w.listed) return w.listed.link.denied && !w.listed.stalled ? "broken" : "failing";
  if (w.over) return "over";
  return w.refused > 0 ? "refused" : w.failed > 0 ? "failing" : "ok";
}

export const isTroubled = (s: Standing): boolean => s !== "ok" && s !== "over";

const rank: Record<Standing, number> = { ok: 0, over: 1, refused: 2, failing: 3, broken: 4 };

function spot(p: Party, gone: boolean): Spot {
  const slash = p.kind === "workload" ? p.name.indexOf("/") : -1;
  return { ...p, ns: slash < 0 ? "" : p.name.slice(0, slash), short: p.name.slice(slash + 1), gone };
}

/**
 * scene makes the data of the map for a moment. Its spots are the parties that were seen during this visit.
 * They stay on the map even if they are gone, so that the others do not move.
 */
export function scene(t: Traffic, seen: Party[]): Scene {
  const present = new Set(t.parties.map((p) => p.name));
  const spots = seen.map((p) => spot(p, !present.has(p.name)));
  spots.sort((a, b) => (a.name < b.name ? -1 : 1));

  const lines = new Map<string, Line>();
  for (const w of t.ways) {
    const id = `${w.from} ${w.to}`;
    let l = lines.get(id);
    if (!l) {
      l = { id, from: w.from, to: w.to, ways: [], standing: "ok", count: 0, refusedBy: "ingress", common: false };
      lines.set(id, l);
    }
    l.ways.push(w);
  }
  const all = [...lines.values()];
  for (const l of all) finish(l);
  markCommon(all, spots.filter((s) => s.kind === "workload" && !s.gone).length);
  return { spots, lines: all, byName: new Map(spots.map((s) => [s.name, s])), byId: new Map(all.map((l) => [l.id, l])) };
}

function finish(l: Line): void {
  if (l.ways.length > 1) l.ways.sort((a, b) => rank[standingOf(b)] - rank[standingOf(a)] || b.allowed + b.refused - a.allowed - a.refused);
  const worst = l.ways[0]!;
  l.standing = standingOf(worst);
  l.refusedBy = worst.refusedBy;
  const links = new Set(l.ways.flatMap((w) => w.listed?.link ?? []));
  const counts = links.size ? [...links].map((link) => link.attempts) : l.ways.map((w) => (l.standing === "ok" ? w.allowed : w.refused || w.failed));
  l.count = counts.reduce((sum, n) => sum + n, 0);
}

/** markCommon marks lines that most workloads have. There are so many that they would hide the others. */
function markCommon(lines: Line[], workloads: number): void {
  const into = new Map<string, number>();
  const out = new Map<string, number>();
  for (const l of lines) {
    into.set(l.to, (into.get(l.to) ?? 0) + 1);
    out.set(l.from, (out.get(l.from) ?? 0) + 1);
  }
  const most = Math.max(7, workloads * 0.5);
  for (const l of lines) {
    const dns = l.ways.every((w) => w.port.startsWith("53/"));
    const probe = l.from.startsWith("node ") && l.ways.every((w) => w.port.includes("/icmp"));
    l.common = l.standing === "ok" && (dns || probe || into.get(l.to)! > most || out.get(l.from)! > most);
  }
}
