// The table of the flows of all nodes, in the time that the map shows.
import { useLayoutEffect, useState } from "preact/hooks";
import { getFlows, type Flow, type FlowEnd, type FlowFilter, type Flows } from "./api-flows";
import { Covered, SilentNodes } from "./coverage";
import { period } from "./data";
import { Freshness } from "./freshness";
import { namespaceOf } from "./namespace";
import { picture } from "./picture";
import { isSettled, watch } from "./query";
import { isForeign } from "./reader";
import { noFilters, nothing, show, view, type Filters } from "./state";
import { bytes, clock, count, when } from "./text";

const mostRows = 200;
const verdicts = ["forwarded", "dropped", "audit"];

const flows = watch<Flows>(() => {
  const [v, p] = [view.value, period()];
  if (!v.table) return null;
  const isWithin = v.from || namespaceOf(v.party) === v.ns; // then flows of a Service's address count too, which have no pod there
  const filter: FlowFilter = { ...v.filters, from: v.from, to: v.to, party: v.party, ns: isWithin ? "" : v.ns };
  return {
    key: ["flows", p, filter],
    fetch: (signal) => getFlows(p, filter, mostRows, signal),
    isFinal: (f, asked) => isSettled(v.at, asked) && f.coverage.silent.length === 0,
    pace: "slow",
    delay: 200,
    subject: "flows",
  };
});

export function Table() {
  const [v, newest] = [view.value, flows.value];
  // Rows must not move away under the pointer.
  const [held, hold] = useState<typeof newest>();
  useLayoutEffect(() => hold(undefined), [newest.status]);
  const answer = (held ?? newest).value;

  const set = (key: keyof Filters) => (e: { currentTarget: { value: string } }) => {
    const { filters } = view.value;
    show({ filters: { ...filters, [key]: e.currentTarget.value } }, filters[key] !== "");
  };
  const field = (key: keyof Filters, title: string, list?: string) => (
    <input name={key} type="search" aria-label={title} placeholder={title} list={list} value={v.filters[key]} onInput={set(key)} />
  );
  const selection = v.from ? `${v.from} → ${v.to}` : v.party;
  return (
    <section id="flows" aria-label="Flows">
      <div class="filters">
        {selection && <button class="btn" aria-pressed="true" title="Show the flows of all" onClick={() => show(nothing)}>{selection} ✕</button>}
        {field("node", "Node", "nodes")}
        {field("source", "Source", "parties")}
        {field("destination", "Destination", "parties")}
        {field("dport", "Port")}
        <select name="verdict" aria-label="Verdict" value={v.filters.verdict} onChange={set("verdict")}>
          <option value="">Any verdict</option>
          {verdicts.map((name) => <option key={name} value={name}>{name}</option>)}
        </select>
        {field("text", "Reason, request or name")}
        {Object.values(v.filters).some(Boolean) && <button class="btn" onClick={() => show({ filters: noFilters })}>Clear</button>}
        <button class="close" aria-label="Close the table" onClick={() => show({ table: false })}>✕</button>
        <datalist id="nodes">{answer?.coverage.nodes.map((n) => <option key={n.node} value={n.node} />)}</datalist>
        <datalist id="parties">{picture.value?.spots.map((s) => <option key={s.name} value={s.name} />)}</datalist>
      </div>
      {held && held.time !== newest.time ? <p class="freshness">Paused under the pointer since {when(held.time)}</p> : <Freshness of={[newest]} />}
      {answer && <SilentNodes nodes={answer.coverage.silent} />}
      <div class="scroll" tabIndex={0} onPointerEnter={() => hold(newest)} onPointerLeave={() => hold(undefined)}>
        <table>
          <thead>
            <tr>{["Time", "Node", "Source", "Destination", "Port", "Verdict", "Reason", "Request or name", "Count", "Sent", "Received"].map((title) => <th key={title}>{title}</th>)}</tr>
          </thead>
          <tbody>{answer?.flows.map((f, i) => <Row key={i} flow={f} />)}</tbody>
        </table>
        {answer?.flows.length === 0 && <p class="none">No flow matches{answer.coverage.incomplete && " on the nodes that answer"}.</p>}
      </div>
      {answer && (
        <div class="sum">
          <b>{answer.flows.length === mostRows ? `The newest ${mostRows} rows.` : `${answer.flows.length} ${answer.flows.length === 1 ? "row" : "rows"}.`}</b>
          <Covered by={answer.coverage} />
        </div>
      )}
    </section>
  );
}

function End({ end: { party, pod, address } }: { end: FlowEnd }) {
  const note = address || (namespaceOf(party) && !isForeign(party) ? "several pods" : "");
  return <td title={`${pod || party} ${note}`}>{pod || <>{party} <small>{note}</small></>}</td>;
}

function Size({ of }: { of?: number }) {
  return of === undefined ? <td title="Not known">–</td> : <td>{bytes(of)}</td>;
}

function Row({ flow: f }: { flow: Flow }) {
  const explain = () => show({ ...nothing, from: f.from.party, to: f.to.party, port: f.port });
  const reason = f.stalls ? `${count(f.stalls)} stalled` : f.reason;
  const subject = f.subject || (f.dialled && `service ${f.dialled}`);
  return (
    <tr class={f.verdict} tabIndex={0} onClick={explain} onKeyDown={(e) => e.key === "Enter" && explain()}>
      <td title={when(f.time)}>{clock(f.time)}</td>
      <td title={f.node}>{f.node}</td>
      <End end={f.from} />
      <End end={f.to} />
      <td>{f.port}</td>
      <td class="verdict">{f.verdict === "dropped" && "✕ "}{f.verdict} <small>{f.direction}</small></td>
      <td title={reason}>{reason}</td>
      <td title={subject}>{subject}</td>
      <td>{f.count ? count(f.count) : "open"}</td>
      <Size of={f.volume?.sent} />
      <Size of={f.volume?.received} />
    </tr>
  );
}
