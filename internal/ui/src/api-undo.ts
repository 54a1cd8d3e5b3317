// The plan and the steps of `varve undo`.
import { call, list, num, type Json } from "./api-call";
import { logEvent, type LogEvent } from "./api-common";
import { effect, type Effect } from "./api-why";

export interface UndoRequest {
  revisions: string[];
  alone: boolean;
  only: string[];
}

/** EndpointStep is the API's EndpointUndo. */
interface EndpointStep {
  namespace: string;
  name: string;
  set?: Record<string, string>;
  remove?: string[];
  policyAuditMode?: boolean;
}

export interface UndoPlan {
  request: UndoRequest;
  revision: number; // of the log, for which the plan holds
  events: LogEvent[];
  diff: string;
  effect?: Effect;
  leftOut: string[]; // objects that stay as they are, with the reasons
  inKubernetes: string[]; // objects that only a user's kubeconfig can change
  revert?: object;
  endpoints: EndpointStep[];
}

/** undoRequest reads a command of the API's remedies. It returns null for any other than `varve undo`. */
export function undoRequest(command: string): UndoRequest | null {
  const found = /^varve undo (\d+(?: \d+)*)( --alone)?(?: --only (\S+))?(?: --yes)?$/.exec(command);
  return found && { revisions: found[1]!.split(" "), alone: Boolean(found[2]), only: found[3]?.split(",") ?? [] };
}

export async function getUndoPlan(request: UndoRequest, signal: AbortSignal): Promise<UndoPlan> {
  const r = await call("UndoService/Plan", request, signal);
  return {
    request,
    revision: num(r.revision),
    events: list(r.events).map(logEvent),
    diff: r.diff ?? "",
    effect: effect(r.effect),
    leftOut: list(r.leftOut).map((x) => `${x.stream}: ${x.reason}`),
    inKubernetes: list(r.kubernetesPatches).map((p) => String(p.stream)),
    revert: r.revert,
    endpoints: list(r.endpoints),
  };
}

/** PartlyUndone is the error of a step that has failed after others. */
export class PartlyUndone extends Error {}

/** undo takes the steps of a plan. It takes none if one of their objects has changed since the plan. */
export async function undo({ request, revision, revert, endpoints }: UndoPlan, signal: AbortSignal): Promise<void> {
  await call("UndoService/Plan", { ...request, seenRevision: revision }, signal);
  let taken = 0;
  async function step(method: string, body: object): Promise<Json> {
    const response = await call(method, body, signal).catch((e: Error) => {
      throw taken ? new PartlyUndone(`Only a part was undone; the list of changes shows which. The next step has failed: ${e.message}`) : e;
    });
    taken++;
    return response;
  }
  if (revert) await step("SnapshotService/Revert", { ...revert, seenRevision: revision });
  for (const { namespace, name, set, remove, policyAuditMode } of endpoints) {
    let seenRevision = revision;
    if (set || remove) {
      const r = await step("EndpointService/SetLabels", { namespace, name, set, remove, seenRevision });
      seenRevision = num(r.endpoint.revision);
    }
    if (policyAuditMode !== undefined) await step("EndpointService/Configure", { namespace, name, policyAuditMode, seenRevision });
  }
}
