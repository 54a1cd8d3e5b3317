import { useState } from "preact/hooks";
import type { ComponentChildren } from "preact";
import { nothing, show, view } from "./state";

export const Close = () => (
  <button class="close" aria-label="Close" onClick={() => show(nothing, true)}>
    ✕
  </button>
);

export const ShowFlows = () => (view.value.table ? null : <button class="btn" onClick={() => show({ table: true })}>Show its flows</button>);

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
