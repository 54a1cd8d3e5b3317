// Whether the assertions hold at the slider's moment. The list is that of `varve assertion check`.
import type { Assertion, Violation } from "./api-reach";
import { conditions, More } from "./clients";
import { Doubts } from "./coverage";
import { namespace } from "./data";
import { actOf, originOf } from "./events";
import { Freshness } from "./freshness";
import { namespaceOf, touches } from "./namespace";
import { checked, most } from "./reach";
import { nothing, show, view } from "./state";
import { full } from "./text";
import { Remedy } from "./undo";

/** The states, the worst one first. */
const states = { violated: "✕ violated", unmatched: "? unmatched", undecided: "? undecided", kept: "✓ kept" };
const rank = (a: Assertion) => Object.keys(states).indexOf(a.state);

/** An assertion that is not selected shows so many violations. */
const fewViolations = 2;

/** listed returns the assertions of the chosen namespace, those that it violates, and the selected one. */
function listed(): Assertion[] {
  const ns = namespace.value;
  const isAbout = (v: Violation) => touches({ from: v.row.from.party.name, to: v.row.to.party.name }, ns);
  const concerns = (a: Assertion) => namespaceOf(a.name) === ns || a.violations.some(isAbout) || a.name === view.value.assertion;
  return (checked.value.value?.assertions ?? []).filter((a) => !ns || concerns(a)).sort((a, b) => rank(a) - rank(b));
}

export const anyViolated = (): boolean => listed().some((a) => a.state === "violated");

export function Assertions() {
  const { value, error } = checked.value;
  const all = listed();
  if (!all.length && (value || !error)) return null;
  return (
    <section id="assertions" class="reach">
      <h2>Assertions <small>{value && `${full(all.filter((a) => a.state === "kept").length)} of ${full(all.length)} kept`}</small></h2>
      <Freshness of={[checked.value]} />
      <ul class="rows">{all.map((a) => <Item key={a.name} a={a} />)}</ul>
      <Doubts all={value?.doubts ?? []} />
    </section>
  );
}

function Item({ a }: { a: Assertion }) {
  const selected = view.value.assertion === a.name;
  const shown = a.violations.slice(0, selected ? most.violations : fewViolations);
  const others = a.violations.length - shown.length;
  const summary = (
    <>
      <span class="n">{a.name}</span>
      <span class={`r ${a.state}`}>{states[a.state]}</span>
      <small title={a.description}>{a.statement}</small>
      {a.reasons.map((reason) => <small key={reason}>{reason}</small>)}
    </>
  );
  if (!shown.length) return <li><div>{summary}</div></li>;
  return (
    <li>
      <button aria-pressed={selected} onClick={() => show({ ...nothing, assertion: selected ? "" : a.name })}>{summary}</button>
      <div class="violations">
        {shown.map((v, i) => <Violated key={i} v={v} />)}
        {selected ? <More count={others} args={`assertion check ${a.name}`} /> : others > 0 && <p>And {full(others)} more. Click the assertion to see them.</p>}
        <Remedy commands={[...new Set(shown.map((v) => v.undo))].filter(Boolean)} />
      </div>
    </li>
  );
}

const Violated = ({ v: { row, closed } }: { v: Violation }) => (
  <p>
    <b>{row.from.text} → {row.to.text}</b> {closed ? "must work, but is closed" : "is open"}{row.ports && ` at ${row.ports}`}.
    {conditions(row) && <small>{conditions(row)}</small>}
    <small>{row.openedBy ? `${originOf(row.openedBy)} · ${actOf(row.openedBy)}` : "The change that began it is not known."}</small>
  </p>
);
