// The lists of changes in the panel.
import { useState } from "preact/hooks";
import type { LogEvent } from "./api-common";
import { blamed, changes, momentOf } from "./causes";
import { timeline, timelineResult } from "./data";
import { isPolicy, nameOf, topicOf, verbOf } from "./events";
import { Freshness } from "./freshness";
import { losses } from "./services";
import { show, view } from "./state";
import { firstFew, full, when, who } from "./text";

export function Changes() {
  const policies = changes.value.filter(isPolicy);
  const omitted = timeline.value?.omitted ?? 0;
  return (
    <section id="changes">
      <h2>Changed policies <small>{policies.length || ""}</small></h2>
      <Freshness of={[timelineResult.value]} />
      {policies.length ? <List events={policies} /> : timeline.value && <p>None in the time shown.</p>}
      <Section title="Other changes" events={changes.value.filter((c) => !isPolicy(c) && !c.reported)} />
      <Section title="Reported by nodes and Kubernetes" events={changes.value.filter((c) => !isPolicy(c) && c.reported)} />
      {omitted > 0 && <p class="covered">{full(omitted)} older {omitted === 1 ? "change" : "changes"} of this time{view.value.ns && ", maybe in other namespaces,"} {omitted === 1 ? "is" : "are"} not shown. To see them, move the slider there and choose a shorter time.</p>}
    </section>
  );
}

/** Section lists changes of several kinds of objects. The user can choose one kind. */
function Section({ title, events }: { title: string; events: LogEvent[] }) {
  const [topic, setTopic] = useState("");
  const topics = new Map([...new Set(events.map(topicOf))].map((name) => [name, events.filter((c) => topicOf(c) === name)]));
  if (!events.length) return null;
  return (
    <>
      <h2>{title} <small>{full(events.length)}</small></h2>
      {topics.size > 1 && (
        <div class="ports topics" role="group" aria-label="Kind of change">
          {[...topics].map(([name, all]) => <button key={name} aria-pressed={name === topic} onClick={() => setTopic(name === topic ? "" : name)}>{name} {full(all.length)}</button>)}
        </div>
      )}
      <List key={topic} events={topics.get(topic) ?? events} />
    </>
  );
}

/** runs puts events together that follow each other closely, with the same kind and author. The newest come first. */
function runs(events: LogEvent[]): LogEvent[][] {
  const all: LogEvent[][] = [];
  const alone = (e: LogEvent) => blamed.value.has(e.revision);
  for (const e of events.toReversed()) {
    const last = all.at(-1)?.at(-1);
    if (last && last.kind === e.kind && who(last.actor) === who(e.actor) && last.time - e.time < 60_000 && !alone(last) && !alone(e)) all.at(-1)!.push(e);
    else all.push([e]);
  }
  return all.flatMap((run) => (run.length > 3 ? [run] : run.map((e) => [e])));
}

/** List shows the newest changes, and all that broke a connection. */
function List({ events }: { events: LogEvent[] }) {
  const [room, setRoom] = useState(6);
  const all = runs(events);
  const shown = all.filter((run, i) => i < room || blamed.value.has(run[0]!.revision));
  return (
    <ul class="rows changes">
      {shown.map((run) => (run.length > 1 ? <Run key={run.at(-1)!.revision} events={run} /> : <Change key={run[0]!.revision} event={run[0]!} />))}
      {shown.length < all.length && <li><button class="good" onClick={() => setRoom(room + 20)}>Show earlier changes</button></li>}
    </ul>
  );
}

function Run({ events }: { events: LogEvent[] }) {
  const [open, setOpen] = useState(false);
  const last = events[0]!;
  const names = [...new Set(events.map(nameOf))];
  return (
    <>
      <li>
        <button aria-expanded={open} onClick={() => setOpen(!open)}>
          <span class="n">{open ? "▾" : "▸"} {full(events.length)} × {topicOf(last)} {verbOf(last)}</span>
          <span class="r">{when(last.time)}</span>
          <small>{last.actor && `${who(last.actor)}: `}{firstFew(names, 2)}</small>
        </button>
      </li>
      {open && events.map((e) => <Change key={e.revision} event={e} inner />)}
    </>
  );
}

function Change({ event: e, inner = false }: { event: LogEvent; inner?: boolean }) {
  const act = [isPolicy(e) && verbOf(e), e.actor && `by ${who(e.actor)}`].filter(Boolean).join(" ");
  return (
    <li class={`${e.time > (view.value.at || Infinity) ? "later" : ""} ${inner ? "inner" : ""}`}>
      <button title={e.text} onClick={() => show({ at: momentOf(e) })}>
        <span class="n">{isPolicy(e) && e.stream ? nameOf(e) : e.text}</span>
        <span class="r">{when(e.time)}</span>
        <small>{act && `${act}, `}revision {full(e.revision)}{blamed.value.has(e.revision) && <b class="bad"> · {losses.value.some((l) => l.revision === e.revision) ? "took the last backend" : "drops began"}</b>}</small>
      </button>
    </li>
  );
}
