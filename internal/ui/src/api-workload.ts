// The labels of a workload's pods, and the policies that select them.
import { call, list, num } from "./api-call";
import { source, type Source } from "./api-common";

/** Pods are those pods of a workload that have the same labels. */
export interface Pods {
  revision: number; // of the log
  names: string[];
  labels: string[]; // "k8s:app=web"
  policies: Source[]; // that select them
  hidden: number; // how many more select them, which the user may not see
}

/** getWorkload gets a workload's pods at a revision, or now if at is "". */
export async function getWorkload(name: string, at: string, signal: AbortSignal): Promise<Pods[]> {
  const r = await call("WorkloadService/Get", { name, at }, signal);
  const policies = list(r.policies).map(source);
  return list(r.groups).map((g) => ({
    revision: num(r.at?.revision),
    names: list(g.pods),
    labels: list(g.labels),
    policies: policies.filter((p) => list(g.policies).includes(p.name)),
    hidden: num(g.hiddenPolicies),
  }));
}
