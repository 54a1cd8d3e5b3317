// The list of `varve audit outages`.
import { call, list, ms, num, type Json } from "./api-call";
import { logEvent, outsideClients, outsideServers, refusal, type LogEvent, type Refusal } from "./api-common";
import { coverage, doubts, type Coverage, type Period } from "./api-flows";
import { answer, causesIn } from "./api-why";

/** BrokenLink has the names of the map. */
export interface BrokenLink {
  from: string;
  to: string; // what the client dials
  end: string; // where its line ends
  port: string;
  refusal?: Refusal;
  open: boolean;
  since: number;
  last: number;
  until: number;
  attempts: number;
  denied: boolean; // else the log allows it, and it fails all the same
  deniedBy?: "egress" | "ingress";
  stalled: { to: string; port: string }[]; // other lines of the client on which nothing has worked since
}

export interface Outage {
  open: boolean;
  since: number;
  last: number;
  until: number; // 0 while it is open
  attempts: number;
  links: BrokenLink[];
  causes: LogEvent[]; // the changes behind it, the first one first
  failing: number; // a moment at which it is open
  reason: string;
  command: string; // asks about it
  commands: string[]; // repair it
}

export interface Report {
  outages: Outage[];
  coverage: Coverage;
  doubts: string[];
}

const isAddress = (name: string) => /^[\d.]+$|^[\da-f]*:[\da-f:.]*$/.test(name);
const onMap = (name: string, outside: string) => (isAddress(name) ? outside : name.replace(/^(service|node):/, "$1 "));

function brokenLink(l: Json): BrokenLink {
  const to = onMap(l.to, outsideServers);
  return {
    from: onMap(l.from, outsideClients),
    to,
    end: l.server || to,
    port: l.port,
    refusal: refusal(l.refusal),
    open: l.open ?? false,
    since: ms(l.sinceUnixNs),
    last: ms(l.lastUnixNs),
    until: ms(l.untilUnixNs),
    attempts: num(l.attempts),
    denied: l.denied ?? false,
    deniedBy: l.deniedBy,
    stalled: list(l.stalled).map((s) => ({ to: s.to, port: s.port ?? "" })),
  };
}

function outage(o: Json): Outage {
  const why = answer(o.why ?? {});
  const cause = o.cause?.kept ? logEvent(o.cause) : undefined;
  const reasons = list(o.findings).filter((f) => ["verdict", "rule", "failure"].includes(f.part));
  return {
    open: o.open ?? false,
    since: ms(o.sinceUnixNs),
    last: ms(o.lastUnixNs),
    until: ms(o.untilUnixNs),
    attempts: num(o.attempts),
    links: list(o.links).map(brokenLink),
    causes: cause ? [cause, ...causesIn(why)] : [],
    failing: ms(o.failingUnixNs),
    reason: reasons.map((f) => f.text).join(" "),
    command: o.command,
    commands: why.diagnosis?.commands ?? [],
  };
}

export async function getOutages(period: Period, namespace: string, signal: AbortSignal): Promise<Report> {
  const r = await call("OutageService/List", { ...period, namespace }, signal);
  return { outages: list(r.outages).map(outage), coverage: coverage(r.coverage), doubts: doubts(r) };
}
