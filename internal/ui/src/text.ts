// Functions that format numbers, times and names for people.
import type { Refusal } from "./api-common";

/** full formats a number with all digits, in groups of three. */
export const full = (n: number): string => String(Math.round(n)).replace(/\B(?=(\d{3})+$)/g, "\u2009");

export const count = (n: number): string =>
  n < 10_000 ? full(n) : n < 1e6 ? `${Math.round(n / 1000)}k` : `${(n / 1e6).toFixed(1)}M`;

const byteUnits = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** bytes formats a size: "512 B", "1.5 MiB". */
export function bytes(n: number): string {
  const power = Math.min(byteUnits.length - 1, Math.floor(Math.log2(Math.max(1, n)) / 10));
  return `${(n / 1024 ** power).toFixed(power ? 1 : 0)} ${byteUnits[power]}`;
}

/** firstFew lists the first names, and counts the others. */
export const firstFew = (all: string[], most: number): string => all.slice(0, most).join(", ") + (all.length > most ? ` and ${full(all.length - most)} more` : "");

const units = {
  packet: ["packet", "dropped"],
  request: ["request", "denied"],
  server_name: ["TLS connection", "denied"],
  dns_name: ["DNS question", "refused"],
};

/** refusals says how many packets, requests or names were refused: "12 requests denied". */
export function refusals(n: number, refusal?: Refusal): string {
  const [noun, verb] = units[refusal?.kind ?? "packet"];
  return `${count(n)} ${noun}${n === 1 ? "" : "s"} ${verb}`;
}

const two = (n: number) => String(n).padStart(2, "0");

/** clock formats the time of day, in the browser's time zone. */
export function clock(ms: number, seconds = true): string {
  const d = new Date(ms);
  return `${two(d.getHours())}:${two(d.getMinutes())}${seconds ? ":" + two(d.getSeconds()) : ""}`;
}

const days = new Intl.DateTimeFormat("en-GB", { weekday: "short", day: "numeric", month: "short" });

export const day = (ms: number): string => days.format(ms);

/** when formats the time of day, with the date if it is not today. */
export const when = (ms: number): string => (new Date(ms).toDateString() === new Date().toDateString() ? clock(ms) : `${day(ms)}, ${clock(ms)}`);

export function long(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 90) return `${s} s`;
  if (s < 5400) return `${Math.round(s / 60)} min`;
  if (s < 129_600) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86400)} days`;
}

/** who returns a short name for an actor in the log: "anna" for "unix:uid=0,gid=0,pid=7,login=anna". For Kubernetes it adds the kind of author. */
export function who(actor: string): string {
  if (actor === "kubernetes" || actor === "kubernetes/unknown") return "an unknown author in Kubernetes";
  if (actor.startsWith("kubernetes/user:")) return `${actor.slice("kubernetes/user:".length)} (Kubernetes user)`;
  if (actor.startsWith("kubernetes:")) return `${actor} (field manager)`;
  const field = (key: string) => new RegExp(`(?:^|[:,])${key}=([^,]+)`).exec(actor)?.[1];
  const uid = field("uid");
  return field("login_user") ?? field("login") ?? field("user") ?? field("name") ?? field("node") ?? (uid === "0" ? "root" : uid ? `user ${uid}` : actor || "somebody");
}

let ink: CanvasRenderingContext2D | null = null;
const widths = new Map<string, number>();

/** width measures a text in the page's font. */
export function width(text: string, size: number): number {
  const key = `${size} ${text}`;
  let w = widths.get(key);
  if (w === undefined) {
    ink ??= document.createElement("canvas").getContext("2d");
    if (ink) ink.font = `${size}px ${getComputedStyle(document.body).fontFamily}`;
    w = ink?.measureText(text).width ?? text.length * size * 0.55;
    widths.set(key, w);
  }
  return w;
}

/** fit shortens a text that is too wide: it replaces the middle with "…". */
export function fit(text: string, room: number, size: number): string {
  let [out, keep] = [text, text.length];
  while (keep > 3 && width(out, size) > room) {
    keep--;
    out = text.slice(0, Math.ceil(keep / 2)) + "…" + text.slice(text.length - Math.floor(keep / 2));
  }
  return out;
}
