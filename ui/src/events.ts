// Short texts for the events of the log.
import type { LogEvent } from "./api";
import type { Cause } from "./causes";
import { when, who } from "./text";

/** topicOf returns the kind of object that an event changes: "policy", "service". */
export const topicOf = (e: LogEvent): string => e.stream.split("/")[0]!;

export const isPolicy = (e: LogEvent): boolean => topicOf(e) === "policy";

/** nameOf returns the name of the object that an event changes: "shop/db" for the stream "policy/cnp/shop/db". */
export const nameOf = (e: LogEvent): string => e.stream.replace(/^policy\/[a-z]+\/|^[^/]*\//, "");

export const objectOf = (e: LogEvent): string => `${topicOf(e)} ${nameOf(e)}`;

export const verbOf = (e: LogEvent): string => /-(created|deleted)$/.exec(e.kind)?.[1] ?? "changed";

/** deed says who did what to break a connection: "anna changed policy shop/db". */
export const deed = (e: LogEvent): string => `${who(e.actor)} ${topicOf(e) === "dns" ? "closed the address of a DNS name" : `${verbOf(e)} ${objectOf(e)}`}`;

/** because ends a sentence that says since when a connection is refused, and says why, or that this is not known. */
export function because(c: Cause, since: number): string {
  switch (c.is) {
    case "event":
      return Math.abs(since - c.event.time) < 120_000 ? `, when ${deed(c.event)}.` : `, after ${deed(c.event)} at ${when(c.event.time)}.`;
    case "expiry":
      return `, after the address of ${c.name} expired at ${when(c.time)}.`;
    case "new":
      return `. It has been denied from the start, when ${deed(c.event)} at ${when(c.event.time)}.`;
    case "unknown":
      return `. The cause is not known. ${c.reason}`;
    case "asking":
      return ". The cause is not known yet: asking the log …";
    case "unasked":
      return ". The cause is not known.";
  }
}
