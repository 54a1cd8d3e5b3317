// Calls of varve's API. The answers are converted for the page: numbers instead of strings, and times in
// milliseconds. Names in answers may come from the network, so the page must show them only as text, never as
// HTML.

export type Kind = "workload" | "name" | "outside" | "node";

export interface Party {
  name: string; // "shop/web", "api.example.com", "world", "node one"
  kind: Kind;
  pods: number;
}

export interface Way {
  pair: number; // number of the pair of workloads, the same for all ports
  from: string;
  to: string;
  port: string; // "5432/tcp"
  allowed: number;
  refused: number;
  audited: number;
  reason: string;
  refusedBy: "egress" | "ingress";
  since: number; // time of the first drop
  worked: number; // last time that it worked before the drops; 0: never
}

export interface Silent {
  node: string;
  reason: string;
}

export interface Traffic {
  revision: number;
  from: number;
  to: number;
  parties: Party[];
  ways: Way[];
  silent: Silent[];
}

export interface LogEvent {
  revision: number;
  time: number;
  kind: string;
  stream: string;
  actor: string;
  text: string;
  roles: string[];
  kept: boolean;
}

export interface Part {
  allowed: number;
  refused: number;
  broken: number;
}

export interface Break {
  from: string;
  to: string;
  port: string;
  since: number;
  until: number;
  drops: number;
}

export interface Timeline {
  from: number;
  to: number;
  recorded: number;
  parts: Part[];
  changes: LogEvent[];
  breaks: Break[];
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
  yaml: string;
  marks: Mark[];
}

export interface Side {
  direction: string;
  subject: string;
  allowed: boolean;
  reason: string;
}

export interface Request {
  text: string; // "GET /orders"
  command: string; // flags of `varve audit why` for this request
  denied: boolean;
  status: number;
  count: number;
  latency: number;
  problem: string;
}

export interface Explanation {
  from: string;
  to: string;
  seen: number;
  node: string;
  problem: string;
  enforcement: string;
  outcome: string;
  revision: number;
  sides: Side[];
  events: LogEvent[];
  flip?: { revision: number; time: number; before: string; after: string; event?: LogEvent };
  policies: Source[];
  before?: Source;
  requests: Request[];
}

export interface Verdicts {
  flows: number;
  events: number;
  unexplained: number;
  node: string;
  from: number;
  to: number;
  gaps: number;
  groups: { from: string; to: string; port: string; was: string; is: string; because: string; events: number; flows: number }[];
}

/** Change is the effect of `apply` on one policy. */
export interface Change {
  name: string;
  action: "created" | "configured" | "unchanged";
  revision: number;
}

export interface About {
  cluster: string;
  node: string;
  version: string;
}

export class CallError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- the result of JSON.parse
type Json = any;

async function call(method: string, request: object, signal?: AbortSignal): Promise<Json> {
  let answer: Response;
  try {
    answer = await fetch(`api/varve.v1.${method}`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(request),
      signal,
    });
  } catch (e) {
    if (signal?.aborted) throw e;
    throw new CallError("unreachable", "varve ui does not answer. Start it again, and open the printed link.");
  }
  const body = await answer.json().catch(() => ({}));
  if (!answer.ok) throw new CallError(body.code ?? String(answer.status), body.message ?? answer.statusText);
  return body;
}

const num = (x: unknown): number => Number(x ?? 0);
const ms = (ns: unknown): number => num(ns) / 1e6;
const list = (x: Json): Json[] => x ?? [];

function logEvent(e: Json): LogEvent {
  return {
    revision: num(e.revision),
    time: ms(e.timeUnixNs),
    kind: e.kind ?? "",
    stream: e.stream ?? "",
    actor: e.actor ?? "",
    text: e.text ?? "",
    roles: list(e.roles),
    kept: e.kept ?? false,
  };
}

function source(s: Json): Source {
  return {
    name: s.name ?? "",
    revision: num(s.revision),
    yaml: s.yaml ?? "",
    marks: list(s.marks).map((m) => ({ first: num(m.first), last: num(m.last), allows: m.allows ?? false, text: m.text ?? "" })),
  };
}

const quote = (s: string) => (/^[\w./:=-]+$/.test(s) ? s : `'${s.replace(/'/g, "'\\''")}'`);

function request(f: Json): Request {
  const r = f.request ?? {};
  const tls = !r.method;
  return {
    text: tls ? `${r.protocol} ${r.host ?? ""}` : `${r.method} ${r.path ?? ""}`,
    command: tls ? `--server-name ${quote(r.host ?? "")}` : `--method ${quote(r.method)} --path ${quote(r.path ?? "/")} --host ${quote(r.host ?? "")}`,
    denied: f.verdict === "DROPPED",
    status: num(r.status),
    count: num(f.count),
    latency: ms(r.latencyNs),
    problem: r.problem ?? "",
  };
}

/** getMap gets the traffic of a moment. at is a time in RFC 3339, or "" for now. */
export async function getMap(at: string, seconds: number, signal?: AbortSignal): Promise<Traffic> {
  const r = await call("TrafficService/Map", { at, seconds }, signal);
  const parties: Party[] = list(r.parties).map((p) => ({
    name: p.name ?? "",
    kind: String(p.kind ?? "").toLowerCase() as Kind,
    pods: num(p.pods),
  }));
  return {
    revision: num(r.at?.revision),
    from: ms(r.fromUnixNs),
    to: ms(r.toUnixNs),
    parties,
    ways: list(r.lines).map((l) => ({
      pair: num(l.from) * parties.length + num(l.to),
      from: parties[num(l.from)]?.name ?? "",
      to: parties[num(l.to)]?.name ?? "",
      port: l.port ?? "",
      allowed: num(l.allowed),
      refused: num(l.refused),
      audited: num(l.audited),
      reason: l.reason ?? "",
      refusedBy: l.refusedBy ?? "ingress",
      since: ms(l.refusedSinceUnixNs),
      worked: ms(l.workedUntilUnixNs),
    })),
    silent: list(r.silent).map((s) => ({ node: s.node ?? "", reason: s.reason ?? "" })),
  };
}

export async function getTimeline(since: string, until: string, parts: number, signal?: AbortSignal): Promise<Timeline> {
  const r = await call("TrafficService/Timeline", { since, until, parts }, signal);
  return {
    from: ms(r.fromUnixNs),
    to: ms(r.toUnixNs),
    recorded: ms(r.recordedFromUnixNs),
    parts: list(r.parts).map((p) => ({ allowed: num(p.allowed), refused: num(p.refused), broken: num(p.broken) })),
    changes: list(r.changes).map(logEvent),
    breaks: list(r.breaks).map((b) => ({
      from: b.from ?? "",
      to: b.to ?? "",
      port: b.port ?? "",
      since: ms(b.fromUnixNs),
      until: ms(b.toUnixNs),
      drops: num(b.drops),
    })),
  };
}

export async function explain(way: { from: string; to: string; port: string }, at: string, seconds: number, signal?: AbortSignal): Promise<Explanation> {
  const r = await call("TrafficService/Explain", { from: way.from, to: way.to, port: way.port, at, seconds }, signal);
  const why = r.why ?? {};
  return {
    from: r.from ?? "",
    to: r.to ?? "",
    seen: ms(r.seenUnixNs),
    node: r.node ?? "",
    problem: r.problem ?? "",
    enforcement: r.enforcement ?? "",
    outcome: why.outcome ?? "",
    revision: num(why.revision),
    sides: list(why.sides).map((s) => ({ direction: s.direction ?? "", subject: s.subject ?? "", allowed: s.allowed ?? false, reason: s.reason ?? "" })),
    events: list(why.events).map(logEvent),
    flip: why.flip && {
      revision: num(why.flip.revision),
      time: ms(why.flip.timeUnixNs),
      before: why.flip.before ?? "",
      after: why.flip.after ?? "",
      event: why.flip.event && logEvent(why.flip.event),
    },
    policies: list(r.policies).map(source),
    before: r.before && source(r.before),
    requests: list(r.requests).map(request),
  };
}

/** replay tests which recorded flows would have another verdict with the policies in the manifest. */
export async function replay(manifest: string, since: string, until: string, signal?: AbortSignal): Promise<Verdicts> {
  const r = await call("AuditService/Replay", { manifest, source: "the text", since, until }, signal);
  return {
    flows: num(r.flows),
    events: num(r.events),
    unexplained: num(r.unexplained) + num(r.tooOld),
    node: r.node ?? "",
    from: ms(r.fromUnixNs),
    to: ms(r.toUnixNs),
    gaps: list(r.gaps).length,
    groups: list(r.groups).map((g) => ({
      from: g.mapFrom ?? "",
      to: g.mapTo ?? "",
      port: g.port ?? "",
      was: g.was ?? "",
      is: g.is ?? "",
      because: g.because ?? "",
      events: num(g.events),
      flows: num(g.flows),
    })),
  };
}

export async function about(): Promise<About> {
  const r = await call("AgentService/Status", {});
  return { cluster: r.cluster ?? "", node: r.node ?? "", version: r.version ?? "" };
}

let rights: Promise<boolean>;

/** mayChange tells whether the page may apply policies. */
function mayChange(): Promise<boolean> {
  return (rights ??= fetch("api/rights").then((r) => r.json()).then((r) => r.changes === true, () => false));
}

/** apply applies policies. With dryRun it only returns what would change. It returns null if the page may not apply policies. */
export async function apply(manifest: string, dryRun: boolean, signal?: AbortSignal): Promise<Change[] | null> {
  if (!(await mayChange())) return null;
  const r = await call("PolicyService/Apply", { manifest, source: "the text", dryRun }, signal);
  return list(r.policies).map((a) => ({
    name: [a.ref?.namespace, a.ref?.name].filter(Boolean).join("/"),
    action: String(a.action ?? "").toLowerCase() as Change["action"],
    revision: num(a.revision),
  }));
}
