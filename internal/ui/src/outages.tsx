// What worked before and fails now. The list is that of `varve audit outages`.
import type { BrokenLink, Outage } from "./api-outages";
import type { Way } from "./api-traffic";
import { outages, picture } from "./data";
import { beginning } from "./events";
import type { Cause, Line } from "./model";
import { nothing, show } from "./state";
import { count, when } from "./text";

const mostCards = 6;

/** headline says what does not work, or what did not. */
export function headline({ from, to, refusal }: Pick<Way, "from" | "to" | "refusal">, denied: boolean): string {
  const cannot = denied ? "can’t" : "couldn’t";
  switch (refusal?.kind) {
    case "request":
      return `${from} ${cannot} send ${refusal.text} to ${to}`;
    case "server_name":
      return `${from} ${cannot} reach ${refusal.text} by TLS`;
    case "dns_name":
      return `${from} ${cannot} look up ${refusal.text}`;
    default:
      return `${from} ${cannot} reach ${to}`;
  }
}

export const openOutages = (): Outage[] => outages.value.filter((o) => o.open);

/** isListed reports whether an open outage has a line. */
export function isListed({ from, to }: Line): boolean {
  const ends = (l: BrokenLink) => [l.end, ...l.stalled.map((s) => s.to)];
  return openOutages().some((o) => o.links.some((l) => l.from === from && ends(l).includes(to)));
}

export const hasListedCause = (c: Cause): boolean =>
  c.is === "event" && openOutages().some((o) => o.cause?.is === "event" && o.cause.event.revision === c.event.revision);

function select({ from, end, port }: BrokenLink): void {
  show(picture.value?.byId.has(`${from} ${end}`) ? { ...nothing, from, to: end, port } : { ...nothing, party: from }, true);
}

function summary(o: Outage): string {
  const word = o.open ? "Since" : "From";
  const others = o.links.length - 1;
  return [
    o.cause ? beginning(word, o.cause, o.since) : `${word} ${when(o.since)}.`,
    o.reason,
    others > 0 && `The same for ${others} more.`,
    o.attempts ? `${count(o.attempts)} ${o.attempts === 1 ? "attempt" : "attempts"}, the last at ${when(o.last)}.` : "The client has fallen silent.",
    !o.open && `It ended at ${when(o.until)}.`,
  ].filter(Boolean).join(" ");
}

function Rows({ id, title, list }: { id: string; title: string; list: Outage[] }) {
  if (!list.length) return null;
  return (
    <>
      <h2 id={id}>{title} <small>{list.length}</small></h2>
      <ul class="rows">
        {list.map((o) => (
          <li key={o.command}>
            <button onClick={() => select(o.links[0]!)}>
              <span class="n">{headline(o.links[0]!, o.open)}</span>
              <small>{summary(o)}</small>
            </button>
          </li>
        ))}
      </ul>
    </>
  );
}

export const Outages = () => (
  <>
    {openOutages().slice(0, mostCards).map((o) => (
      <button key={o.command} class="card" onClick={() => select(o.links[0]!)}>
        <span class="chip broken">✕ Broken</span>
        <strong>{headline(o.links[0]!, true)}</strong>
        <small>{summary(o)}</small>
      </button>
    ))}
    <Rows id="smaller" title="Also broken" list={openOutages().slice(mostCards)} />
    <Rows id="ended" title="Earlier outages" list={outages.value.filter((o) => !o.open)} />
  </>
);
