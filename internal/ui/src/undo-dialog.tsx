// Shows what an undo would change, and makes it when the user confirms.
import { signal } from "@preact/signals";
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { getUndoPlan, PartlyUndone, undo, undoRequest, type UndoPlan } from "./api-undo";
import { Command } from "./buttons";
import { Diff } from "./code";
import { Doubts } from "./coverage";
import { Effects, Events } from "./findings";
import { Freshness } from "./freshness";
import { change, forever, reload, watch } from "./query";

interface Undoing {
  command: string;
  step: "asking" | "sending" | "done";
  error?: string;
}

const undoing = signal<Undoing | null>(null);

export const askToUndo = (command: string): void => void (undoing.value = { command, step: "asking" });

addEventListener("popstate", () => (undoing.value = null));

// The plan stays as the user sees it.
const planResult = watch<UndoPlan>(() => {
  const request = undoing.value?.step === "asking" ? undoRequest(undoing.value.command) : null;
  return request && { key: ["undo", request], fetch: (signal) => getUndoPlan(request, signal), isFinal: forever, pace: "slow" };
});

async function send(command: string, plan: UndoPlan): Promise<void> {
  undoing.value = { command, step: "sending" };
  try {
    await change((signal) => undo(plan, signal));
    undoing.value = { command, step: "done" };
  } catch (e) {
    undoing.value = { command, step: e instanceof PartlyUndone ? "done" : "asking", error: (e as Error).message };
    reload("undo");
  }
}

export const UndoDialog = (): JSX.Element | null => undoing.value && <Dialog {...undoing.value} />;

function Dialog({ command, step, error }: Undoing): JSX.Element {
  const frame = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => frame.current!.showModal(), []);
  const plan = planResult.value.status === "current" ? planResult.value.value : undefined;
  const canSend = plan && plan.diff !== "" && plan.inKubernetes.length === 0;
  return (
    <dialog id="undo" ref={frame} aria-labelledby="undo-title" onClose={() => (undoing.value = null)}>
      <h2 id="undo-title">Undo</h2>
      {error && <p class="note" role="alert">{error}</p>}
      {step === "asking" && <Freshness of={[planResult.value]} />}
      {step !== "asking" && !error && <p role="status">{step === "done" ? "✓ Undone. The map shows when the connections work again." : "Undoing …"}</p>}
      {plan && <Steps plan={plan} command={command} />}
      <div class="acts">
        <button class="btn" onClick={() => frame.current!.close()}>Close</button>
        {canSend && <button class="btn primary" onClick={() => void send(command, plan)}>Undo now</button>}
      </div>
    </dialog>
  );
}

function Steps({ plan, command }: { plan: UndoPlan; command: string }): JSX.Element {
  const needsKubernetes = plan.inKubernetes.length > 0;
  return (
    <>
      <Events list={plan.events} marked />
      {plan.diff ? <Diff text={plan.diff} /> : !needsKubernetes && <p>Nothing to undo.</p>}
      <Effects effect={plan.effect && { ...plan.effect, text: plan.effect.text.replaceAll("other connection", "connection") }} />
      <Doubts all={plan.leftOut.map((text) => `Not undone: ${text}`)} />
      {needsKubernetes && <><p class="note">Kubernetes manages {plan.inKubernetes.join(", ")}. This command changes it there, with your kubeconfig:</p><Command text={command} /></>}
    </>
  );
}
