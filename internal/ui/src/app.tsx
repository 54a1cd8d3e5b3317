import { computed, effect } from "@preact/signals";
import { render } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Adoption, AdoptionButton, showsAdoption } from "./adoption";
import { fitMap, zoomBy } from "./camera";
import { changes, startAsking } from "./causes";
import { loading, namespace, namespaces, now, parties, picture, problem, start, timeline } from "./data";
import { nameOf, objectOf, verbOf } from "./events";
import { Legend, Picture } from "./map";
import type { Line } from "./model";
import { namespaceOf } from "./namespace";
import { Panel } from "./panel";
import { Limited, LoginEnded, pick, Picker } from "./picker";
import { isForeign, loginEnded, server } from "./reader";
import { startAskingAboutServices } from "./services";
import { nothing, show, view } from "./state";
import { Table } from "./table";
import { move, Slider, step } from "./timeline";
import { clock } from "./text";

/** alarm is a failed call, or else the loss of the node's leader. */
const alarm = computed(() => problem.value || timeline.value?.leaderLost);

const system = matchMedia("(prefers-color-scheme: light)");
const theme = () => view.value.theme || (system.matches ? "light" : "dark");
effect(() => void (document.documentElement.dataset.theme = theme()));
system.addEventListener("change", () => (document.documentElement.dataset.theme = theme()));

const turn = () => show({ theme: theme() === "dark" ? "light" : "dark" });
const showsFlows = () => view.value.table && !showsAdoption.value;
const table = () => show({ table: !showsFlows(), adoption: false });
const whatIf = () => show({ ...nothing, whatIf: !view.value.whatIf }, true);

interface Hit {
  text: string;
  note: string;
  go: () => void;
}

/** find searches for namespaces, workloads, names, changes and times of day. */
function find(words: string): Hit[] {
  const q = words.trim().toLowerCase();
  if (!q) return [];
  const hits: Hit[] = [];
  const time = /^(\d\d?):(\d\d)(?::(\d\d))?$/.exec(q);
  if (time) {
    const at = new Date(now());
    at.setHours(Number(time[1]), Number(time[2]), Number(time[3] ?? 0), 0);
    if (at.getTime() > now()) at.setDate(at.getDate() - 1);
    const ms = at.getTime();
    hits.push({ text: `Go to ${clock(ms)}`, note: at.toDateString(), go: () => goTo(ms) });
  }
  const short = (name: string) => name.slice(name.indexOf("/") + 1);
  const rank = (name: string) => (short(name) === q ? 0 : short(name).startsWith(q) ? 2 : 4) + (isOnMap(name) ? 0 : 1);
  const found = parties.value.filter((p) => p.name.toLowerCase().includes(q));
  for (const p of found.sort((a, b) => rank(a.name) - rank(b.name) || (a.name < b.name ? -1 : 1)).slice(0, 7)) {
    hits.push({ text: p.name, note: p.kind, go: () => select(p.name) });
  }
  for (const ns of namespaces.value?.filter((name) => name.includes(q)).slice(0, 3) ?? []) {
    hits.push({ text: ns, note: "namespace", go: () => pick(ns) });
  }
  const lastChanges = new Map(changes.value.filter((c) => nameOf(c).toLowerCase().includes(q)).map((c) => [objectOf(c), c]));
  for (const [text, c] of [...lastChanges].sort(([, a], [, b]) => b.revision - a.revision).slice(0, 4)) {
    hits.push({ text, note: `${verbOf(c)} ${clock(c.time)}`, go: () => move(c.time + 1) });
  }
  return hits;
}

const isOnMap = (name: string) => picture.value?.byName.has(name);

/** select selects a box. If the map of the chosen namespace lacks it, select changes the namespace. */
function select(name: string): void {
  const home = isForeign(name) ? "" : namespaceOf(name);
  show({ ...nothing, party: name, ns: isOnMap(name) ? namespace.value : home }, true);
}

function goTo(at: number): void {
  const half = view.value.range * 500;
  const end = Math.min(now(), at + half);
  show({ at, end: now() - end < 5000 ? 0 : end });
}

function Search() {
  const [words, setWords] = useState("");
  const [open, setOpen] = useState(false);
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => {
    const focus = (e: KeyboardEvent) => {
      if (e.key !== "/" || typing(e)) return;
      e.preventDefault();
      input.current!.focus();
    };
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);
  const hits = open ? find(words) : [];
  const take = (h?: Hit) => {
    if (!h) return;
    h.go();
    setWords("");
    input.current!.blur();
  };
  return (
    <div class="find" role="search">
      <input
        ref={input}
        type="text"
        value={words}
        placeholder="Workload, name, policy or time"
        aria-label="Search"
        onInput={(e) => setWords(e.currentTarget.value)}
        onFocus={() => setOpen(true)}
        onBlur={() => setTimeout(() => setOpen(false), 150)}
        onKeyDown={(e) => {
          if (e.key === "Enter") take(hits[0]);
          if (e.key === "Escape") input.current!.blur();
        }}
      />
      <kbd>/</kbd>
      {open && words.trim() && (
        <ul>
          {hits.map((h) => (
            <li key={h.text + h.note}><button onMouseDown={() => take(h)}>{h.text}<small>{h.note}</small></button></li>
          ))}
          {hits.length === 0 && <li class="none">Nothing with this name in the time shown</li>}
        </ul>
      )}
    </div>
  );
}

const typing = (e: KeyboardEvent) => /TEXTAREA|INPUT|SELECT/.test((e.target as Element).tagName) || e.metaKey || e.ctrlKey || e.altKey;

/** nextDrop selects the next refused line. The broken ones come first. */
function nextDrop(): void {
  const bad = (picture.value?.lines ?? []).filter((l) => l.standing !== "ok" && l.standing !== "over");
  const rank = (l: Line) => (l.standing === "broken" ? 0 : 1);
  bad.sort((a, b) => rank(a) - rank(b) || b.count - a.count);
  const next = bad[(bad.findIndex((l) => l.from === view.value.from && l.to === view.value.to) + 1) % bad.length];
  if (next) show({ ...nothing, from: next.from, to: next.to }, true);
}

const keys: [string, string, () => void][] = [
  ["d", "next refused line", nextDrop],
  ["←", "earlier", () => nudge(-1)],
  ["→", "later", () => nudge(1)],
  ["[", "previous change or failure", () => step(-1)],
  ["]", "next change or failure", () => step(1)],
  ["n", "now", () => show({ at: 0, end: 0 })],
  ["s", "choose a namespace", () => document.getElementById("namespace")!.focus()],
  ["w", "what if", whatIf],
  ["f", "table of flows", table],
  ["+", "zoom in", () => zoomBy(1.5)],
  ["-", "zoom out", () => zoomBy(1 / 1.5)],
  ["0", "fit the map", fitMap],
  ["c", "show common lines", () => show({ all: !view.value.all })],
  ["t", "dark or light colours", turn],
  ["Esc", "back to the whole map", () => show(nothing, true)],
];
const named: Record<string, string> = { ArrowLeft: "←", ArrowRight: "→", Escape: "Esc" };

function nudge(direction: 1 | -1): void {
  const at = view.value.at || view.value.end || now();
  move(at + direction * view.value.range * 10);
}

function App() {
  const help = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    const press = (e: KeyboardEvent) => {
      if (typing(e)) return;
      if (e.key === "?") {
        help.current!.showModal();
        return;
      }
      const key = keys.find(([k]) => k === (named[e.key] ?? e.key));
      if (!key || help.current?.open) return;
      e.preventDefault();
      key[2]();
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
  if (loginEnded.value) return <LoginEnded />;
  const s = picture.value;
  const isOwn = (name: string) => (namespace.value ? namespaceOf(name) === namespace.value : !isForeign(name));
  const workloads = s?.spots.filter((p) => p.kind === "workload" && !p.gone && isOwn(p.name)).length ?? 0;
  return (
    <>
      <header>
        <button class="logo" onClick={() => show({ ...nothing, at: 0, end: 0 }, true)} aria-label="varve, back to now">
          <img src="icon.svg" alt="" width="22" height="22" />
          varve
        </button>
        <Picker />
        <span class="scope">{server.value?.cluster}{s && `, ${workloads} workloads`}</span>
        <Limited />
        <Search />
        <button class="btn" aria-pressed={showsFlows()} onClick={table}>Flows</button>
        <button class="btn" aria-pressed={view.value.whatIf} onClick={whatIf}>What if</button>
        <AdoptionButton />
        <button class="btn icon" aria-label="Dark or light" onClick={turn}>◐</button>
        <button class="btn icon keys" aria-label="Keys" onClick={() => help.current!.showModal()}>?</button>
        <div class={`progress ${loading.value ? "on" : ""}`} />
      </header>
      {alarm.value && <p id="problem" role="alert">{alarm.value}</p>}
      {showsAdoption.value ? <Adoption /> : (
        <>
          <div id="stage">
            <Picture />
            {view.value.table && <Table />}
          </div>
          <Panel />
        </>
      )}
      <Slider />
      <dialog ref={help} onClick={(e) => e.target === help.current && help.current!.close()}>
        <h2>Keys</h2>
        <dl>{[["/", "search"], ...keys].map((k) => <div key={String(k[0])}><dt><kbd>{String(k[0])}</kbd></dt><dd>{String(k[1])}</dd></div>)}</dl>
        <h2>Lines</h2>
        <Legend />
        <p class="faint">Wider lines have more traffic. The numbers in a box are its ports. The bar is at the side whose policy refuses.</p>
        <form method="dialog"><button class="btn">Close</button></form>
      </dialog>
    </>
  );
}

start();
startAsking();
startAskingAboutServices();
render(<App />, document.body);
