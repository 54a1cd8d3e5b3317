import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { signal } from "@preact/signals";
import { camera, drag, fitMap, size, wheel, zoomBy } from "./camera";
import { trafficResult } from "./data";
import { Freshness } from "./freshness";
import { draw, fontSize, label, portRows, portWidth, tip, type Drawing, type Rect, type Route } from "./geometry";
import type { Box, Graph, Link } from "./graph";
import { Hops } from "./hops";
import { arranged, layoutResult } from "./layout";
import type { Line, Scene, Standing } from "./model";
import { picture, selected } from "./picture";
import { supposed } from "./proposal";
import { hops } from "./reach";
import { limit, onlyNamespace, seesNamespace } from "./reader";
import { report } from "./report";
import { chosen, nothing, show } from "./state";
import { count, fit, full } from "./text";

/** Stroke is a link as it is at the selected moment. */
interface Stroke {
  link: Link;
  lines: Line[]; // the worst one first
  route: Route;
  look: Standing | "pass" | "undecided";
  count: number;
  related: boolean;
}

const hint = signal<{ x: number; y: number; text: string; note: string } | null>(null);

function hover(e: PointerEvent): void {
  const g = e.buttons ? null : (e.target as Element).closest<SVGElement>("[data-tip]");
  const r = (e.currentTarget as Element).getBoundingClientRect();
  hint.value = g && { x: e.clientX - r.left, y: e.clientY - r.top, text: g.dataset.tip!, note: g.dataset.note ?? "" };
}

function Hint() {
  const h = hint.value;
  if (!h) return null;
  const side = h.x < size.value.w / 2 ? { left: `${h.x + 12}px` } : { right: `${size.value.w - h.x + 12}px` };
  return <div id="tip" style={{ ...side, top: `${h.y < 50 ? h.y + 16 : h.y - 44}px` }}>{h.text} <small>{h.note}</small></div>;
}

export function Picture() {
  const frame = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const el = frame.current!;
    const watch = new ResizeObserver(() => {
      size.value = { w: el.clientWidth, h: el.clientHeight };
      zoomBy(1);
    });
    watch.observe(el);
    return () => watch.disconnect();
  }, []);

  const [s, a, v, { w, h }] = [picture.value, arranged.value, chosen(), size.value];
  useEffect(fitMap, [a?.graph.focus]);
  const drawing = useMemo(() => (a?.graph.boxes.length && w && h ? draw(a.graph, a.plan, w, h) : null), [a, w, h]);
  const strokes = s && a && drawing ? strokesOf(s, a.graph, drawing) : [];
  const roles = rolesOf(strokes);
  const badged = strokes.filter((k) => order[k.look] > order.ok);
  const common = s?.lines.filter((l) => l.common).length ?? 0;
  return (
    <main id="map">
      <div class="window" ref={frame} onPointerMove={hover} onPointerLeave={() => (hint.value = null)}>
        {s && a && drawing && (
          <svg width={w} height={h} class={v.from || v.party || v.whatIf || hops.value.length ? "quiet" : ""} role="group" aria-label="Connections between workloads" onWheel={wheel} onPointerDown={drag} onPointerMove={drag}>
            <Lens scale={drawing.scale}>
              {drawing.frames.map((f) => <rect key={f.ns} class="region" x={f.x} y={f.y} width={f.w} height={f.h} rx={9} />)}
              <g>{strokes.map((k) => <LineView key={k.link.id} {...k} />)}</g>
              {drawing.frames.map((f) => <text key={f.ns} class="ns" x={f.x + 12} y={f.y + 14}>{fit(f.ns, f.w - 20, 12)}</text>)}
              {a.graph.boxes.map((b) => <BoxView key={b.id} box={b} at={drawing.boxes.get(b.id)!} scene={s} framed={drawing.frames.length > 0} roles={roles.get(b.id) ?? ""} />)}
              <Hops drawing={drawing} badges={new Set(badged.map((k) => k.link.id))} />
              <g>{badged.map((k) => <Badge key={k.link.id} {...k} />)}</g>
            </Lens>
          </svg>
        )}
        {s && s.spots.length === 0 && <p class="empty">{v.ns || limit.value ? "No workload to show." : "There are no containers yet. `varve endpoint add` connects one."}</p>}
        <Hint />
      </div>
      <MapFreshness />
      {s && a?.graph.reduced && <Reduced graph={a.graph} strokes={strokes} />}
      <div class="foot">
        <Legend />
        {common > 0 && (
          <button onClick={() => show({ all: !v.all })}>
            {v.all ? "Hide" : "Show"} {common} common {common === 1 ? "line" : "lines"}, such as DNS
          </button>
        )}
        <div class="zoom" role="group" aria-label="Zoom">
          <button class="btn" aria-label="Zoom out" onClick={() => zoomBy(1 / 1.5)}>−</button>
          <button class="btn" aria-label="Zoom in" onClick={() => zoomBy(1.5)}>+</button>
          <button class="btn" onClick={fitMap}>Fit</button>
        </div>
      </div>
    </main>
  );
}

/** MapFreshness is a component of its own, so that a response that changes nothing does not draw the map again. */
const MapFreshness = () => <Freshness of={[trafficResult.value, report.value, ...(layoutResult.value.status === "failed" ? [layoutResult.value] : [])]} />;

/** Lens is a component of its own, so that zoom and pan draw nothing else again. */
function Lens({ scale, children }: { scale: number; children: ComponentChildren }) {
  const { zoom, x, y } = camera.value;
  return <g class="lens" transform={`translate(${x} ${y}) scale(${zoom * scale})`}>{children}</g>;
}

/** Reduced says what a large map leaves out, and how to see it. */
function Reduced({ graph, strokes }: { graph: Graph; strokes: Stroke[] }) {
  const { ns, party } = chosen();
  const folded = graph.boxes.some((b) => b.folded && b.ns);
  const drawn = strokes.reduce((sum, k) => sum + k.lines.length, 0);
  return (
    <p class="reduced">
      {(party || (ns && !onlyNamespace.value)) && <button onClick={() => show({ ...nothing, ns: party ? ns : "" })}>← {party && ns ? ns : "All namespaces"}</button>}
      {graph.focus === party
        ? `Only the connections of ${party}${hops.value.length ? ", and the paths to it" : ""}.`
        : `Broken and busy lines only: ${full(drawn)} of ${full(picture.value!.lines.length)} connections. Click ${folded ? "a namespace to open it, or " : ""}a workload for its lines.`}
    </p>
  );
}

const order = { refused: 0, ok: 1, over: 1, pass: 2, undecided: 3, failing: 4, broken: 5 };
const looks = { allowed: "pass", denied: "broken", undecided: "undecided" } as const;

/** strokesOf returns the links that have traffic at this moment, the most important one last. */
function strokesOf(s: Scene, graph: Graph, drawing: Drawing): Stroke[] {
  const v = chosen();
  const line = selected.value;
  const upstream = line?.standing === "broken" ? callers(s, line) : new Set<string>();
  const changed = v.whatIf ? supposed.value : null;
  const lookOf = (l: Line): Stroke["look"] => (changed?.has(l.id) ? looks[changed.get(l.id)!] : l.standing);
  const own = (l: Line) => l === line || l.from === v.party || l.to === v.party || upstream.has(l.id) || Boolean(changed?.has(l.id));
  return graph.links
    .flatMap((link): Stroke[] => {
      const lines = link.lines.flatMap((id) => s.byId.get(id) ?? []).sort((a, b) => order[lookOf(b)] - order[lookOf(a)]);
      if (!lines[0]) return [];
      const look = lookOf(lines[0]);
      const sum = lines.reduce((sum, l) => sum + (lookOf(l) === look ? l.count : 0), 0);
      return [{ link, lines, look, count: sum, route: drawing.routes.get(link.id)!, related: lines.some(own) }];
    })
    .sort((a, b) => order[a.look] - order[b.look] || Number(a.related) - Number(b.related));
}

/** callers returns the lines of workloads that need the blocked one, directly or through others. */
function callers(s: Scene, broken: Line): Set<string> {
  const found = new Set<string>();
  let ends = new Set([broken.from]);
  for (let step = 0; step < 3; step++) {
    const lines = s.lines.filter((l) => l.standing === "ok" && !l.common && ends.has(l.to) && !found.has(l.id));
    lines.forEach((l) => found.add(l.id));
    ends = new Set(lines.map((l) => l.from));
  }
  return found;
}

/** go selects the line of a stroke. If it stands for several, it opens the namespace at one of its ends. */
function go({ link, lines }: Pick<Stroke, "link" | "lines">): void {
  const ns = [link.from, link.to].find((id) => id.length > 1 && id.endsWith("/"))?.slice(0, -1);
  if (lines.length > 1 && ns && seesNamespace(ns)) show({ ...nothing, ns });
  else show({ ...nothing, from: lines[0]!.from, to: lines[0]!.to });
}

const words = { ok: "flows", over: "refused earlier, but no longer", refused: "refused", failing: "allowed, but failed", broken: "refused, and worked before", pass: "would pass", undecided: "undecided" };
const thickness = (n: number) => Math.min(3, 0.8 + Math.log10(1 + n) * 0.5);

function LineView(k: Stroke) {
  const { link, lines, look, route } = k;
  const line = lines[0]!;
  const cut = look === "refused" || look === "broken";
  const ports = [...new Set(lines.flatMap((l) => l.ways.map((w) => w.port)))];
  const what = line.ways[0]!.refusal?.text ?? `${ports.slice(0, 3).join(", ")}${ports.length > 3 ? " …" : ""}`;
  const back = -route.direction * tip;
  const bar = line.refusedBy === "egress" ? { ...route.start, x: route.start.x - back } : { ...route.end, x: route.end.x + back };
  return (
    <g
      class={`line ${look} ${line === selected.value ? "selected" : ""} ${k.related ? "related" : ""}`}
      data-tip={lines.length > 1 ? [link.from, link.to].map((id) => id.replace(/\/$/, "") || "outside").join(" → ") : `${line.from} → ${line.to}`}
      data-note={`${what} · ${count(k.count)} ${words[look]}`}
      onClick={() => go(k)}
    >
      <path class="hit" d={route.path} />
      <path class="way" d={route.path} stroke-width={look === "refused" || look === "over" ? 1.5 : look === "ok" ? thickness(k.count) : 2.4} />
      {cut && <path class="bar" d={`M${bar.x} ${bar.y - 6}v12`} />}
      {(!cut || line.refusedBy === "egress") && <path class="arrow" d={`M${route.end.x} ${route.end.y}l${back} -3.5v7z`} />}
    </g>
  );
}

/** Badge stands between two columns, where it covers no box. */
function Badge(k: Stroke) {
  const text = k.look === "pass" ? "✓" : k.look === "undecided" ? "?" : k.count ? `✕ ${count(k.count)}` : "✕";
  const w = text.length * 5.6 + 10;
  const at = k.route.middles[k.route.middles.length >> 1]!;
  return (
    <g class={`badge ${k.look} ${k.related ? "related" : ""}`} transform={`translate(${at.x} ${at.y})`} onClick={() => go(k)}>
      <rect x={-w / 2} y={-8} width={w} height={16} rx={8} />
      <text>{text}</text>
    </g>
  );
}

export const Legend = () => (
  <ul class="legend">
    <li><svg width="30" height="12" aria-hidden="true"><path class="way ok" d="M0 6h22" /><path class="arrow" d="M21 2.5l7 3.5-7 3.5z" /></svg>allowed</li>
    <li><svg width="30" height="12" aria-hidden="true"><path class="way broken" d="M0 6h22" /><path class="bar broken" d="M25 0v12" /></svg>broken: worked before</li>
    <li><svg width="30" height="12" aria-hidden="true"><path class="way failing" d="M0 6h22" /><path class="arrow failing" d="M21 2.5l7 3.5-7 3.5z" /></svg>allowed, but fails</li>
    <li><svg width="30" height="12" aria-hidden="true"><path class="way refused" d="M0 6h22" /><path class="bar refused" d="M25 1v10" /></svg>refused</li>
  </ul>
);

/** rolesOf returns the CSS classes for the boxes at the ends of highlighted lines and hops. */
function rolesOf(strokes: Stroke[]): Map<string, string> {
  const roles = new Map<string, string>();
  const add = (id: string, role: string) => roles.set(id, `${roles.get(id) ?? ""} ${role}`);
  for (const { link, lines, look, related } of strokes) {
    if (related) [link.from, link.to].forEach((id) => add(id, "related"));
    if (look === "broken") {
      add(lines[0]!.refusedBy === "egress" ? link.from : link.to, "hurt");
      [link.from, link.to].forEach((id) => add(id, "end"));
    }
  }
  for (const hop of hops.value) [hop.from, hop.to].forEach((p) => add(p.name, "related reached"));
  return roles;
}

function BoxView({ box, at, scene, framed, roles }: { box: Box; at: Rect; scene: Scene; framed: boolean; roles: string }) {
  const spot = scene.byName.get(box.id);
  const pick = () => show(spot ? { ...nothing, party: box.id } : box.ns && box.ns !== chosen().ns && seesNamespace(box.ns) ? { ...nothing, ns: box.ns } : { table: true });
  const name = spot ? box.id : label(box, false);
  const rows = portRows(box);
  const left = rows.length ? portWidth : 0;
  const high = at.h / rows.length;
  const notes = [spot?.gone && "not there at this moment", spot && spot.pods > 1 && `${spot.pods} pods`, box.ports.slice(0, 8).join(", ")];
  return (
    <g
      class={`spot ${box.ns ? "" : "outside"} ${box.folded ? "folded" : ""} ${spot?.gone ? "gone" : ""} ${chosen().party === box.id ? "selected" : ""} ${roles}`}
      transform={`translate(${at.x} ${at.y})`}
      role="group"
      aria-label={name}
      data-tip={name}
      data-note={spot ? notes.filter(Boolean).join(" · ") : "click to see them"}
      onClick={pick}
      onKeyDown={(e) => ["Enter", " "].includes(e.key) && pick()}
    >
      {/* In SVG, "tabIndex" has no effect. */}
      <rect role="button" tabindex={0} aria-label={name} width={at.w} height={at.h} rx={box.ns ? 5 : 13} />
      {rows.length > 0 && <path d={`M${left} 0v${at.h}` + rows.slice(1).map((_, i) => `M0 ${(i + 1) * high}h${left}`).join("")} />}
      {rows.map((text, i) => <text key={i} class="port" x={left / 2 + 1} y={(i + 0.5) * high} font-size={Math.min(11, 62 / text.length)}>{text}</text>)}
      <text x={(left + at.w) / 2} y={at.h / 2} font-size={fontSize}>{fit(label(box, framed), at.w - left - 10, fontSize)}</text>
    </g>
  );
}
