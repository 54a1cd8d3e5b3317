// How far each namespace is from default deny. The table is that of `varve policy adopt`, and takes the place of the map and the panel.
import { computed } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { getProgress, type NamespaceProgress, type Progress, type Stage } from "./api-adoption";
import { Close, Command } from "./buttons";
import { Doubts } from "./coverage";
import { namespace } from "./data";
import { Freshness } from "./freshness";
import { forever, reload, watch } from "./query";
import { limit, server } from "./reader";
import { nothing, show, view } from "./state";
import { full, when } from "./text";

const meanings: Record<Stage, string> = {
  open: "its connections are not known yet",
  observed: "its connections are known",
  tried: "its proposed policies would have dropped nothing",
  enforced: "policies isolate each pod in both directions",
};

/** The server refuses a limited reader. */
const isOffered = computed(() => server.value !== null && !limit.value);
export const showsAdoption = computed(() => isOffered.value && view.value.adoption);

export function AdoptionButton() {
  if (!isOffered.value) return null;
  const on = view.value.adoption;
  return <button id="adopt" class="btn" aria-pressed={on} onClick={() => show({ ...nothing, adoption: !on })}>Default deny</button>;
}

// The call is costly, so only the user repeats it.
const progress = watch<Progress>(() => (showsAdoption.value ? { key: ["adoption"], fetch: getProgress, isFinal: forever, pace: "costly", subject: "all" } : null));

export function Adoption() {
  const { value, status } = progress.value;
  const frame = useRef<HTMLElement>(null);
  // The focus must not vanish with the table.
  useLayoutEffect(() => {
    const own = frame.current!;
    return () => {
      if (own.contains(document.activeElement)) document.getElementById("adopt")?.focus();
    };
  }, []);
  const ns = namespace.value;
  const rows = value?.namespaces.filter((n) => !ns || n.namespace === ns);
  return (
    <section id="adoption" ref={frame} aria-labelledby="adoption-title" tabIndex={0}>
      <div class="top">
        <h1 id="adoption-title">The way to default deny</h1>
        <button class="btn" aria-disabled={status === "loading"} onClick={() => reload("adoption")}>Refresh</button>
        <Close />
      </div>
      <Freshness of={[progress.value]} />
      {view.value.at !== 0 && <p class="note" role="status">The slider is in the past, but this table describes the present.</p>}
      <Doubts all={value?.doubts ?? []} />
      {rows?.length === 0 && <p class="note">{ns ? `The namespace ${ns} has no pod.` : "No namespace has a pod."}</p>}
      {rows && rows.length > 0 && (
        <table>
          <thead>
            <tr>{["Namespace", "Pods", "Stage", "Why it waits", "Next step"].map((title) => <th key={title} scope="col">{title}</th>)}</tr>
          </thead>
          <tbody>{rows.map((n) => <Row key={n.namespace} n={n} />)}</tbody>
        </table>
      )}
    </section>
  );
}

/** In a narrow window, the cells stand one below the other, each beside its data-title. */
const Row = ({ n }: { n: NamespaceProgress }) => (
  <tr>
    <th scope="row">{n.namespace}</th>
    <td data-title="Pods">{full(n.pods)}</td>
    <td data-title="Stage"><b class={n.stage === "enforced" ? "good" : ""}>{n.stage}</b><small>{meanings[n.stage]}</small></td>
    <td data-title="Why it waits">
      {n.waiting.length ? <ul>{n.waiting.map((reason, i) => <li key={i}>{reason}</li>)}</ul> : "–"}
      {n.waitUntil > 0 && <b>Until {when(n.waitUntil)} at the earliest</b>}
    </td>
    <td data-title="Next step">{n.next}{n.commands.map((text) => <Command key={text} text={text} />)}</td>
  </tr>
);
