// Testing and applying policies.
import { call, list, num, type Json } from "./api-call";
import { asClient, asServer } from "./api-common";
import { coverage, doubts, type Coverage } from "./api-flows";

export interface Verdicts {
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

/** Change is the effect of `apply` on one policy. */
export interface Change {
  name: string;
  action: "created" | "configured" | "unchanged";
  revision: number;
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
    doubts: doubts(r),
    // The doubts have the groups that stand for unknown flows.
    undecided: list(r.undecidedGroups).filter((g) => num(g.flows) > 0).map(group),
  };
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
