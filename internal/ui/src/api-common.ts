// The parts that several answers of the API have.
import { list, ms, num, type Json } from "./api-call";

// The API calls everybody outside "world". The page has two boxes, so that no path seems to lead out of the cluster and back in.
export const outsideClients = "world (clients)";
export const outsideServers = "world (servers)";
export const asClient = (name = ""): string => (name === "world" ? outsideClients : name);
export const asServer = (name = ""): string => (name === "world" ? outsideServers : name);
export const apiName = (name: string) => (name === outsideClients || name === outsideServers ? "world" : name);

/** Refusal is a request or a name that was refused. */
export interface Refusal {
  kind: "request" | "server_name" | "dns_name";
  text: string; // "GET api:8080/orders", "api.example.com"
  flags: string; // of `varve audit why`
  question: object; // the same for its API
}

export interface Silent {
  node: string;
  reason: string;
}

export interface LogEvent {
  revision: number;
  time: number;
  kind: string;
  stream: string;
  actor: string; // "" if the user may not see it; then stream may be empty too
  text: string;
  act: string; // "changed policy shop/db"
  roles: string[];
  kept: boolean;
  reported: boolean; // by a node, Kubernetes or the leader, not applied by a user; known only on the timeline
}

export interface Mark {
  first: number;
  last: number;
  allows: boolean;
  text: string;
}

export interface Source {
  name: string;
  revision: number;
  yaml: string; // "" if the user may not see it, or the log lacks it
  marks: Mark[];
}

export function logEvent(e: Json): LogEvent {
  return {
    revision: num(e.revision),
    time: ms(e.timeUnixNs),
    kind: e.kind ?? "",
    stream: e.stream ?? "",
    actor: e.actor ?? "",
    text: e.text ?? "",
    act: e.act ?? "",
    roles: list(e.roles),
    kept: e.kept ?? false,
    reported: e.owner === "reported",
  };
}

export function source(s: Json): Source {
  return {
    name: s.name ?? "",
    revision: num(s.revision),
    yaml: s.yaml ?? "",
    marks: list(s.marks).map((m) => ({ first: num(m.first), last: num(m.last), allows: m.allows ?? false, text: m.text ?? "" })),
  };
}

const quote = (s: string) => (/^[\w./:=-]+$/.test(s) ? s : `'${s.replace(/'/g, "'\\''")}'`);

/** flags returns the flags of `varve audit why` for a RequestQuestion. */
export function flags(q: Json): string {
  if (q.dnsName) return `--dns-name ${quote(q.dnsName)}`;
  if (!q.method) return `--server-name ${quote(q.serverName ?? "")}`;
  return `--method ${quote(q.method)} --path ${quote(q.path ?? "/")} --host ${quote(q.host ?? "")}`;
}

export const refusal = (r: Json): Refusal | undefined => r && { kind: String(r.kind).toLowerCase() as Refusal["kind"], text: r.text ?? "", flags: flags(r.question ?? {}), question: r.question };
