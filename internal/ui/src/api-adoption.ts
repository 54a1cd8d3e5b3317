// The answer of `varve policy adopt`.
import { call, list, ms, num } from "./api-call";

export type Stage = "open" | "observed" | "tried" | "enforced";

export interface NamespaceProgress {
  namespace: string;
  pods: number;
  stage: Stage; // the last one that it has reached
  waiting: string[]; // why the next step is not safe yet
  waitUntil: number; // the earliest time for that step; 0: none is known
  next: string;
  commands: string[]; // to run in this order
}

export interface Progress {
  namespaces: NamespaceProgress[]; // sorted by name
  doubts: string[];
}

/** getProgress is costly: the server reads all flow records. */
export async function getProgress(signal: AbortSignal): Promise<Progress> {
  const r = await call("AdoptionService/Progress", {}, signal);
  const namespaces = list(r.namespaces).map((n): NamespaceProgress => ({
    namespace: n.namespace ?? "",
    pods: num(n.pods),
    stage: n.stage,
    waiting: list(n.waiting).map(String),
    waitUntil: ms(n.waitUntilUnixNs),
    next: n.next ?? "",
    commands: list(n.commands).map(String),
  }));
  return { namespaces, doubts: list(r.doubts).map((f) => String(f.text)) };
}
