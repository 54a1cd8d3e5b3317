// Parts of the log's answers that several panels show.
import type { JSX } from "preact";
import type { LogEvent } from "./api-common";
import type { Effect } from "./api-why";
import { originOf, textOf } from "./events";

export function Events({ list, marked }: { list: LogEvent[]; marked?: boolean }): JSX.Element {
  return (
    <ol class="chain">
      {list.map((e) => (
        <li key={e.revision} class={marked ? "cause" : ""}>
          {textOf(e)}
          <small>{originOf(e)}</small>
        </li>
      ))}
    </ol>
  );
}

export function Effects({ effect }: { effect?: Effect }): JSX.Element | null {
  if (!effect) return null;
  return <p class="effect">{effect.text}{effect.examples.length > 0 && " For example:"}{effect.examples.map((text) => <small key={text}>{text}</small>)}</p>;
}
