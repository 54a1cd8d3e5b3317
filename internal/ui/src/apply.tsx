// Applies the policy of "What if", unless somebody has changed it since the user saw it.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { apply, type Conflict, type DryRun } from "./api-policy";
import { Diff } from "./code";
import { Freshness } from "./freshness";
import { planned, seen, tested } from "./proposal";
import { change, reload } from "./query";
import { full, when, who } from "./text";

/** warning is the end of the text of the button that applies the policy. */
export function Apply({ manifest, warning }: { manifest: string; warning: string }): JSX.Element {
  const [step, setStep] = useState<"idle" | "asking" | "sending">("idle");
  const [outcome, setOutcome] = useState<{ revision?: number; error?: string }>({});
  async function send(): Promise<void> {
    setStep("sending");
    try {
      seen.value = await change((signal) => apply(manifest, seen.peek(), signal));
      setOutcome({ revision: seen.peek() });
    } catch (e) {
      setOutcome({ error: (e as Error).message });
    }
    setStep("idle");
  }
  function ask(): void {
    reload("replay"); // clients may have connected since the last test
    setOutcome({});
    setStep("asking");
  }
  function rebase(revision: number): void {
    seen.value = revision;
    ask();
  }

  const plan = planned.value.value;
  if (plan?.conflicts.length) return <Conflicts plan={plan} rebase={rebase} />;
  if (outcome.revision) return <p class="good" role="status">✓ In force since revision {outcome.revision}.</p>;
  if (step === "sending") return <p role="status">Applying …</p>;
  if (step === "asking" && tested.value.status === "loading") return <p role="status">Testing it again …</p>;
  const what = plan?.changes.map((c) => `${c.creates ? "create" : "change"} ${c.name}`).join(", ");
  const isReady = planned.value.status === "current" && seen.value !== 0;
  return (
    <div class="apply">
      {outcome.error && <p class="note" role="alert">{outcome.error}</p>}
      {!isReady && <Freshness of={[planned.value]} />}
      {isReady && what && (
        <div class="acts">
          {step === "idle" ? <button class="btn" onClick={ask}>Apply …</button> : <button class="btn primary" onClick={() => void send()}>Apply now: {what}{warning}</button>}
          {step === "asking" && <button class="btn" onClick={() => setStep("idle")}>Not yet</button>}
        </div>
      )}
    </div>
  );
}

const authorOf = (c: Conflict): string => (c.revision ? `${who(c.actor)} changed it at ${when(c.time)}, revision ${full(c.revision)}.` : "It was deleted.");

function Conflicts({ plan, rebase }: { plan: DryRun; rebase: (revision: number) => void }): JSX.Element {
  return (
    <section id="conflict" aria-label="Conflict" tabIndex={0}>
      {plan.conflicts.map((c) => (
        <div key={c.name}>
          <p class="note" role="alert"><b>Conflict: {c.name} has changed since you opened it.</b> {authorOf(c)} Your text is not applied.</p>
          <Diff text={c.diff} />
        </div>
      ))}
      <p>To keep this change, add it to your text first.</p>
      <div class="acts"><button class="btn" onClick={() => rebase(plan.revision)}>Replace it with my text …</button></div>
    </section>
  );
}
