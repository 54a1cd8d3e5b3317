import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Timeline } from "./api-traffic";
import { blamed, changes, momentOf } from "./causes";
import { now, timeline, timelineResult, traffic } from "./data";
import { isPolicy } from "./events";
import { Freshness } from "./freshness";
import { Marks, marksOf, type Mark } from "./marks";
import { history, knownOutages } from "./report";
import { ranges, show, view } from "./state";
import { clock, day, full, long } from "./text";

/** stops returns the moments that show the changes of users, and the outages. */
const stops = (): number[] => [
  ...changes.value.filter((c) => !c.reported || blamed.value.has(c.revision)).map(momentOf),
  ...knownOutages.value.map((o) => Math.ceil(o.failing)),
];

/** span returns the beginning and end of the slider, in ms. */
function span(): [number, number] {
  const t = timeline.value;
  const end = view.value.end || t?.to || now();
  return [end - view.value.range * 1000, end];
}

/** move selects a moment. At the right end of the slider it selects "now", which is then updated automatically. */
export function move(to: number, continues = false): void {
  const [from, end] = span();
  const near = (end - from) / 400;
  show({ at: !view.value.end && to > end - near ? 0 : Math.round(Math.max(from, Math.min(end, to))) }, continues);
}

/** step selects the next change or failure before or after the current moment. */
export function step(direction: 1 | -1): void {
  const here = view.value.at || span()[1];
  const marks = stops().sort((a, b) => a - b);
  const next = direction > 0 ? marks.find((m) => m > here + 1) : marks.filter((m) => m < here - 1).at(-1);
  if (next) show({ at: next });
  else if (direction > 0) show({ at: view.value.end });
}

/** setRange changes the length of the slider's time, around the current moment. */
export function setRange(seconds: number): void {
  const { at } = view.value;
  const end = at ? Math.min(now(), at + seconds * 500) : 0;
  show({ range: seconds, end: now() - end < 5000 ? 0 : end });
}

export function Slider() {
  const frame = useRef<HTMLDivElement>(null);
  const grip = useRef(0);
  const [[w, h], setSize] = useState([0, 0]);
  useLayoutEffect(() => {
    const el = frame.current!;
    const watch = new ResizeObserver(() => setSize([el.clientWidth, el.clientHeight]));
    watch.observe(el);
    return () => watch.disconnect();
  }, []);
  const t = timeline.value;
  const { at, range, end: pinned } = view.value;
  const [from, end] = span();
  const left = w < 480 ? 6 : 48;
  const plot = Math.max(1, w - left - 12);
  const x = (time: number) => left + ((time - from) / (end - from)) * plot;
  const marks = marksOf(changes.value.filter((c) => c.time > from && c.time <= end), x);

  const drag = (e: PointerEvent) => {
    const continues = e.type !== "pointerdown";
    if (!continues) {
      frame.current!.setPointerCapture(e.pointerId);
      grip.current = e.clientX;
    } else if (!frame.current!.hasPointerCapture(e.pointerId) || Math.abs(e.clientX - grip.current) < 3) return; // a click is no drag
    const px = e.clientX - frame.current!.getBoundingClientRect().left;
    const clicked = (e.target as Element).closest<SVGElement>(".mark")?.dataset.revision;
    const mark = marks.find((m) => String(m.lead.revision) === clicked) ?? marks.find((m) => Math.abs(m.x - px) < 6);
    if (mark) show({ at: momentOf(mark.lead) }, continues);
    else move(from + ((px - left) / plot) * (end - from), continues);
  };

  return (
    <footer>
      <div class="moment">
        <time>{clock(at || end)}</time>
        <small>{at ? <>{long(now() - at)} ago<span class="wide">, {day(at)}</span></> : <>now<span class="wide">, {day(end)}</span></>}</small>
        {at || pinned ? (
          <button class="btn" onClick={() => show({ at: 0, end: 0 })}>
            Back to now
          </button>
        ) : (
          <small class="faint wide">{traffic.value ? `revision ${full(traffic.value.revision)}` : ""}</small>
        )}
      </div>
      <div
        id="slider"
        ref={frame}
        role="slider"
        tabIndex={0}
        aria-label="Moment"
        aria-valuemin={from}
        aria-valuemax={end}
        aria-valuenow={at || end}
        aria-valuetext={clock(at || end)}
        onPointerDown={drag}
        onPointerMove={drag}
      >
        {t && w > 0 && <Bars t={t} marks={marks} w={w} h={h} left={left} x={x} at={at || end} from={from} end={end} />}
      </div>
      <Freshness of={[timelineResult.value, history.value]} />
      <div class="ranges" role="group" aria-label="Length of time">
        {ranges.map(([r, name]) => (
          <button key={r} aria-pressed={r === range} onClick={() => setRange(r)}>
            {name}
          </button>
        ))}
      </div>
    </footer>
  );
}

const steps = [60, 300, 600, 1800, 3600, 7200, 14_400, 21_600, 43_200, 86_400];

interface BarsProps {
  t: Timeline;
  marks: Mark[];
  w: number;
  h: number;
  left: number;
  x: (time: number) => number;
  at: number;
  from: number;
  end: number;
}

function Bars({ t, marks, w, h, left, x, at, from, end }: BarsProps) {
  const small = w < 480;
  const top = 28;
  const base = h - 44;
  const deep = 15;
  const most = Math.max(1, ...t.parts.map((p) => p.allowed));
  const drops = Math.max(1, ...t.parts.map((p) => p.broken + p.refused));
  const wide = (t.to - t.from) / Math.max(1, t.parts.length);
  const bar = Math.max(1, (x(t.from + wide) - x(t.from)) * 0.62);
  // The bars between two changes of policies have the same colour. It alternates at each change.
  const policies = t.changes.filter(isPolicy);
  const paths = { flows: ["", "", "", ""], refused: "", broken: "" };
  t.parts.forEach((p, i) => {
    const time = t.from + (i + 0.5) * wide;
    if (time < from) return;
    const px = x(time).toFixed(1);
    const tone = (policies.filter((c) => c.time < time).length % 2) + (time > at ? 2 : 0);
    if (p.allowed) paths.flows[tone] += `M${px} ${base}v${(-Math.max(1, Math.sqrt(p.allowed / most) * (base - top))).toFixed(1)}`;
    const down = (n: number) => Math.max(2, Math.sqrt(n / drops) * deep);
    if (p.broken) paths.broken += `M${px} ${base + 3}v${down(p.broken + p.refused).toFixed(1)}`;
    else if (p.refused) paths.refused += `M${px} ${base + 3}v${(down(p.refused) * 0.5).toFixed(1)}`;
  });
  const step = steps.find((s) => ((s * 1000) / (end - from)) * (w - left) > 74) ?? 86_400;
  const ticks: number[] = [];
  const zone = new Date(end).getTimezoneOffset() * 60_000;
  for (let tick = Math.ceil((from - zone) / step / 1000) * step * 1000 + zone; tick < end; tick += step * 1000) ticks.push(tick);
  const px = x(at);
  return (
    <svg width={w} height={h} aria-hidden="true">
      {paths.flows.map((d, i) => (
        <path key={i} class="flows" d={d} stroke-width={bar} opacity={[0.66, 0.45, 0.26, 0.2][i]} />
      ))}
      <path class="refused" d={paths.refused} stroke-width={bar} />
      <path class="broken" d={paths.broken} stroke-width={bar} />
      {t.recorded > from && (
        <>
          <rect class="unknown" x={left} y={top} width={Math.max(0, x(Math.min(end, t.recorded)) - left)} height={base - top + deep + 3} />
          {x(t.recorded) - left > 90 && (
            <text x={(left + x(Math.min(end, t.recorded))) / 2} y={(top + base) / 2 + 8} text-anchor="middle">
              no details
            </text>
          )}
        </>
      )}
      {!small && (
        <>
          <text x={left - 9} y={base - 12} text-anchor="end">flows</text>
          <text x={left - 9} y={base + 14} text-anchor="end">drops</text>
        </>
      )}
      {ticks.map((tick) => x(tick) > left + 14 && x(tick) < w - 20 && (
        <text key={tick} x={x(tick)} y={h - 8} text-anchor="middle">
          {step >= 86_400 ? day(tick) : clock(tick, false)}
        </text>
      ))}
      <Marks marks={marks} w={w} top={top} foot={base + deep + 4} names={!small} />
      <g class="handle">
        <path d={`M${px} ${top - 6}V${base + deep + 5}`} />
        <rect x={px - 5} y={base - 7} width={10} height={18} rx={5} />
      </g>
    </svg>
  );
}
