// What has happened to the packets of a connection, from the flow records.
import { useEffect, useState } from "preact/hooks";
import type { Way } from "./api-traffic";
import { why, type Answer, type Evidence, type Explanation } from "./api-why";
import { moment } from "./data";
import { askedAs } from "./reader";
import { count, when } from "./text";
import { Events } from "./undo";

/** useEvidence asks `audit why` about the pods of an explanation, at the selected moment. It returns null if they are gone. */
export function useEvidence(e: Explanation, way: Way): Answer | null | undefined {
  const at = moment();
  const key = `${e.from} ${e.to} ${way.port} ${at} ${e.revision} ${way.failed > 0}`;
  const [found, setFound] = useState<{ key: string; answer: Answer | null }>();
  useEffect(() => {
    const ending = new AbortController();
    why({ from: askedAs(e.from), to: askedAs(e.to), refusal: e.refusal }, way.port.replace(/-\d+/, ""), at, ending.signal).then(
      (answer) => setFound({ key, answer }),
      () => ending.signal.aborted || setFound({ key, answer: null }),
    );
    return () => ending.abort();
  }, [key]);
  return found?.key === key ? found.answer : undefined;
}

const sentences = (a: Answer | null | undefined, ...parts: string[]): string[] => (a?.brief ?? []).filter((f) => parts.includes(f.part)).map((f) => f.text);

/** mismatch says what stops a connection or lets it pass, as `varve audit why` does. present knows if an allowed one fails. */
export function mismatch(e: Explanation, present?: Answer | null): string {
  const failure = e.outcome === "allowed" ? sentences(present, "lookup", "failure") : [];
  return (failure.length > 0 ? failure : sentences(e, "verdict", "rule", "lookup")).join(" ") || e.explanation;
}

export function Packets({ evidence }: { evidence?: Evidence }) {
  if (!evidence) return null;
  return (
    <>
      <h2>What the packets did</h2>
      <p id="evidence" class={evidence.alarming ? "note" : ""}>{evidence.text}</p>
      {evidence.backends.length > 1 && (
        <ul class="rows">
          {evidence.backends.slice(0, 12).map((b) => (
            <li key={`${b.name} ${b.address}`}>
              <div>
                <span class="n">{b.name} {b.address}</span>
                <span class={`r ${b.failing ? "failing" : ""}`}>{b.failing ? "✕ fails" : b.worked ? when(b.worked) : ""}</span>
                <small>{count(b.answered)} answered, {count(b.refused)} refused, {count(b.unanswered)} unanswered, {count(b.dropped)} dropped</small>
              </div>
            </li>
          ))}
        </ul>
      )}
      {evidence.changes.length > 0 && <><p class="faint">Since it last worked:</p><Events list={evidence.changes} /></>}
    </>
  );
}
