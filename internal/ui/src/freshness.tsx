// Says whether the data of a panel is loading, current, stale or failed.
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import { getPulse } from "./api-traffic";
import { watch, type Result, type Status } from "./query";
import { when } from "./text";

/** pulse shows that the agent answers, also while no panel asks it anything. */
export const pulse = watch(() => ({ key: ["pulse"], fetch: getPulse }));

const isBad = (r: Result<unknown>): boolean => r.status === "stale" || r.status === "failed";
const hasLostContact = computed(() => isBad(pulse.value));

const bestFirst: Status[] = ["current", "loading", "stale", "failed"];

/** worstOf returns the result that a panel can trust least. While the agent is silent, it can trust none. */
export function worstOf(results: Result<unknown>[]): Result<unknown> {
  if (hasLostContact.value && pulse.value.time) return { status: "stale", time: pulse.value.time };
  return results.toSorted((a, b) => bestFirst.indexOf(b.status) - bestFirst.indexOf(a.status) || a.time - b.time)[0]!;
}

function textOf({ status, error, time }: Result<unknown>): string {
  switch (status) {
    case "loading":
      return "Loading …";
    case "current":
      return `Updated ${when(time)}`;
    case "stale":
      return `No data since ${when(time)}${error ? `: ${error.message}` : "."}`;
    case "failed":
      return `Failed: ${error!.message}`;
  }
}

/** Freshness stands in each panel. The style sheet greys out the element around it unless the data is current. */
export function Freshness({ of }: { of: Result<unknown>[] }): JSX.Element {
  const worst = worstOf(of);
  return <p class="freshness" data-status={worst.status}>{textOf(worst)}</p>;
}

/** Alarm says above all panels that the agent does not answer, or that its node has lost the leader. */
export function Alarm(): JSX.Element | null {
  const { value, error } = pulse.value;
  const silence = textOf({ ...pulse.value, error: error ?? new Error("the agent does not answer.") });
  const text = hasLostContact.value ? silence : value?.leaderLost;
  return text ? <p id="problem" role="alert">{text}</p> : null;
}
