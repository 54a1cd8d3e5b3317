// What would repair a denied connection. The log has tried it.
import type { LogEvent } from "./api-common";
import { undoRequest } from "./api-undo";
import type { Diagnosis } from "./api-why";
import { Command } from "./buttons";
import { Code, difference } from "./code";
import { traffic } from "./data";
import { Effects, Events } from "./findings";
import { limit, mayChange } from "./reader";
import { askToUndo } from "./undo-dialog";

/** Remedy shows commands only for the present. One that was tried in the past may break what works now. A limited reader may run none.
 * The API's commands are for scripts, and end with --yes. People should be asked. */
export function Remedy({ commands }: { commands: string[] }) {
  if (limit.value) return null;
  if (commands.length > 0 && traffic.value?.past) return <p class="faint">This is the past. If it still fails, go back to now for the command that repairs it.</p>;
  return (
    <>
      {commands.map((c) => c.replace(/ --yes$/, "")).map((c) => (
        <div key={c} class="remedy">
          {mayChange.value && undoRequest(c) && <button class="btn primary" onClick={() => askToUndo(c)}>Undo …</button>}
          <Command text={c} />
        </div>
      ))}
    </>
  );
}

/** Undo explains the commands of a Remedy. */
export function Undo({ diagnosis: d, commands, trigger }: { diagnosis: Diagnosis; commands: string[]; trigger?: LogEvent }) {
  return (
    <>
      <h2>{!d.causes.length ? "Would an undoing help?" : d.causes.length > 1 ? "Undo the changes" : "Undo the change"}</h2>
      <p>{d.text}</p>
      {d.causes.length > 0 && <Events list={d.causes} marked />}
      {d.alsoUndone.length > 0 && <><p class="faint">That also undoes:</p><Events list={d.alsoUndone} /></>}
      {String(commands) === String(d.commands) && <Effects effect={d.effect} />}
      {trigger && <><p class="faint">The trigger, but not the cause:</p><Events list={[trigger]} /></>}
      {d.allow && (
        <>
          <h2>Allow just this connection</h2>
          {limit.value ? <Code lines={difference(d.allow.manifest, d.allow.manifest)} /> : <Command text={d.allow.command} />}
          <Effects effect={d.allow.effect} />
        </>
      )}
    </>
  );
}
