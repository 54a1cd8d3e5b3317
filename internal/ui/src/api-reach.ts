// The answers of `varve audit reach` and `varve assertion check` for one moment.
import { call, list, num, type Json } from "./api-call";
import { logEvent, outsideClients, outsideServers, type LogEvent } from "./api-common";
import type { Party } from "./api-traffic";

export interface Peer {
  text: string; // "shop/web", "0.0.0.0/0 except 10.0.0.0/8"
  party: Party; // its box on the map
}

/** Via is what a client outside the cluster dials. */
export interface Via {
  kind: "load-balancer" | "external-ip" | "node-port" | "cluster-ip" | "host-port" | "route";
  service: string;
  address: string;
  port: number;
}

/** Opening says that one peer can connect to another. */
export interface Opening {
  from: Peer;
  to: Peer;
  via?: Via;
  ports: string; // "5432/TCP"
  onlyByAudit: boolean;
  onlySomeRequests: boolean;
  openedBy?: LogEvent;
}

export interface Path {
  hops: Opening[];
  needsRoute: boolean; // it begins at a pod's own address
}

export interface Reach {
  rows: Opening[];
  paths: Path[]; // those that need no route come first
  doubts: string[]; // what the server could not see, and what it assumes
}

export interface Violation {
  row: Opening;
  closed: boolean; // a connection that must work does not
  undo: string;
}

export interface Assertion {
  name: string;
  statement: string;
  description: string;
  state: "kept" | "violated" | "unmatched" | "undecided";
  violations: Violation[];
  reasons: string[]; // why it is unmatched or undecided
}

export interface Checked {
  assertions: Assertion[];
  doubts: string[];
}

function party(kind: string, name: string, outside: string): Party {
  switch (kind) {
    case "workload":
      return { name, kind, pods: 0 };
    case "dns-name":
      return { name, kind: "name", pods: 0 };
    case "node":
      return { name: name.replace(/^node:/, "node "), kind, pods: 0 };
    case "host":
      return { name: "the pod’s own node", kind: "node", pods: 0 };
    case "remote-node":
      return { name: "other nodes", kind: "node", pods: 0 };
    case "hidden":
      return { name: "workloads outside your namespaces", kind, pods: 0 };
    default:
      return { name: outside, kind: "outside", pods: 0 };
  }
}

function peer(p: Json, outside: string): Peer {
  const box = party(p.kind, p.name, outside);
  const except = list(p.except).length ? ` except ${p.except.join(", ")}` : "";
  const addresses = p.name === "0.0.0.0/0" || p.name === "::/0" ? `the internet (${p.name}${except})` : p.name + except;
  return { text: box.kind === "outside" ? addresses : box.name, party: box };
}

function opening(r: Json): Opening {
  return {
    from: peer(r.from, outsideClients),
    to: peer(r.to, outsideServers),
    via: r.via && { kind: r.via.kind, service: r.via.service ?? "", address: r.via.address ?? "", port: num(r.via.port) },
    ports: r.ports ?? "",
    onlyByAudit: r.onlyByAudit ?? false,
    onlySomeRequests: r.onlySomeRequests ?? false,
    openedBy: r.openedBy && logEvent(r.openedBy),
  };
}

/** An assertion that is not checked has its reason beside it, so its doubt would repeat that. */
const doubts = (r: Json): string[] => [...list(r.doubts), ...list(r.findings)].filter((f) => f.kind !== "assertion-unchecked").map((f) => String(f.text));

async function getReach(request: object, signal: AbortSignal): Promise<Reach> {
  const r = await call("ReachService/List", request, signal);
  const rows = list(r.rows).map(opening);
  const paths = list(r.paths).map((p): Path => {
    const hops = list(p.rows).map((i) => rows[num(i)]!);
    return { hops, needsRoute: hops[0]!.via?.kind === "route" };
  });
  return { rows, paths: paths.sort((a, b) => Number(a.needsRoute) - Number(b.needsRoute)), doubts: doubts(r) };
}

/** mostHops is the greatest number of connections in a path. */
export const mostHops = 4;

/** In these calls, at is a time in RFC 3339, or "now". */
export const getClients = (to: string, at: string, signal: AbortSignal): Promise<Reach> => getReach({ to, at }, signal);
export const getPaths = (to: string, at: string, signal: AbortSignal): Promise<Reach> => getReach({ from: "world", to, hops: mostHops, at }, signal);

export async function getAssertions(at: string, signal: AbortSignal): Promise<Checked> {
  const r = await call("ReachService/CheckAssertions", { at }, signal);
  const assertions = list(r.assertions).map((a): Assertion => ({
    name: a.name,
    statement: a.statement ?? "",
    description: a.description ?? "",
    state: a.state,
    violations: list(a.violations).map((v) => ({ row: opening(v.row), closed: v.closed ?? false, undo: v.undo ?? "" })),
    reasons: list(a.unchecked).map((u) => String(u.reason)),
  }));
  return { assertions, doubts: doubts(r) };
}
