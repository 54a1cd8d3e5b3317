// Who answers, and what the user may see.
import { call, list } from "./api-call";

export interface About {
  cluster: string;
  limit?: Limit; // not set: the user sees everything
}

/** Limit says which namespaces a limited reader sees. Such a reader never sees what belongs to the whole cluster. */
export interface Limit {
  namespaces: string[];
  all: boolean;
}

export async function about(): Promise<About> {
  const r = await call("AgentService/Status", {});
  return { cluster: r.cluster ?? "", limit: r.limit && { namespaces: list(r.limit.namespaces), all: r.limit.allNamespaces ?? false } };
}
