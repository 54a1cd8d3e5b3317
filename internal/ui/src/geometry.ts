// Turns the server's plan of the map into rectangles and paths that fill a window.
import type { Plan, Sketch } from "./api-traffic";
import type { Box, Graph, Link } from "./graph";
import { width } from "./text";

export interface Rect {
  x: number;
  y: number;
  w: number;
  h: number;
}

export interface Point {
  x: number;
  y: number;
}

export interface Route {
  path: string;
  start: Point; // on the side of its box
  end: Point;
  direction: 1 | -1; // 1: to the right
  middles: Point[]; // of its parts between the columns
}

export interface Drawing {
  scale: number; // at which it fits into the window
  boxes: Map<string, Rect>;
  frames: (Rect & { ns: string })[];
  routes: Map<string, Route>;
}

export const fontSize = 13;
export const portWidth = 38;
/** tip is the length of an arrow. A path ends that far from its box. */
export const tip = 7;
const margin = 22;

/** portRows returns the texts in the port cells of a box: at most three. The last one may stand for several. */
export function portRows(box: Box): string[] {
  const texts = box.ports.map((p) => p.replace("/tcp", ""));
  return texts.length > 3 ? [...texts.slice(0, 2), `+${texts.length - 2}`] : texts;
}

const heightOf = (box: Box) => Math.max(26, 15 * portRows(box).length);

/** sketch returns the graph as the server needs it for a plan. */
export function sketch(graph: Graph): Sketch {
  const index = new Map(graph.boxes.map((b, i) => [b.id, i]));
  return {
    boxes: graph.boxes.map((b) => ({ group: b.group, height: heightOf(b) })),
    lines: graph.links.map((l) => ({ from: index.get(l.from)!, to: index.get(l.to)! })),
  };
}

/** label returns the text of a box. In a frame, it need not name the namespace. */
export function label(box: Box, framed: boolean): string {
  if (!box.folded) return framed && box.ns ? box.id.slice(box.ns.length + 1) : box.id;
  if (!box.ns) return `${box.folded} more outside`;
  return framed && box.group ? `${box.folded} more` : `${box.ns} (${box.folded})`;
}

/** draw fits a plan into a window of w by h pixels. Spare room goes between the boxes, where the lines are. */
export function draw(graph: Graph, plan: Plan, w: number, h: number): Drawing {
  const widths: number[] = [];
  graph.boxes.forEach((b, i) => {
    const need = width(label(b, plan.frames.length > 0), fontSize) + 16 + (b.ports.length ? portWidth : 0);
    const { column } = plan.boxes[i]!;
    widths[column] = Math.max(widths[column] ?? 72, Math.min(230, need));
  });
  const ys = [
    ...plan.boxes.flatMap((p, i) => [p.top, p.top + heightOf(graph.boxes[i]!)]),
    ...plan.frames.flatMap((f) => [f.top, f.bottom]),
    ...plan.lines.flat(),
  ];
  const [top, bottom] = [Math.min(...ys), Math.max(...ys)];
  const gaps = gapsOf(graph, plan, widths.length);
  const [filled, between] = [sum(widths), sum(gaps)];
  const scale = Math.min(1.4, w / (filled + between + 2 * margin), h / (bottom - top + margin));
  const widen = between && Math.min(10, (w / scale - 2 * margin - filled) / between);
  const stretch = Math.min(4, (h / scale - margin) / (bottom - top));
  const y = (at: number) => h / scale / 2 + (at - (top + bottom) / 2) * stretch;
  let next = (w / scale - filled - between * widen) / 2;
  const columns = widths.map((wide, i) => {
    const left = next;
    next += wide + (gaps[i] ?? 0) * widen;
    return { left, right: left + wide };
  });

  const boxes = new Map<string, Rect & { column: number }>();
  graph.boxes.forEach((b, i) => {
    const [{ column, top }, high] = [plan.boxes[i]!, heightOf(b)];
    boxes.set(b.id, { column, x: columns[column]!.left, y: y(top + high / 2) - high / 2, w: widths[column]!, h: high });
  });
  const frames = plan.frames.map((f) => {
    const [left, right] = [columns[f.first]!.left - 12, columns[f.last]!.right + 12];
    return { ns: f.group, x: left, y: y(f.top), w: right - left, h: y(f.bottom) - y(f.top) };
  });
  const stops = graph.links.map((l, i) => [middle(boxes.get(l.from)!), ...plan.lines[i]!.map(y), middle(boxes.get(l.to)!)]);
  spread(graph, boxes, stops);
  const routes = graph.links.map((l, i): [string, Route] => {
    const [from, to] = [boxes.get(l.from)!.column, boxes.get(l.to)!.column];
    return [l.id, from < to ? route(columns.slice(from, to + 1), stops[i]!, 1) : route(columns.slice(to, from + 1).reverse(), stops[i]!, -1)];
  });
  return { scale, boxes, frames, routes: new Map(routes) };
}

const sum = (all: number[]) => all.reduce((a, b) => a + b, 0);

/** gapsOf returns the least distance from each column to the next. Many steep lines need more. */
function gapsOf(graph: Graph, plan: Plan, columns: number): number[] {
  const gaps = new Array<number>(columns - 1).fill(42);
  sketch(graph).lines.forEach((l, i) => {
    const [from, to] = [plan.boxes[l.from]!, plan.boxes[l.to]!];
    const ys = [from.top, ...plan.lines[i]!, to.top];
    if (from.column > to.column) ys.reverse();
    ys.slice(1).forEach((y, j) => (gaps[Math.min(from.column, to.column) + j]! += Math.min(8, Math.abs(y - ys[j]!) / 50)));
  });
  return gaps.map((gap) => Math.min(140, gap));
}

const middle = (r: Rect) => r.y + r.h / 2;

/**
 * spread moves the first and last y of each link, so that links which meet at the side of a box do not cover or
 * cross each other there. A link arrives at the cell of its port.
 */
function spread(graph: Graph, rects: Map<string, Rect & { column: number }>, stops: number[][]): void {
  const boxes = new Map(graph.boxes.map((b) => [b.id, b]));
  const cells = new Map<string, { y: number; h: number; ends: { ys: number[]; at: number; toward: number }[] }>();
  const meet = (link: Link, ys: number[], arrives: boolean) => {
    const [id, other] = arrives ? [link.to, link.from] : [link.from, link.to];
    const [box, rect] = [boxes.get(id)!, rects.get(id)!];
    const left = rects.get(other)!.column < rect.column;
    const rows = left ? Math.max(1, portRows(box).length) : 1;
    const row = arrives ? Math.max(0, Math.min(rows - 1, box.ports.indexOf(link.port))) : 0;
    const key = `${id} ${left} ${row}`;
    const cell = cells.get(key) ?? { y: rect.y + ((row + 0.5) * rect.h) / rows, h: rect.h / rows, ends: [] };
    cell.ends.push({ ys, at: arrives ? ys.length - 1 : 0, toward: ys.at(arrives ? -2 : 1)! });
    cells.set(key, cell);
  };
  graph.links.forEach((link, i) => [false, true].forEach((arrives) => meet(link, stops[i]!, arrives)));
  for (const { y, h, ends } of cells.values()) {
    const step = Math.min(9, (h - 4) / ends.length);
    ends.sort((a, b) => a.toward - b.toward).forEach((e, i) => (e.ys[e.at] = y + (i - (ends.length - 1) / 2) * step));
  }
}

/** route makes a path that is horizontal in each column, and bends only between them. So it touches no box. */
function route(columns: { left: number; right: number }[], ys: number[], direction: 1 | -1): Route {
  const [enter, leave] = direction > 0 ? (["left", "right"] as const) : (["right", "left"] as const);
  const start = { x: columns[0]![leave], y: ys[0]! };
  const end = { x: columns.at(-1)![enter], y: ys.at(-1)! };
  const middles: Point[] = [];
  const n = (x: number) => x.toFixed(1);
  let path = `M${n(start.x)} ${n(start.y)}`;
  for (let i = 1; i < columns.length; i++) {
    const [x0, x1] = [columns[i - 1]![leave] + direction * 3, columns[i]![enter] - direction * tip];
    const x = (x0 + x1) / 2;
    path += `H${n(x0)}C${n(x)} ${n(ys[i - 1]!)} ${n(x)} ${n(ys[i]!)} ${n(x1)} ${n(ys[i]!)}`;
    middles.push({ x, y: (ys[i - 1]! + ys[i]!) / 2 });
  }
  return { path, start, end, direction, middles };
}
