// Why a connection is allowed or refused.
import { call, list, ms, num, type Json } from "./api-call";
import { apiName, logEvent, refusal, source, type LogEvent, type Refusal, type Source } from "./api-common";
import { request, type Request } from "./api-flows";

export interface Side {
  direction: string;
  subject: string;
  allowed: boolean;
  reason: string;
}

/** Finding is one statement of the short answer. The server has ranked them, and made their sentences. */
export interface Finding {
  part: string; // "rule", "failure"
  text: string;
}

/** Answer is that of `varve audit why`. */
export interface Answer {
  outcome: string;
  reason: string; // "policy", "no-backend"
  explanation: string;
  caveat: string; // what the log cannot know
  brief: Finding[];
  revision: number;
  sides: Side[];
  events: LogEvent[];
  flip?: Flip;
  diagnosis?: Diagnosis;
  evidence?: Evidence;
  /** contradiction is set if the packets say something else than the outcome does. */
  contradiction?: Contradiction;
}

/** Contradiction has the kind of the first line of `varve audit why`, and what the packets did. */
export interface Contradiction {
  kind: "passing" | "without-replies" | "failing";
  text: string;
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
  allow?: { manifest: string; command: string; effect?: Effect }; // the narrowest policy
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
    allow: d.allow && { manifest: d.allow.manifest ?? "", command: d.allow.command ?? "", effect: effect(d.allow.effect) },
  };
}

export const effect = (e: Json): Effect | undefined => e && { text: e.text ?? "", examples: list(e.examples) };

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

function contradiction(why: Json): Contradiction | undefined {
  const all = list(why.findings).filter((f) => f.brief);
  const kind = all.find((f) => f.part === "headline")?.kind;
  const isPlainFailure = why.outcome === "allowed" && !why.evidence?.disagrees; // the panel begins with that anyway
  if (kind !== "passing" && kind !== "without-replies" && (kind !== "failing" || isPlainFailure)) return undefined;
  return { kind, text: all.filter((f) => f.part === "failure" || f.kind === "replies-missing").map((f) => f.text).join(" ") };
}

export function answer(why: Json): Answer {
  return {
    outcome: why.outcome ?? "",
    reason: why.reason ?? "",
    explanation: why.explanation ?? "",
    caveat: why.caveat ?? "",
    brief: list(why.findings).filter((f) => f.brief).map((f) => ({ part: f.part ?? "", text: f.text ?? "" })),
    revision: num(why.revision),
    sides: list(why.sides).map((s) => ({ direction: s.direction ?? "", subject: s.subject ?? "", allowed: s.allowed ?? false, reason: s.reason ?? "" })),
    events: list(why.events).map(logEvent),
    flip: why.flip && flip(why.flip),
    diagnosis: why.diagnosis && diagnosis(why.diagnosis),
    evidence: why.evidence && evidence(why.evidence),
    contradiction: contradiction(why),
  };
}

/** causesIn returns all changes that have broken a connection together. */
export const causesIn = ({ diagnosis }: Answer): LogEvent[] => (diagnosis?.finding === "broken" ? diagnosis.causes : []);

/** why asks about the ends and the request of an explanation. */
export async function why({ from, to, refusal }: Pick<Explanation, "from" | "to" | "refusal">, port: string, at: string, signal: AbortSignal): Promise<Answer> {
  return answer(await call("AuditService/Why", { from, to, port, at, request: refusal?.question }, signal));
}

/** whyNoBackend asks as the host of the backends, which policies let in. So only the service itself changes the answer. */
export async function whyNoBackend(s: { name: string; port: string }, revision: number, signal: AbortSignal): Promise<Answer> {
  return answer(await call("AuditService/Why", { from: "reserved:host", to: `service:${s.name}`, port: s.port, at: String(revision) }, signal));
}

export async function explain(way: { from: string; to: string; port: string; refusal?: Refusal }, at: string, seconds: number, signal: AbortSignal): Promise<Explanation> {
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
