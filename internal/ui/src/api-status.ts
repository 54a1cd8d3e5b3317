// Who answers, and what the user may see.
import { call, list, send } from "./api-call";

export interface About {
  cluster: string;
  limit?: Limit; // not set: the user sees everything
}

/** Limit says which namespaces a limited reader sees. Such a reader never sees what belongs to the whole cluster. */
export interface Limit {
  namespaces: string[];
  all: boolean;
}

export async function about(signal: AbortSignal): Promise<About> {
  const r = await call("AgentService/Status", {}, signal);
  return { cluster: r.cluster ?? "", limit: r.limit && { namespaces: list(r.limit.namespaces), all: r.limit.allNamespaces ?? false } };
}

/** getMayChange tells whether the link of the login allows changes. */
export async function getMayChange(signal: AbortSignal): Promise<boolean> {
  const response = await send("rights", { signal });
  return (await response.json()).changes === true;
}
