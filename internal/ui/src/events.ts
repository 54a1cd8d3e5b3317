// Short texts for the events of the log.
import type { LogEvent } from "./api-common";
import type { Way } from "./api-traffic";
import type { Explanation, Flip } from "./api-why";
import type { Cause } from "./model";
import { full, when, who } from "./text";

/** topicOf returns the kind of object that an event changes: "policy", "service". An event that the user may not see has only a kind. */
export const topicOf = (e: LogEvent): string => (e.stream ? e.stream.split("/") : e.kind.split("-"))[0]!;

export const isPolicy = (e: LogEvent): boolean => topicOf(e) === "policy";

/** nameOf returns the name of the object that an event changes: "shop/db" for the stream "policy/cnp/shop/db". */
export const nameOf = (e: LogEvent): string => e.stream.replace(/^policy\/[a-z]+\/|^[^/]*\//, "") || "outside your namespaces";

export const objectOf = (e: LogEvent): string => (e.stream ? `${topicOf(e)} ${nameOf(e)}` : "something outside your namespaces");

export const textOf = (e: LogEvent): string => (e.kept ? e.text : "an event that the log has deleted");

/** originOf has the time, author and revision of an event, as far as they are known. */
export const originOf = (e: LogEvent): string => [e.time && when(e.time), e.actor && who(e.actor), `revision ${full(e.revision)}`].filter(Boolean).join(" · ");

export const verbOf = (e: LogEvent): string => /-(created|deleted)$/.exec(e.kind)?.[1] ?? "changed";

/** actOf says what an event did: "changed policy shop/db". */
export const actOf = (e: LogEvent): string => e.act || `${verbOf(e)} ${objectOf(e)}`;

/** deed says who did what to break a connection: "anna changed policy shop/db". */
export const deed = (e: LogEvent): string => `${who(e.actor)} ${topicOf(e) === "dns" ? "closed the address of a DNS name" : actOf(e)}`;

/**
 * beginning says when an outage began, and why. A time that stands with a cause is from the same answer of the log.
 * firstDrop is from the flow record, and stands alone.
 */
export function beginning(word: string, c: Cause, firstDrop: number): string {
  const seen = `Drops began at ${when(firstDrop)}.`;
  switch (c.is) {
    case "event":
      return `${word} ${when(c.time)}, ${c.time === c.event.time ? `when ${deed(c.event)}` : `after ${deed(c.event)} at ${when(c.event.time)}`}.`;
    case "expiry":
      return `${word} ${when(c.time)}, when the address of ${c.name} expired.`;
    case "new":
      return `Denied from the start, when ${deed(c.event)} at ${when(c.event.time)}.`;
    case "unknown":
      return `${seen} The cause is not known. ${c.reason}`;
    case "asking":
      return `${seen} The cause is not known yet: asking the log …`;
    case "unasked":
      return `${seen} The cause is not known.`;
  }
}

/** ending says when an outage ended, and why. */
function ending({ time, after, event }: Flip): string {
  const cause = event?.kept ? `, when ${who(event.actor)} ${actOf(event)}` : "";
  return after === "absent" ? `One of its ends has been gone since ${when(time)}${cause}.` : `Repaired at ${when(time)}${cause}.`;
}

/** lastDrop is for a way whose drops have ended without a change of its verdict, as when a Service leads elsewhere again. */
export const lastDrop = (way: Way): string => `The last drop at ${way.port} was at ${when(way.refusedAt)}.`;

/** pastOutage says from when to when a connection was refused. */
export function pastOutage(way: Way, cause: Cause, e?: Explanation): string {
  const word = way.worked ? "Was broken from" : "Was denied from";
  return `${e?.refusal ? `${e.refusal.text}: ` : ""}${beginning(word, cause, way.since)} ${e?.ended ? ending(e.ended) : ""}`;
}
