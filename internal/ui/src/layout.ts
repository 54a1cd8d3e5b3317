// The places of the map's boxes, which the server of the web UI computes.
import { computed, effect, signal } from "@preact/signals";
import { getPlan, type Plan } from "./api-traffic";
import { sketch } from "./geometry";
import { choose, type Graph } from "./graph";
import { picture } from "./picture";
import { supposed } from "./proposal";
import { forever, watch } from "./query";
import { hops } from "./reach";
import { chosen, view } from "./state";

const wanted = signal<Graph | null>(null);

export const layoutResult = watch<Plan>(() => {
  const boxes = wanted.value && sketch(wanted.value);
  return boxes && { key: ["layout", JSON.stringify(boxes)], fetch: (signal) => getPlan(boxes, signal), isFinal: forever };
});

/** arranged stays as it is until the plan of another graph has come. */
export const arranged = signal<{ graph: Graph; plan: Plan } | null>(null);

const sliderAt = computed(() => view.value.at);
let [lastAt, restsAt] = [view.peek().at, 0];

/** chooseGraph chooses what the map must show now. While the slider moves, it waits, so that the boxes stand still. */
function chooseGraph(): (() => void) | undefined {
  const [s, v, at] = [picture.value, chosen(), sliderAt.value];
  if (!s) return;
  const lines = new Set(v.whatIf ? supposed.value?.keys() : v.from ? [`${v.from} ${v.to}`] : []);
  const graph = choose(s, { ns: v.ns, party: v.party, all: v.all, lines, hops: hops.value });
  if (at !== lastAt) [lastAt, restsAt] = [at, performance.now() + 700];
  const wait = setTimeout(() => (wanted.value = graph), restsAt - performance.now());
  return () => clearTimeout(wait);
}

export function startLayout(): void {
  const plan = computed(() => layoutResult.value.value);
  effect(chooseGraph);
  effect(() => {
    if (wanted.value && plan.value) arranged.value = { graph: wanted.value, plan: plan.value };
  });
}
