// Who answers, and what the user may see.
import { call } from "./api-call";

export interface About {
  cluster: string;
  node: string;
  version: string;
}

export async function about(): Promise<About> {
  const r = await call("AgentService/Status", {});
  return { cluster: r.cluster ?? "", node: r.node ?? "", version: r.version ?? "" };
}
