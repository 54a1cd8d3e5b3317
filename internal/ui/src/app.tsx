import { effect, untracked } from "@preact/signals";
import { render } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { Adoption, AdoptionButton, showsAdoption } from "./adoption";
import { fitMap, zoomBy } from "./camera";
import { namespace, now } from "./data";
import { Alarm } from "./freshness";
import { startLayout } from "./layout";
import { Legend, Picture } from "./map";
import { isTroubled, type Line } from "./model";
import { namespaceOf } from "./namespace";
import { Panel } from "./panel";
import { Limited, LoginEnded, Picker } from "./picker";
import { picture } from "./picture";
import { startProposal } from "./proposal";
import { startQueries } from "./query";
import { followLogin, isForeign, loginEnded, onlyNamespace, server } from "./reader";
import { Search } from "./search";
import { nothing, show, view } from "./state";
import { Table } from "./table";
import { move, Slider, step } from "./timeline";
import { UndoDialog } from "./undo-dialog";

const system = matchMedia("(prefers-color-scheme: light)");
const theme = () => view.value.theme || (system.matches ? "light" : "dark");
effect(() => void (document.documentElement.dataset.theme = theme()));
system.addEventListener("change", () => (document.documentElement.dataset.theme = theme()));

const turn = () => show({ theme: theme() === "dark" ? "light" : "dark" }, true);
const showsFlows = () => view.value.table && !showsAdoption.value;
const table = () => show({ table: !showsFlows(), adoption: false });
const whatIf = () => show({ ...nothing, whatIf: !view.value.whatIf });

const typing = (e: KeyboardEvent) => /TEXTAREA|INPUT|SELECT/.test((e.target as Element).tagName) || e.metaKey || e.ctrlKey || e.altKey;

/** nextDrop selects the next refused line. The broken ones come first. */
function nextDrop(): void {
  const bad = (picture.value?.lines ?? []).filter((l) => isTroubled(l.standing));
  const rank = (l: Line) => (l.standing === "broken" ? 0 : 1);
  bad.sort((a, b) => rank(a) - rank(b) || b.count - a.count);
  const next = bad[(bad.findIndex((l) => l.from === view.value.from && l.to === view.value.to) + 1) % bad.length];
  if (next) show({ ...nothing, from: next.from, to: next.to });
}

const keys: [string, string, () => void][] = [
  ["/", "search", () => document.getElementById("search")!.focus()],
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
  ["Esc", "back to the whole map", () => show(nothing)],
];
const named: Record<string, string> = { ArrowLeft: "←", ArrowRight: "→", Escape: "Esc" };

function nudge(direction: 1 | -1): void {
  const at = view.value.at || view.value.end || now();
  move(at + direction * view.value.range * 10, view.value.at !== 0);
}

function App() {
  const help = useRef<HTMLDialogElement>(null);
  useEffect(() => {
    const press = (e: KeyboardEvent) => {
      if (typing(e) || document.querySelector("dialog[open]")) return;
      if (e.key === "?") {
        help.current!.showModal();
        return;
      }
      const key = keys.find(([k]) => k === (named[e.key] ?? e.key));
      if (!key) return;
      e.preventDefault();
      key[2]();
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
  if (loginEnded.value) return <LoginEnded />;
  const s = picture.value;
  const isOwn = (name: string) => (namespace.value ? namespaceOf(name) === namespace.value : !isForeign(name));
  const workloads = s?.spots.filter((p) => p.kind === "workload" && !p.gone && p.pods > 0 && isOwn(p.name)).length ?? 0;
  return (
    <>
      <header>
        <button class="logo" onClick={() => show({ ...nothing, at: 0, end: 0 })} aria-label="varve, back to now">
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
      </header>
      <Alarm />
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
      <UndoDialog />
      <dialog ref={help} aria-label="Keys" onClick={(e) => e.target === help.current && help.current!.close()}>
        <h2>Keys</h2>
        <dl>{keys.map(([key, meaning]) => <div key={key}><dt><kbd>{key}</kbd></dt><dd>{meaning}</dd></div>)}</dl>
        <h2>Lines</h2>
        <Legend />
        <p class="faint">Wider lines have more traffic. The numbers in a box are its ports. The bar is at the side whose policy refuses.</p>
        <form method="dialog"><button class="btn">Close</button></form>
      </dialog>
    </>
  );
}

effect(() => {
  if (onlyNamespace.value && !namespace.value) untracked(() => show({ ns: onlyNamespace.value }, true));
});
followLogin();
startQueries();
startProposal();
startLayout();
render(<App />, document.body);
