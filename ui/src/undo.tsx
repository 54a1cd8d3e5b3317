// What would repair a denied connection. The log has tried it.
import type { Answer, LogEvent } from "./api";
import { Command } from "./buttons";
import { traffic } from "./data";
import { full, when, who } from "./text";

function Events({ list, marked }: { list: LogEvent[]; marked?: boolean }) {
  return (
    <ol class="chain">
      {list.map((e) => (
        <li key={e.revision} class={marked ? "cause" : ""}>
          {e.text}
          <small>{when(e.time)} · {who(e.actor)} · revision {full(e.revision)}</small>
        </li>
      ))}
    </ol>
  );
}

/** Remedy shows commands only for the present. One that was tried in the past may break what works now. */
export function Remedy({ commands }: { commands: string[] }) {
  if (commands.length > 0 && traffic.value?.past) return <p class="faint">This is the past. If it still fails, go back to now for the command that repairs it.</p>;
  return <>{commands.map((c) => <Command key={c} text={c} />)}</>;
}

export function Undo({ answer: { diagnosis: d, flip } }: { answer: Answer }) {
  if (!d) return null;
  return (
    <>
      <h2>{!d.causes.length ? "Would an undoing help?" : d.causes.length > 1 ? "Undo the changes" : "Undo the change"}</h2>
      <p>{d.text}</p>
      {d.causes.length > 0 && <Events list={d.causes} marked />}
      <Remedy commands={d.commands} />
      {d.alsoUndone.length > 0 && <><p class="faint">That also undoes:</p><Events list={d.alsoUndone} /></>}
      {flip?.trigger && <><p class="faint">The trigger, but not the cause:</p><Events list={[flip.trigger]} /></>}
    </>
  );
}
