// The list of `varve audit outages`.
import { call, list, ms, num, type Json } from "./api-call";
import { logEvent, outsideClients, outsideServers, refusal, type Refusal } from "./api-common";
import type { Period } from "./api-flows";
import type { Cause } from "./model";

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
  attempts: number;
  stalled: { to: string; port: string }[]; // other lines of the client on which nothing has worked since
}

export interface Outage {
  open: boolean;
  since: number;
  last: number;
  until: number; // 0 while it is open
  attempts: number;
  links: BrokenLink[];
  cause?: Cause;
  reason: string;
  command: string;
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
    attempts: num(l.attempts),
    stalled: list(l.stalled).map((s) => ({ to: s.to, port: s.port ?? "" })),
  };
}

function outage(o: Json): Outage {
  const since = ms(o.sinceUnixNs);
  const reasons = list(o.findings).filter((f) => ["verdict", "rule", "failure"].includes(f.part));
  return {
    open: o.open ?? false,
    since,
    last: ms(o.lastUnixNs),
    until: ms(o.untilUnixNs),
    attempts: num(o.attempts),
    links: list(o.links).map(brokenLink),
    cause: o.cause?.kept ? { is: "event", event: logEvent(o.cause), time: since } : undefined,
    reason: reasons.map((f) => f.text).join(" "),
    command: o.command,
  };
}

export async function getOutages(period: Period, namespace: string): Promise<Outage[]> {
  return list((await call("OutageService/List", { ...period, namespace })).outages).map(outage);
}
