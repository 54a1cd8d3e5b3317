// Calls of varve's API. The answers are converted for the page: numbers instead of strings, and times in
// milliseconds. Names in answers may come from the network, so the page must show them only as text, never as
// HTML.

export type Kind = "workload" | "name" | "outside" | "node" | "service";

// The API calls everybody outside "world". The page has two boxes, so that no path seems to lead out of the cluster and back in.
export const outsideClients = "world (clients)";
export const outsideServers = "world (servers)";
export const asClient = (name = ""): string => (name === "world" ? outsideClients : name);
export const asServer = (name = ""): string => (name === "world" ? outsideServers : name);
const apiName = (name: string) => (name === outsideClients || name === outsideServers ? "world" : name);

export interface Party {
  name: string; // "shop/web", "api.example.com", "world (clients)", "node one"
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
  failed: number; // allowed, but refused by the server or unanswered; 0 if each server has answered since
  failedAt: number;
  reason: string;
  refusedBy: "egress" | "ingress";
  since: number; // time of the first drop
  worked: number; // last time that it worked before the drops; 0: never
  over?: boolean; // the log says that its last outage has ended
  refusal?: Refusal; // set if a proxy has refused something on the open connection
}

/** Refusal is a request or a name that was refused. */
export interface Refusal {
  kind: "request" | "server_name" | "dns_name";
  text: string; // "GET api:8080/orders", "api.example.com"
  flags: string; // of `varve audit why`
  question: object; // the same for its API
}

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
  gone: string[]; // the nodes that lack flows of the period for good
  nodes: { node: string; archived: boolean; copied: boolean; summariesUntil: number; begins: number; gaps: { from: number; to: number }[] }[]; // those that have answered
  silent: Silent[];
}

export interface FlowEnd {
  party: string; // its name on the map
  pod: string;
  address: string;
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
  count: number;
}

export interface Flows {
  flows: Flow[]; // the newest first
  coverage: Coverage;
}

/** FlowFilter has the selection on the map, and the table's own filters. */
export type FlowFilter = Record<"from" | "to" | "party" | "node" | "source" | "destination" | "dport" | "verdict" | "text", string>;

/** Sketch and Plan are Graph and Plan of the Go package ui/internal/layout. */
export interface Sketch {
  boxes: { group: string; height: number }[];
  lines: { from: number; to: number }[];
}

export interface Plan {
  boxes: { column: number; top: number }[];
  lines: number[][];
  frames: { group: string; first: number; last: number; top: number; bottom: number }[];
}

export interface Silent {
  node: string;
  reason: string;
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

export interface LogEvent {
  revision: number;
  time: number;
  kind: string;
  stream: string;
  actor: string;
  text: string;
  roles: string[];
  kept: boolean;
  reported: boolean; // by a node, Kubernetes or the leader, not applied by a user; known only on the timeline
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
  refusal?: Refusal;
}

export interface Timeline {
  from: number;
  to: number;
  recorded: number;
  parts: Part[];
  changes: LogEvent[];
  omitted: number; // older changes that are not listed
  leaderLost: string; // why newer changes may be missing; empty if the node has a leader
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
  flags: string; // of `varve audit why` for this request
  denied: boolean;
  result: string; // "200", "NXDOMAIN"; "": no answer
  count: number;
  latency: number;
  problem: string;
}

/** Answer is that of `varve audit why`. */
export interface Answer {
  outcome: string;
  reason: string; // "policy", "no-backend"
  explanation: string;
  caveat: string; // what the log cannot know
  revision: number;
  sides: Side[];
  events: LogEvent[];
  flip?: Flip;
  diagnosis?: Diagnosis;
  evidence?: Evidence;
}

/** Evidence is what the flow records have of the connections in a question. */
export interface Evidence {
  text: string;
  alarming: boolean; // it says something else than the verdict
  backends: { name: string; address: string; answered: number; refused: number; unanswered: number; dropped: number; worked: number; failing: boolean }[];
  changes: LogEvent[];
}

/** Effect says what else a remedy does. */
export interface Effect {
  text: string;
  examples: string[];
}

/** Diagnosis says what a denied connection would need undone. */
export interface Diagnosis {
  finding: string; // "broken", "never-worked", "no-undoing"
  text: string;
  causes: LogEvent[];
  alsoUndone: LogEvent[];
  commands: string[];
  names: string[]; // by which the client's workload has known the destination
  effect?: Effect;
  allow?: { command: string; effect?: Effect }; // the narrowest policy
}

/** Flip is a change of an Answer. */
export interface Flip {
  time: number;
  before: string;
  after: string;
  reason: string;
  event?: LogEvent;
  trigger?: LogEvent; // changed the outcome, but is not the cause
  expired?: string; // a DNS name
  revert: string; // the command that undoes the event; "": there is none
}

/** Explanation is the Answer about a recorded flow. */
export interface Explanation extends Answer {
  from: string;
  to: string;
  seen: number;
  node: string;
  problem: string;
  enforcement: string;
  policies: Source[];
  before?: Source;
  requests: Request[];
  questions: Request[]; // to DNS
  ended?: Flip; // ended the outage that flip began
  earlier: Flip[]; // began the outages before it
  refusal?: Refusal;
}

export interface Verdicts {
  flows: number;
  events: number;
  unexplained: number;
  coverage: Coverage;
  groups: Group[];
  undecided: Group[]; // the record lacks something that the new rules would look at
}

/** Group has the flows of one connection whose verdict would or might change. */
export interface Group {
  from: string;
  to: string;
  port: string;
  was: string;
  is: string;
  because: string;
  missing: string[]; // what the record lacks: "HTTP requests"
  events: number;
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

async function post(path: string, type: string, body: BodyInit, signal?: AbortSignal): Promise<Response> {
  let answer: Response;
  try {
    answer = await fetch(`api/${path}`, { method: "POST", headers: { "Content-Type": type }, body, signal });
  } catch (e) {
    if (signal?.aborted) throw e;
    throw new CallError("unreachable", "varve ui does not answer. Start it again, and open the printed link.");
  }
  if (answer.ok) return answer;
  const error = await answer.json().catch(() => ({}));
  throw new CallError(error.code ?? String(answer.status), error.message ?? answer.statusText);
}

async function call(method: string, request: object, signal?: AbortSignal): Promise<Json> {
  return (await post(`varve.v1.${method}`, "application/json", JSON.stringify(request), signal)).json();
}

/** stream calls a method that answers with a stream. In Connect's protocol, each message follows a byte of flags and its length. */
async function stream(method: string, request: object, signal?: AbortSignal): Promise<Json[]> {
  const json = new TextEncoder().encode(JSON.stringify(request));
  const head = new DataView(new ArrayBuffer(5));
  head.setUint32(1, json.length);
  const answer = await post(`varve.v1.${method}`, "application/connect+json", new Blob([head, json]), signal);
  const bytes = new DataView(await answer.arrayBuffer());
  const messages: Json[] = [];
  for (let at = 0; at + 5 <= bytes.byteLength; at += 5 + bytes.getUint32(at + 1)) {
    const message = JSON.parse(new TextDecoder().decode(new Uint8Array(bytes.buffer, at + 5, bytes.getUint32(at + 1))));
    const last = bytes.getUint8(at) & 2;
    if (last && message.error) throw new CallError(message.error.code, message.error.message);
    if (last) return messages;
    messages.push(message);
  }
  throw new CallError("unavailable", "The agent's answer has ended too early.");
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
    reported: e.owner === "reported",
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

/** flags returns the flags of `varve audit why` for a RequestQuestion. */
function flags(q: Json): string {
  if (q.dnsName) return `--dns-name ${quote(q.dnsName)}`;
  if (!q.method) return `--server-name ${quote(q.serverName ?? "")}`;
  return `--method ${quote(q.method)} --path ${quote(q.path ?? "/")} --host ${quote(q.host ?? "")}`;
}

const refusal = (r: Json): Refusal | undefined => r && { kind: String(r.kind).toLowerCase() as Refusal["kind"], text: r.text ?? "", flags: flags(r.question ?? {}), question: r.question };

/** request returns the HTTP request, TLS connection or DNS question of a flow. */
function request(f: Json): Request {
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

function coverage(c: Json): Coverage {
  if (!c) throw new CallError("unimplemented", "The agent is too old to answer for the whole cluster. Upgrade it.");
  const gaps = (n: Json) => list(n.gaps).map((g) => ({ from: ms(g.fromUnixNs), to: ms(g.toUnixNs) }));
  return {
    from: ms(c.fromUnixNs),
    to: ms(c.toUnixNs),
    incomplete: c.incomplete ?? false,
    gone: list(c.nodes).filter((n) => list(n.gaps).some((g) => g.gone)).map((n) => n.node),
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
  const end = (p: Json, named: typeof asClient): FlowEnd => ({ party: named(p?.mapName), pod: p?.pod ?? "", address: p?.address || p?.cidr || (p?.workload ? "several pods" : "") });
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
  };
}

/** portText writes a port as the commands take it: "53/udp". A protocol without ports is "gre" or "253/ip". */
function portText(protocol: string, ports: string): string {
  if (["tcp", "udp", "sctp", "icmp", "icmpv6", "no ip"].includes(protocol)) return `${ports}/${protocol}`;
  return /^\d+$/.test(protocol) ? `${protocol}/ip` : protocol;
}

async function observe(period: Period, more: object, signal?: AbortSignal): Promise<Flows> {
  const all = await stream("FlowService/Observe", { ...period, allNodes: true, ...more }, signal);
  return { flows: all.flatMap((r) => (r.flow ? flow(r.flow) : [])).sort((a, b) => b.time - a.time), coverage: coverage(all.find((r) => r.coverage)?.coverage) };
}

/** getFlows gets the last flows of all nodes. */
export async function getFlows(period: Period, { dport, verdict, ...names }: FlowFilter, last: number, signal?: AbortSignal): Promise<Flows> {
  const port = /^\s*(?:([a-z]\w*|\d{1,3}\/ip)|(\d{1,5})(?:\/(\w+))?)?\s*$/i.exec(dport);
  const noPort = new CallError("invalid_argument", `"${dport}" is no port. Give a number, one with its protocol such as 53/udp, or a protocol such as gre.`);
  if (!port) throw noPort;
  const one = (value?: string) => (value ? [value] : []);
  const map = { ...names, from: apiName(names.from), to: apiName(names.to), source: apiName(names.source), destination: apiName(names.destination) };
  if (map.party === outsideClients) Object.assign(map, { party: "", from: "world" });
  if (map.party === outsideServers) Object.assign(map, { party: "", to: "world" });
  try {
    return await observe(period, { last, filter: { map, ports: one(port[2]), protocols: one(port[1] ?? port[3]), verdicts: one(verdict) } }, signal);
  } catch (e) {
    throw e instanceof CallError && e.message.includes("filter.protocols[") ? noPort : e; // only the agent knows their names
  }
}

/** getCoverage says what the records of all nodes cover. It asks for the flows of an identity that nobody has. */
export const getCoverage = async (period: Period): Promise<Coverage> => (await observe(period, { filter: { identities: [2 ** 32 - 1] } })).coverage;

/** getPlan lets the page's server arrange the map. */
export async function getPlan(sketch: Sketch): Promise<Plan> {
  const r = await (await post("layout", "application/json", JSON.stringify(sketch))).json();
  return { boxes: list(r.boxes), lines: list(r.lines), frames: list(r.frames) };
}

/** getMap gets the traffic of a moment. at is a time in RFC 3339, or "" for now. */
export async function getMap(at: string, seconds: number, signal?: AbortSignal): Promise<Traffic> {
  const r = await call("TrafficService/Map", { at, seconds }, signal);
  const parties: Party[] = list(r.parties).map((p) => ({
    name: p.name ?? "",
    kind: String(p.kind ?? "").toLowerCase() as Kind,
    pods: num(p.pods),
  }));
  const ways = list(r.lines).map((l): Way => ({
    pair: num(l.from) * parties.length + num(l.to),
    from: asClient(parties[num(l.from)]?.name),
    to: asServer(parties[num(l.to)]?.name),
    port: l.port ?? "",
    allowed: num(l.allowed),
    refused: num(l.refused),
    audited: num(l.audited),
    failed: num(l.failed),
    failedAt: ms(l.failedUnixNs),
    reason: l.reason ?? "",
    refusedBy: l.refusedBy ?? "ingress",
    since: ms(l.refusedSinceUnixNs),
    worked: ms(l.workedUntilUnixNs),
    refusal: refusal(l.refusal),
  }));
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
    omitted: num(r.changesOmitted),
    leaderLost: r.leaderLost ?? "",
    breaks: list(r.breaks).map((b) => ({
      from: asClient(b.from),
      to: asServer(b.to),
      port: b.port ?? "",
      since: ms(b.fromUnixNs),
      until: ms(b.toUnixNs),
      drops: num(b.drops),
      refusal: refusal(b.refusal),
    })),
  };
}

function flip(f: Json): Flip {
  return {
    time: ms(f.timeUnixNs),
    before: f.before ?? "",
    after: f.after ?? "",
    reason: f.reason ?? "",
    event: f.event && logEvent(f.event),
    revert: f.revert ?? "",
    trigger: f.trigger && logEvent(f.trigger),
    // If the event is not the DNS response, it is the change that kept the address from opening again.
    expired: f.expired?.[0]?.revision === f.event?.revision ? f.expired?.[0]?.name?.replace(/\.$/, "") : undefined,
  };
}

function diagnosis(d: Json): Diagnosis {
  return {
    finding: d.finding ?? "",
    text: d.text ?? "",
    causes: list(d.causes).map(logEvent),
    alsoUndone: list(d.alsoUndone).map(logEvent),
    commands: d.commands ?? [],
    names: d.names ?? [],
    effect: effect(d.effect),
    allow: d.allow && { command: d.allow.command ?? "", effect: effect(d.allow.effect) },
  };
}

const effect = (e: Json): Effect | undefined => e && { text: e.text ?? "", examples: list(e.examples) };

function evidence(e: Json): Evidence {
  return {
    text: e.text ?? "",
    alarming: e.failing === true || e.disagrees === true,
    backends: list(e.backends).map((b) => ({
      name: b.name ?? "",
      address: b.address ?? "",
      answered: num(b.answered),
      refused: num(b.refused),
      unanswered: num(b.unanswered),
      dropped: num(b.dropped),
      worked: ms(b.workedUnixNs),
      failing: b.failing === true,
    })),
    changes: list(e.changes).map(logEvent),
  };
}

function answer(why: Json): Answer {
  return {
    outcome: why.outcome ?? "",
    reason: why.reason ?? "",
    explanation: why.explanation ?? "",
    caveat: why.caveat ?? "",
    revision: num(why.revision),
    sides: list(why.sides).map((s) => ({ direction: s.direction ?? "", subject: s.subject ?? "", allowed: s.allowed ?? false, reason: s.reason ?? "" })),
    events: list(why.events).map(logEvent),
    flip: why.flip && flip(why.flip),
    diagnosis: why.diagnosis && diagnosis(why.diagnosis),
    evidence: why.evidence && evidence(why.evidence),
  };
}

/** why asks about the ends and the request of an explanation. */
export async function why({ from, to, refusal }: Explanation, port: string, at: string, signal?: AbortSignal): Promise<Answer> {
  return answer(await call("AuditService/Why", { from, to, port, at, request: refusal?.question }, signal));
}

/** whyNoBackend asks as the host of the backends, which policies let in. So only the service itself changes the answer. */
export async function whyNoBackend(s: EmptyService, revision: number): Promise<Answer> {
  return answer(await call("AuditService/Why", { from: "reserved:host", to: `service:${s.name}`, port: s.port, at: String(revision) }));
}

export async function explain(way: Pick<Way, "from" | "to" | "port" | "refusal">, at: string, seconds: number, signal?: AbortSignal): Promise<Explanation> {
  const r = await call("TrafficService/Explain", { from: apiName(way.from), to: apiName(way.to), port: way.port, refusalText: way.refusal?.text, at, seconds }, signal);
  return {
    from: r.from ?? "",
    to: r.to ?? "",
    seen: ms(r.seenUnixNs),
    node: r.node ?? "",
    problem: r.problem ?? "",
    enforcement: r.enforcement ?? "",
    ...answer(r.why ?? {}),
    policies: list(r.policies).map(source),
    before: r.before && source(r.before),
    requests: list(r.requests).map(request),
    questions: list(r.questions).map(request),
    ended: r.ended && flip(r.ended),
    earlier: list(r.earlier).map(flip),
    refusal: refusal(r.refusal),
  };
}

function group(g: Json): Group {
  return {
    from: asClient(g.mapFrom || g.from),
    to: asServer(g.mapTo || g.to),
    port: g.port ?? "",
    was: g.was ?? "",
    is: g.is ?? "",
    because: g.because ?? "",
    missing: list(g.missing),
    events: num(g.events),
  };
}

/** replay tests which recorded flows would have another verdict with the policies in the manifest. */
export async function replay(manifest: string, since: string, until: string, signal?: AbortSignal): Promise<Verdicts> {
  const r = await call("AuditService/Replay", { manifest, source: "the text", since, until }, signal);
  return {
    flows: num(r.flows),
    events: num(r.events),
    unexplained: num(r.unexplained) + num(r.tooOld),
    coverage: coverage(r.coverage),
    groups: list(r.groups).map(group),
    undecided: list(r.undecidedGroups).map(group),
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
