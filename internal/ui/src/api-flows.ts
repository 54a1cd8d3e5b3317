// Single flows, and what the flow records cover.
import { CallError, list, ms, num, stream, type Json } from "./api-call";
import { apiName, asClient, asServer, flags, outsideClients, outsideServers, type Silent } from "./api-common";
import { volume, type Volume } from "./api-volume";

/** Period has times in RFC 3339, or how long ago. An empty end means now. */
export interface Period {
  since: string;
  until: string;
}

/** Coverage says on which flow records an answer rests. */
export interface Coverage {
  from: number;
  to: number;
  incomplete: boolean;
  nodes: { node: string; archived: boolean; copied: boolean; summariesUntil: number; begins: number; gaps: { from: number; to: number }[] }[]; // those that have answered
  silent: Silent[];
}

export interface FlowEnd {
  party: string; // its name on the map
  pod: string;
  address: string; // "" for several pods, and for those that the user may not see
}

export interface Flow {
  time: number;
  node: string;
  from: FlowEnd;
  to: FlowEnd;
  port: string;
  verdict: string; // "forwarded", "dropped", "audit"
  direction: string;
  reason: string;
  subject: string; // its request or name, with the result
  count: number; // 0: the connections were opened earlier
  dialled: string; // a Service with its port, or ""
  volume?: Volume; // not set: unknown
  stalls: number;
}

export interface Flows {
  flows: Flow[]; // the newest first
  coverage: Coverage;
}

/** FlowFilter has the selection on the map, and the table's own filters. */
export type FlowFilter = Record<"ns" | "from" | "to" | "party" | "node" | "source" | "destination" | "dport" | "verdict" | "text", string>;

export interface Request {
  text: string; // "GET /orders"
  flags: string; // of `varve audit why` for this request
  denied: boolean;
  result: string; // "200", "NXDOMAIN"; "": no answer
  count: number;
  latency: number;
  problem: string;
}

/** request returns the HTTP request, TLS connection or DNS question of a flow. */
export function request(f: Json): Request {
  const r = f.dns ?? f.request ?? {};
  return {
    text: f.dns ? `${r.type ?? ""} ${r.name ?? ""}` : r.method ? `${r.method} ${r.path ?? ""}` : `${r.protocol} ${r.host ?? ""}`,
    flags: flags(f.dns ? { dnsName: r.name } : { ...r, serverName: r.host }),
    denied: f.verdict === "DROPPED",
    result: String(r.rcode ?? r.status ?? ""),
    count: num(f.count),
    latency: ms(r.latencyNs),
    problem: r.problem ?? "",
  };
}

/** doubts returns the sentences about what the agent could not see. A silent node has a note of its own. */
export const doubts = (r: Json): string[] => list(r.doubts).filter((f) => f.kind !== "node-silent").map((f) => String(f.text));

export function coverage(c: Json): Coverage {
  const gaps = (n: Json) => list(n.gaps).map((g) => ({ from: ms(g.fromUnixNs), to: ms(g.toUnixNs) }));
  return {
    from: ms(c.fromUnixNs),
    to: ms(c.toUnixNs),
    incomplete: c.incomplete ?? false,
    nodes: list(c.nodes).filter((n) => !n.problem).map((n) => ({
      node: n.node,
      archived: n.archived ?? false,
      copied: n.copied ?? false,
      summariesUntil: ms(n.summariesUntilUnixNs),
      begins: ms(n.recordedFromUnixNs),
      gaps: gaps(n),
    })),
    silent: list(c.nodes).filter((n) => n.problem).map((n) => ({ node: n.node, reason: n.problem })),
  };
}

function flow(f: Json): Flow {
  const end = (p: Json, named: typeof asClient): FlowEnd => ({ party: named(p?.mapName || p?.workload), pod: p?.pod ?? "", address: p?.address || p?.cidr || "" });
  const r = f.request || f.dns ? request(f) : null;
  return {
    time: ms(f.lastUnixNs),
    node: f.node ?? "",
    from: end(f.source, asClient),
    to: end(f.destination, asServer),
    port: portText(String(f.protocol).toLowerCase(), `${num(f.port)}${f.lastPort ? `-${f.lastPort}` : ""}`),
    verdict: String(f.verdict).toLowerCase(),
    direction: f.direction ?? "",
    reason: (f.dropReason ?? "") + (f.untracked ? " (no conntrack entry)" : ""),
    subject: r ? r.text + (r.result && ` → ${r.result}`) : "",
    count: num(f.count),
    dialled: f.dialledService ? `${f.dialledService}:${num(f.dialledPort)}` : "",
    volume: f.volume && volume(f.volume),
    stalls: num(f.stalled),
  };
}

/** portText writes a port as the commands take it: "53/udp". A protocol without ports is "gre" or "253/ip". */
function portText(protocol: string, ports: string): string {
  if (["tcp", "udp", "sctp", "icmp", "icmpv6", "no ip"].includes(protocol)) return `${ports}/${protocol}`;
  return /^\d+$/.test(protocol) ? `${protocol}/ip` : protocol;
}

async function observe(period: Period, more: object, signal: AbortSignal): Promise<Flows> {
  const all = await stream("FlowService/Observe", { ...period, allNodes: true, ...more }, signal);
  return { flows: all.flatMap((r) => (r.flow ? flow(r.flow) : [])).sort((a, b) => b.time - a.time), coverage: coverage(all.find((r) => r.coverage)?.coverage) };
}

/** getFlows gets the last flows of all nodes. */
export async function getFlows(period: Period, { ns, dport, verdict, ...names }: FlowFilter, last: number, signal: AbortSignal): Promise<Flows> {
  const port = /^\s*(?:([a-z]\w*|\d{1,3}\/ip)|(\d{1,5})(?:\/(\w+))?)?\s*$/i.exec(dport);
  const noPort = new CallError("invalid_argument", `"${dport}" is no port. Give a number, one with its protocol such as 53/udp, or a protocol such as gre.`);
  if (!port) throw noPort;
  const one = (value?: string) => (value ? [value] : []);
  const map = { ...names, from: apiName(names.from), to: apiName(names.to), source: apiName(names.source), destination: apiName(names.destination) };
  if (map.party === outsideClients) Object.assign(map, { party: "", from: "world" });
  if (map.party === outsideServers) Object.assign(map, { party: "", to: "world" });
  try {
    return await observe(period, { last, filter: { map, pods: one(ns && `${ns}/`), ports: one(port[2]), protocols: one(port[1] ?? port[3]), verdicts: one(verdict) } }, signal);
  } catch (e) {
    throw e instanceof CallError && e.message.includes("filter.protocols[") ? noPort : e; // only the agent knows their names
  }
}
