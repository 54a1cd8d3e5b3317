// The map and the timeline.
import { call, list, ms, num, post, type Json } from "./api-call";
import { asClient, asServer, logEvent, outsideClients, outsideServers, refusal, type LogEvent, type Refusal, type Silent } from "./api-common";
import type { Period } from "./api-flows";
import type { BrokenLink, Outage } from "./api-outages";
import { volume, zoneVolume, type Volume, type ZoneVolume } from "./api-volume";

export type Kind = "workload" | "name" | "outside" | "node" | "service" | "hidden"; // hidden: workloads that a team may not see

export interface Party {
  name: string; // "shop/web", "api.example.com", "world (clients)", "node one"
  kind: Kind;
  pods: number;
}

export interface Way {
  from: string;
  to: string;
  port: string; // "5432/tcp"
  allowed: number;
  refused: number;
  audited: number;
  failed: number; // allowed, but refused by the server or unanswered; 0 if each server has answered since
  failedAt: number;
  answeredAt: number;
  volume?: Volume; // not set: unknown
  zones: ZoneVolume[];
  stalls: number; // answered connections whose data then went unacknowledged
  stalledAt: number;
  dialled: string[]; // "shop/web at 80/tcp"
  reason: string;
  refusedBy: "egress" | "ingress";
  since: number; // time of the first drop
  refusedAt: number; // and of the last one
  worked: number; // last time that it worked before the drops; 0: never
  listed?: { outage: Outage; link: BrokenLink; stalled: boolean }; // its open outage; stalled: the failures are on another line
  over?: boolean; // its failures have ended
  refusal?: Refusal; // set if a proxy has refused something on the open connection
}

/** Sketch and Plan are LayoutGraph and Layout of the Go package internal/ui. */
export interface Sketch {
  boxes: { group: string; height: number }[];
  lines: { from: number; to: number }[];
}

export interface Plan {
  boxes: { column: number; top: number }[];
  lines: number[][];
  frames: { group: string; first: number; last: number; top: number; bottom: number }[];
}

export interface Traffic {
  past: boolean; // it is not about the present
  revision: number;
  from: number;
  to: number;
  parties: Party[];
  ways: Way[];
  silent: Silent[];
  emptyServices: EmptyService[];
  countsLongerTime: boolean; // a summary has summed up flows that reach out of the period
}

/** EmptyService is a service without a ready backend, or a deleted one that clients still dial. */
export interface EmptyService {
  name: string;
  port: string;
  revision: number; // of its last change
}

export interface Part {
  allowed: number;
  refused: number;
  broken: number;
}

export interface Timeline {
  from: number;
  to: number;
  recorded: number;
  parts: Part[];
  changes: LogEvent[];
  omitted: number; // older changes that are not listed
  silent: Silent[];
}

export interface Pulse {
  now: number; // the end of the flow record
  leaderLost: string; // why newer changes may be missing; empty if the node has a leader
}

/** getPlan lets the page's server arrange the map. */
export async function getPlan(sketch: Sketch, signal: AbortSignal): Promise<Plan> {
  const r = await (await post("layout", "application/json", JSON.stringify(sketch), signal)).json();
  return { boxes: list(r.boxes), lines: list(r.lines), frames: list(r.frames) };
}

function way(from: string, to: string, l: Json): Way {
  return {
    from,
    to,
    port: l.port ?? "",
    allowed: num(l.allowed),
    refused: num(l.refused),
    audited: num(l.audited),
    failed: num(l.failed),
    failedAt: ms(l.failedUnixNs),
    answeredAt: ms(l.answeredUnixNs),
    volume: l.volume && volume(l.volume),
    zones: list(l.zones).map(zoneVolume),
    stalls: num(l.stalled),
    stalledAt: ms(l.stalledUnixNs),
    dialled: list(l.dialled).map((d: { name: string; port: string }) => `${d.name} at ${d.port}`),
    reason: l.reason ?? "",
    refusedBy: l.refusedBy ?? "ingress",
    since: ms(l.refusedSinceUnixNs),
    refusedAt: ms(l.refusedUnixNs),
    worked: ms(l.workedUntilUnixNs),
    refusal: refusal(l.refusal),
  };
}

/** idleWay returns a way without flows. */
export const idleWay = (from: string, to: string, port: string): Way => way(from, to, { port });

/** partyNamed returns the box for a name of the map. */
export function partyNamed(name: string): Party {
  const [word, rest] = name.split(" ");
  const kind = word === "world" ? "outside" : rest && (word === "service" || word === "node") ? word : name.includes("/") ? "workload" : "name";
  return { name, kind, pods: 0 };
}

const silentNodes = (r: Json): Silent[] => list(r.silent).map((s) => ({ node: s.node ?? "", reason: s.reason ?? "" }));

/** getMap gets the traffic of a moment. at is a time in RFC 3339, or "" for now. */
export async function getMap(at: string, seconds: number, signal: AbortSignal): Promise<Traffic> {
  const r = await call("TrafficService/Map", { at, seconds }, signal);
  const parties: Party[] = list(r.parties).map((p) => ({
    name: p.name ?? "",
    kind: String(p.kind ?? "").toLowerCase() as Kind,
    pods: num(p.pods),
  }));
  const ways = list(r.lines).map((l) => way(asClient(parties[num(l.from)]?.name), asServer(parties[num(l.to)]?.name), l));
  const outside = [outsideClients, outsideServers].filter((name) => ways.some((w) => w.from === name || w.to === name));
  return {
    past: at !== "",
    revision: num(r.at?.revision),
    from: ms(r.fromUnixNs),
    to: ms(r.toUnixNs),
    parties: parties.flatMap((p) => (p.name === "world" ? outside.map((name) => ({ ...p, name })) : p)),
    ways,
    countsLongerTime: r.countsLongerTime === true,
    emptyServices: list(r.emptyServices).map((s) => ({ name: s.name ?? "", port: s.port ?? "", revision: num(s.revision) })),
    silent: silentNodes(r),
  };
}

export async function getTimeline(period: Period, parts: number, ns: string, signal: AbortSignal): Promise<Timeline> {
  const r = await call("TrafficService/Timeline", { ...period, parts, namespaces: ns ? [ns] : [] }, signal);
  return {
    from: ms(r.fromUnixNs),
    to: ms(r.toUnixNs),
    recorded: ms(r.recordedFromUnixNs),
    parts: list(r.parts).map((p) => ({ allowed: num(p.allowed), refused: num(p.refused), broken: num(p.broken) })),
    changes: list(r.changes).map(logEvent),
    omitted: num(r.changesOmitted),
    silent: silentNodes(r),
  };
}

/** getPulse is cheap, and asks no other node. */
export async function getPulse(signal: AbortSignal): Promise<Pulse> {
  const r = await call("TrafficService/Timeline", { since: "1s", parts: 1, thisNode: true }, signal);
  return { now: ms(r.toUnixNs), leaderLost: r.leaderLost ?? "" };
}
