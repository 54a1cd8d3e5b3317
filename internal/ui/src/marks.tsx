// The marks of changes above the slider.
import type { LogEvent } from "./api-common";
import { blamed } from "./causes";
import { isPolicy, nameOf, objectOf } from "./events";
import { clock, full, who, width } from "./text";

/** Mark stands for changes that are too close to draw each one. */
export interface Mark {
  x: number;
  lead: LogEvent; // the most important one
  events: LogEvent[];
}

/** gap is the least distance between two marks, in pixels. */
const gap = 13;

/** The looks of marks, the least important one first. */
const looks = ["reported", "applied", "policy", "hot"] as const;
const lookOf = (e: LogEvent) => (blamed.value.has(e.revision) ? "hot" : isPolicy(e) ? "policy" : e.reported ? "reported" : "applied");
const weight = (e: LogEvent) => looks.indexOf(lookOf(e));

/** marksOf gives the important changes their places first. Each other one joins a mark that is near. */
export function marksOf(changes: LogEvent[], x: (time: number) => number): Mark[] {
  const marks: Mark[] = [];
  for (const e of changes.toSorted((a, b) => weight(b) - weight(a) || b.revision - a.revision)) {
    const near = marks.find((m) => Math.abs(m.x - x(e.time)) < gap);
    if (near) near.events.push(e);
    else marks.push({ x: x(e.time), lead: e, events: [e] });
  }
  return marks.sort((a, b) => a.x - b.x);
}

interface Label {
  text: string;
  from: number;
  to: number;
}

/** labels places the texts of the marks. A text may cover what nodes report. That of a change that broke a connection may cover any harmless mark. */
function labels(marks: Mark[], w: number): Map<Mark, Label> {
  const placed = new Map<Mark, Label>();
  for (const m of marks.filter((m) => weight(m.lead) > 0).toSorted((a, b) => weight(b.lead) - weight(a.lead) || b.x - a.x)) {
    const hot = lookOf(m.lead) === "hot";
    const name = (isPolicy(m.lead) ? nameOf(m.lead) : objectOf(m.lead)) + (m.events.length > 1 ? ` +${full(m.events.length - 1)}` : "");
    const places = (hot ? [name, name.slice(name.lastIndexOf("/") + 1)] : [name]).flatMap((text) => {
      const wide = width(text, hot ? 12.6 : 11); // bold letters are wider
      return (hot ? [m.x + 9, m.x - 9 - wide] : [m.x + 9]).map((from): Label => ({ text, from, to: from + wide }));
    });
    const free = places.find(({ from, to }) =>
      from > 0 && to < w &&
      ![...placed.values()].some((l) => from < l.to + 8 && l.from < to + 8) &&
      !marks.some((o) => o !== m && weight(o.lead) >= (hot ? weight(m.lead) : 1) && o.x > from - 8 && o.x < to + 8));
    if (free) placed.set(m, free);
  }
  return placed;
}

function hint({ events }: Mark): string {
  const lines = events.slice(0, 8).map((e) => `${clock(e.time)} ${e.actor && `${who(e.actor)} `}${e.text}${blamed.value.has(e.revision) ? " (broke a connection)" : ""}`);
  return [...lines, ...(events.length > 8 ? [`and ${full(events.length - 8)} more`] : [])].join("\n");
}

export function Marks({ marks, w, top, foot, names }: { marks: Mark[]; w: number; top: number; foot: number; names: boolean }) {
  const texts = labels(names ? marks : [], w);
  const covered = (m: Mark) => [...texts.values()].some((l) => m.x > l.from - 6 && m.x < l.to + 6);
  return (
    <>
      {marks.map((m) => {
        const [look, label] = [lookOf(m.lead), texts.get(m)];
        const tall = look === "hot" || look === "policy";
        return (
          <g key={m.lead.revision} class={`mark ${look}`} data-revision={m.lead.revision}>
            <title>{hint(m)}</title>
            <path class="stem" d={`M${m.x} ${top - (covered(m) ? 4 : 8)}V${tall ? foot : top}`} />
            {covered(m) ? null : tall ? <path class="head" d={`M${m.x} ${top - 18}l5 5-5 5-5-5z`} /> : <circle class="head" cx={m.x} cy={top - 13} r={look === "applied" ? 3.5 : 2} />}
            {label && <text x={label.from} y={top - 9}>{label.text}</text>}
          </g>
        );
      })}
    </>
  );
}
