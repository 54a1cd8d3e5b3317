// What worked before and fails now. The list is that of `varve audit outages`.
import type { BrokenLink, Outage } from "./api-outages";
import type { Way } from "./api-traffic";
import { beginning } from "./events";
import { endedOutages, openOutages, reportedWays } from "./report";
import { nothing, show } from "./state";
import { count, when } from "./text";

const mostCards = 6;
const mostEnded = 12;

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

/** select selects the first line of an outage. For one that has ended, it also moves the slider there. */
function select(o: Outage): void {
  const link = o.links[0]!;
  const way = reportedWays.value.find((w) => w.listed?.link === link && !w.listed.stalled);
  const line = { ...nothing, from: link.from, to: way?.to ?? link.end, port: way?.port ?? link.port };
  show(o.open ? line : { ...line, at: Math.ceil(o.failing) });
}

/** summary tells of an outage, or of one of its links. */
export function summary(o: Outage, link?: BrokenLink): string {
  const word = o.open ? "Since" : "From";
  const { attempts, last } = link ?? o;
  const others = link ? 0 : o.links.length - 1;
  return [
    o.causes[0] ? beginning(word, { is: "event", event: o.causes[0], time: o.since }, o.since) : `${word} ${when(o.since)}.`,
    (!link || link === o.links[0]) && o.reason,
    others > 0 && `The same for ${others} more.`,
    attempts ? `${count(attempts)} ${attempts === 1 ? "attempt" : "attempts"}, the last at ${when(last)}.` : "The client has fallen silent.",
    !o.open && `It ended at ${when(o.until)}.`,
  ].filter(Boolean).join(" ");
}

const keyOf = ({ links: [first], since }: Outage): string => `${first!.from} ${first!.to} ${first!.port} ${since}`;

function Rows({ id, title, list, most }: { id: string; title: string; list: Outage[]; most?: number }) {
  if (!list.length) return null;
  return (
    <>
      <h2 id={id}>{title} <small>{list.length}</small></h2>
      <ul class="rows">
        {list.slice(0, most).map((o) => (
          <li key={keyOf(o)}>
            <button onClick={() => select(o)}>
              <span class="n">{headline(o.links[0]!, o.open)}</span>
              <small>{summary(o)}</small>
            </button>
          </li>
        ))}
      </ul>
    </>
  );
}

export const OpenOutages = () => (
  <>
    {openOutages.value.slice(0, mostCards).map((o) => (
      <button key={keyOf(o)} class="card" onClick={() => select(o)}>
        <span class="chip broken">✕ Broken</span>
        <strong>{headline(o.links[0]!, true)}</strong>
        <small>{summary(o)}</small>
      </button>
    ))}
    <Rows id="smaller" title="Also broken" list={openOutages.value.slice(mostCards)} />
  </>
);

export const EndedOutages = () => <Rows id="ended" title="Earlier outages" list={endedOutages.value} most={mostEnded} />;
