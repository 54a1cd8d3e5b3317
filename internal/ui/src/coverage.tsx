// Says on which flow records an answer rests.
import type { Silent } from "./api-common";
import type { Coverage } from "./api-flows";
import { seconds, traffic } from "./data";
import { firstFew, long, when } from "./text";

const names = (all: string[]) => firstFew(all, 5);

/** counted returns the time that the counts of the map cover. */
export const counted = (): string => long(seconds() * 1000) + (traffic.value?.countsLongerTime ? " or longer" : "");

export function SilentNodes({ nodes }: { nodes: Silent[] }) {
  if (!nodes.length) return null;
  return (
    <p class="note" role="status">
      <b>{names(nodes.map((n) => n.node))}</b> {nodes.length > 1 ? "do" : "does"} not answer, so connections that no other node has seen are missing.{" "}
      <small>{nodes[0]!.reason}</small>
    </p>
  );
}

export function Doubts({ all }: { all: string[] }) {
  return <>{all.map((text) => <p key={text} class="note" role="status">{text}</p>)}</>;
}

/** Covered names the nodes that have answered, the period, and what their records lack. */
export function Covered({ by }: { by: Coverage }) {
  const late = by.nodes.filter((n) => n.begins > by.from + 1000);
  const empty = by.nodes.filter((n) => !n.begins);
  // The time before a record begins is also reported as a gap.
  const gaps = by.nodes.flatMap((n) => n.gaps.filter((g) => n.begins > 0 && g.to > n.begins + 1000).map((g) => ({ ...g, node: n.node })));
  const longest = gaps.sort((a, b) => b.to - b.from - (a.to - a.from))[0];
  const summed = by.nodes.filter((n) => n.summariesUntil > by.from);
  const all = by.nodes.length + by.silent.length;
  return (
    <p class="covered">
      Covers {by.silent.length > 0 && `${by.nodes.length} of `}{all} {all === 1 ? "node" : "nodes"}
      {by.nodes.length > 0 && ` (${names(by.nodes.map((n) => n.node + (n.copied ? " from a copy" : n.archived ? " from the archive" : "")))})`} from {when(by.from)} to {when(by.to)}.
      {late.length > 0 && ` The record of ${names(late.map((n) => n.node))} begins only at ${when(Math.max(...late.map((n) => n.begins)))}.`}
      {summed.length > 0 && ` Of ${names(summed.map((n) => n.node))} only summaries exist, at most until ${when(Math.max(...summed.map((n) => n.summariesUntil)))}.`}
      {empty.length > 0 && ` Nothing is recorded on ${names(empty.map((n) => n.node))}.`}
      {longest && ` ${gaps.length === 1 ? "The record has a gap:" : `The records have ${gaps.length} gaps; the longest is`} ${long(longest.to - longest.from)} on ${longest.node}, from ${when(longest.from)}.`}
    </p>
  );
}
