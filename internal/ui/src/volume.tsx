// What the lines of the map have carried: the top talkers, the traffic between zones, and stalls.
import type { JSX } from "preact";
import type { Way } from "./api-traffic";
import { LineRow } from "./buttons";
import type { Line } from "./model";
import { bytes, count, firstFew, when } from "./text";

const mostRows = 10;

interface Lines {
  lines: Line[];
  period: string; // "5 min"
}

const sum = (ways: Way[], of: (w: Way) => number | undefined): number => ways.reduce((total, w) => total + (of(w) ?? 0), 0);
const stallsText = (n: number): string => `${count(n)} ${n === 1 ? "connection" : "connections"} stalled`;

/** Stalls lists the lines on which transfers have stalled, the newest first. */
export function Stalls({ lines, period }: Lines): JSX.Element | null {
  const all = lines.flatMap((line) => line.ways.filter((w) => w.stalls > 0).map((way) => ({ line, way })));
  if (!all.length) return null;
  all.sort((a, b) => b.way.stalledAt - a.way.stalledAt);
  return (
    <>
      <h2 id="stalls">Stalled transfers <small>in {period}</small></h2>
      <ul class="rows">
        {all.slice(0, mostRows).map(({ line, way }) => (
          <LineRow key={`${line.id} ${way.port}`} line={line} port={way.port} value={count(way.stalls)} note={`${way.port}: last at ${when(way.stalledAt)}`} />
        ))}
      </ul>
    </>
  );
}

/** TopTalkers lists the lines with the most bytes. */
export function TopTalkers({ lines, period }: Lines): JSX.Element | null {
  const known = lines.filter((l) => l.ways.some((w) => w.volume));
  if (!known.length) return null;
  const all = known.map((line) => ({ line, sent: sum(line.ways, (w) => w.volume?.sent), received: sum(line.ways, (w) => w.volume?.received) }));
  all.sort((a, b) => b.sent + b.received - a.sent - a.received);
  return (
    <>
      <h2 id="talkers">Top talkers <small>in {period}</small></h2>
      <ul class="rows">
        {all.slice(0, mostRows).map(({ line, sent, received }) => (
          <LineRow key={line.id} line={line} value={bytes(sent + received)} note={`sent ${bytes(sent)}, received ${bytes(received)}`} />
        ))}
      </ul>
    </>
  );
}

/** Crossing has the bytes that went from one zone to another. */
interface Crossing {
  name: string; // "a → b"
  total: number;
  byLine: Map<Line, number>;
}

/** crossings returns the largest first. A reply goes from the server's zone to the client's. */
function crossings(lines: Line[]): Crossing[] {
  const all = new Map<string, Crossing>();
  const add = (from: string, to: string, line: Line, size: number): void => {
    if (from === to || size === 0) return;
    const name = `${from} → ${to}`;
    const crossing = all.get(name) ?? { name, total: 0, byLine: new Map<Line, number>() };
    crossing.total += size;
    crossing.byLine.set(line, (crossing.byLine.get(line) ?? 0) + size);
    all.set(name, crossing);
  };
  for (const line of lines) {
    for (const z of line.ways.flatMap((w) => w.zones)) {
      add(z.client, z.server, line, z.volume.sent);
      add(z.server, z.client, line, z.volume.received);
    }
  }
  return [...all.values()].sort((a, b) => b.total - a.total);
}

function largestShare(crossing: Crossing): string {
  const [line, size] = [...crossing.byLine].reduce((most, other) => (other[1] > most[1] ? other : most));
  return `${Math.round((100 * size) / crossing.total)}% on ${line.from} → ${line.to}`;
}

/** Zones lists the bytes between different zones. */
export function Zones({ lines, period }: Lines): JSX.Element | null {
  const all = crossings(lines);
  if (!all.length) return null;
  return (
    <>
      <h2 id="zones">Between zones <small>in {period}</small></h2>
      <ul class="rows">
        {all.slice(0, mostRows).map((c) => (
          <li key={c.name}><div><span class="n">{c.name}</span><span class="r">{bytes(c.total)}</span><small>{largestShare(c)}</small></div></li>
        ))}
      </ul>
    </>
  );
}

/** Carried says what the clients of one port have dialled, sent and received. */
export function Carried({ way }: { way: Way }): JSX.Element {
  const v = way.volume;
  const crossing = way.zones.filter((z) => z.client !== z.server).reduce((total, z) => total + z.volume.sent + z.volume.received, 0);
  return (
    <p id="carried">
      {way.dialled.length > 0 && `Dialled as service ${firstFew(way.dialled, 3)}. `}
      {v && `The clients sent ${bytes(v.sent)} and received ${bytes(v.received)}, in ${count(v.packets)} packets. `}
      {!v && way.allowed > 0 && "The number of bytes is not known. "}
      {crossing > 0 && `${bytes(crossing)} of that went between zones. `}
      {way.stalls > 0 && <b class="bad">{stallsText(way.stalls)}, the last one at {when(way.stalledAt)}.</b>}
    </p>
  );
}
