import { useState } from "preact/hooks";
import type { ComponentChildren } from "preact";
import type { Line } from "./model";
import { nothing, show, view } from "./state";

export const Close = () => (
  <button class="close" aria-label="Close" onClick={() => show(nothing)}>
    ✕
  </button>
);

export const ShowFlows = () => (view.value.table ? null : <button class="btn" onClick={() => show({ table: true })}>Show its flows</button>);

/** LineRow is an item of a list that selects a line. */
export const LineRow = ({ line, port = "", value, note }: { line: Line; port?: string; value: string; note?: string }) => (
  <li>
    <button onClick={() => show({ ...nothing, from: line.from, to: line.to, port })}>
      <span class="n">{line.from} → {line.to}</span>
      <span class="r">{value}</span>
      {note && <small>{note}</small>}
    </button>
  </li>
);

export function Name({ of }: { of: string }) {
  const slash = of.indexOf("/");
  return (
    <span class="name">
      <i>{of.slice(0, slash + 1)}</i>
      {of.slice(slash + 1)}
    </span>
  );
}

export function Copy({ text, children }: { text: string; children: ComponentChildren }) {
  const [done, setDone] = useState(false);
  const copy = () => {
    void navigator.clipboard?.writeText(text).then(() => setDone(true));
    setTimeout(() => setDone(false), 1500);
  };
  return <button class="btn" onClick={copy}>{done ? "Copied" : children}</button>;
}

export const Command = ({ text }: { text: string }) => (
  <div class="command">
    <code>{text}</code>
    <Copy text={text}>Copy</Copy>
  </div>
);
