// What has happened to the packets of a connection, from the flow records.
import type { Answer, Evidence } from "./api-why";
import { Events } from "./findings";
import { count, when } from "./text";

const sentences = (a: Answer | undefined, ...parts: string[]): string[] => (a?.brief ?? []).filter((f) => parts.includes(f.part)).map((f) => f.text);

/** mismatch says what stops a connection or lets it pass, as `varve audit why` does. present knows if an allowed one fails. */
export function mismatch(e: Answer, present?: Answer): string {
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
