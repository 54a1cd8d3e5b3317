// Testing and applying policies.
import { call, CallError, list, ms, num, type Json } from "./api-call";
import { asClient, asServer } from "./api-common";
import { coverage, doubts, type Coverage, type Period } from "./api-flows";

export interface Verdicts {
  unchanged: boolean; // the manifest has only what is there already, so no node was asked
  flows: number;
  events: number;
  unexplained: number;
  coverage: Coverage;
  doubts: string[];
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

/** Conflict is a change of a policy since the user has seen it. */
export interface Conflict {
  name: string;
  diff: string;
  revision: number; // 0: it was deleted
  actor: string;
  time: number;
}

/** DryRun says what applying a manifest would do. */
export interface DryRun {
  revision: number; // of the log
  changes: { name: string; creates: boolean }[];
  conflicts: Conflict[];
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

/** groups has each connection once. The API has a group for each set of labels of its pods, each earlier verdict and each reason. */
function groups(all: Json[]): Group[] {
  const byConnection = Map.groupBy(all.map(group), (g) => `${g.from} ${g.to} ${g.port} ${g.is}`);
  const joined = [...byConnection.values()].map((same): Group => ({
    ...same[0]!,
    was: [...new Set(same.map((g) => g.was))].join(" or "),
    because: [...new Set(same.map((g) => g.because))].join("; "),
    missing: [...new Set(same.flatMap((g) => g.missing))],
    events: same.reduce((sum, g) => sum + g.events, 0),
  }));
  return joined.sort((a, b) => b.events - a.events);
}

/** replay tests which recorded flows would get another verdict if the manifest were applied now. */
export async function replay(manifest: string, period: Period, signal: AbortSignal): Promise<Verdicts> {
  const r = await call("AuditService/Replay", { apply: { files: [{ name: "the text", text: manifest }] }, onlyChange: true, ...period }, signal);
  return {
    unchanged: list(r.coverage?.nodes).length === 0,
    flows: num(r.flows),
    events: num(r.events),
    unexplained: num(r.unexplained) + num(r.tooOld),
    coverage: coverage(r.coverage),
    groups: groups(list(r.groups)),
    doubts: doubts(r),
    // The doubts have the groups that stand for unknown flows.
    undecided: groups(list(r.undecidedGroups).filter((g) => num(g.flows) > 0)),
  };
}

/** In these calls, seenRevision is the revision of the log that the manifest is based on. */
export async function dryRun(manifest: string, seenRevision: number, signal: AbortSignal): Promise<DryRun> {
  const r = await call("PolicyService/Apply", { manifest, source: "the text", seenRevision, dryRun: true }, signal);
  if (!r.comparedRevision) throw new CallError("unimplemented", "This agent cannot detect a conflict. Upgrade it, or use varve policy apply.");
  return {
    revision: num(r.comparedRevision),
    changes: list(r.policies).filter((a) => a.action !== "UNCHANGED").map((a) => ({
      name: [a.ref?.namespace, a.ref?.name].filter(Boolean).join("/"),
      creates: a.action === "CREATED",
    })),
    conflicts: list(r.conflicts).map((c) => ({ name: c.name, diff: c.diff ?? "", revision: num(c.revision), actor: c.actor ?? "", time: ms(c.timeUnixNs) })),
  };
}

/** apply returns the revision of the log that has the policies. */
export async function apply(manifest: string, seenRevision: number, signal: AbortSignal): Promise<number> {
  const r = await call("PolicyService/Apply", { manifest, source: "the text", seenRevision }, signal);
  return Math.max(seenRevision, ...list(r.policies).map((a) => num(a.revision)));
}
